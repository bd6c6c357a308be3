//! Builds the images for books about other software: Debian without the agent, with packages
//! installed.
//!
//! apt downloads the packages. A container without a network installs them, and the engine saves it
//! as an image. The tag of an image is a digest of all that it was made from, so the engine is the
//! cache.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant, SystemTime};

use anyhow::Context as _;

use super::{APPLETS, BUSYBOX, RUNTIME, downloads};
use crate::engine::{Engine, FileEntry, Labels};
use crate::image::apt::{self, Apt, Purpose};
use crate::image::archive::{self, Runtime};
use crate::image::fetch;
use crate::image::layer::{self, Entries, Entry, with_parents};
use crate::paths::Exit;
use crate::project::BOOK_IMAGE;
use crate::ui::Ui;

/// The packages of every image, besides those of a minimal Debian with systemd.
const BASE: [&str; 6] = ["busybox", "ca-certificates", "curl", "iproute2", "iputils-ping", "sudo"];

/// Installs the files in `/packages`. No service starts meanwhile, and each node later gets its own
/// machine ID.
const INSTALL: &str = "set -e; exec 2>&1; export DEBIAN_FRONTEND=noninteractive
printf '#!/bin/sh\\nexit 101\\n' >/usr/sbin/policy-rc.d; chmod 755 /usr/sbin/policy-rc.d
[ ! -e /packages/0.deb ] ||
    apt-get install -qq --yes --allow-downgrades --no-install-recommends /packages/*.deb
rm -rf /packages /usr/sbin/policy-rc.d; : >/etc/machine-id";

/// An error shows this many lines from the end of a failed installation.
const LAST_LINES: usize = 15;

/// `clean` removes an image that no chapter has used for this time.
const UNUSED: Duration = Duration::from_secs(7 * 24 * 3600);

/// The packages that a node has in addition to those of every image.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Packages {
    /// Names of Debian's packages.
    pub names: BTreeSet<String>,
    /// Files with the project's own packages.
    pub files: Vec<PathBuf>,
}

/// Builds images.
pub(crate) struct Builder<'a> {
    pub(crate) engine: &'a Engine,
    /// The labels of the installing container, by which it is found and removed after a signal.
    pub(crate) labels: Labels,
    pub(crate) ui: Ui,
}

impl Builder<'_> {
    /// Returns the ID of the image with these packages. Builds the image if the engine lacks it.
    pub(crate) async fn image(&self, packages: &Packages) -> anyhow::Result<String> {
        let base = self.base(false).await?;
        if *packages == Packages::default() {
            return Ok(base);
        }
        let mut recipe = format!("{base}{:?}", packages.names);
        for file in &packages.files {
            recipe.push_str(&archive::key(&super::read(file)?));
        }
        let key = archive::key(recipe.as_bytes());
        if let Some(id) = self.find(&key).await? {
            return Ok(id);
        }
        let _lock = downloads::lock().await?;
        match self.find(&key).await? {
            Some(id) => Ok(id),
            None => self.install(&base, "install", packages, &key).await,
        }
    }

    /// Returns the ID of the image that all others start from. With `update`, builds it again from
    /// today's packages. That gives it a new ID, so the other images are built again too.
    pub(crate) async fn base(&self, update: bool) -> anyhow::Result<String> {
        super::check(self.engine)?;
        let recipe = format!("{}{:?}{BASE:?}{INSTALL}", downloads::system_key(), configuration());
        let key = archive::key(recipe.as_bytes());
        let known = async || anyhow::Ok(self.find(&key).await?.filter(|_| !update));
        if let Some(id) = known().await? {
            return Ok(id);
        }
        let _lock = downloads::lock().await?;
        if let Some(id) = known().await? {
            return Ok(id);
        }
        let system = self.system(&format!("system-{key}")).await?;
        let packages = Packages { names: BASE.map(str::to_owned).into(), files: Vec::new() };
        self.install(&system, "dist-upgrade", &packages, &key).await
    }

    /// Loads the root file system that Debian nodes with an agent have too. Returns its tag.
    async fn system(&self, key: &str) -> anyhow::Result<String> {
        let tag = format!("{BOOK_IMAGE}:{key}");
        if self.find(key).await?.is_none() {
            let system = super::read(&downloads::system(&self.ui).await?)?;
            let runtime = Runtime {
                environment: &[super::PATH, "container=docker", "LANG=C.UTF-8"],
                ..RUNTIME
            };
            let layers = vec![system, layer::tar(&configuration())?];
            let tags = std::slice::from_ref(&tag);
            let archive = archive::pack_layers(layers, &runtime, fetch::arch(), key, tags)?;
            self.engine.load_image(archive).await?;
            self.find(key).await?;
        }
        Ok(tag)
    }

    /// Returns the ID of the image with this key, and notes the time of this use.
    async fn find(&self, key: &str) -> anyhow::Result<Option<String>> {
        let id = self.engine.image_id(&format!("{BOOK_IMAGE}:{key}")).await?;
        if let Some(id) = &id {
            self.engine.tag_image(id, BOOK_IMAGE, key).await?;
        }
        Ok(id)
    }

    /// Runs the command `verb` of apt on the image `parent`, and saves the result under `key`.
    async fn install(
        &self,
        parent: &str,
        verb: &str,
        packages: &Packages,
        key: &str,
    ) -> anyhow::Result<String> {
        let started = Instant::now();
        let files = packages.files.iter().filter_map(|file| file.file_name()?.to_str());
        let names: Vec<&str> = packages.names.iter().map(String::as_str).chain(files).collect();
        self.ui.line("nodes", &format!("Debian 13 with {}: installing", names.join(", ")));
        let container = self.engine.create_installer(parent, INSTALL, &self.labels).await?;
        let done = self.install_in(&container, verb, packages, key).await;
        let removed = self.engine.remove_container(&container).await;
        done?;
        removed?;
        let seconds = started.elapsed().as_secs();
        self.ui.line("nodes", &format!("installed in {seconds} s, and kept for the next run"));
        self.find(key).await?.context("the container engine has not saved the image")
    }

    async fn install_in(
        &self,
        container: &str,
        verb: &str,
        packages: &Packages,
        key: &str,
    ) -> anyhow::Result<()> {
        let status = self.engine.download(container, "/var/lib/dpkg/status").await?;
        let installed = downloads::extract(status.as_slice(), "status")?;
        let download = async |apt: &Apt| package_files(apt, &installed, verb, packages).await;
        let files = apt::with(Purpose::Packages, &downloads::folder(), &self.ui, download).await?;
        let _phase = self.ui.phase("packages", 0);
        let mut entries = vec![FileEntry { path: "packages/".into(), bytes: vec![], mode: 0o755 }];
        for (number, bytes) in files.into_iter().enumerate() {
            entries.push(FileEntry { path: format!("packages/{number}.deb"), bytes, mode: 0o644 });
        }
        self.engine.upload(container, "/", &entries).await?;
        let (code, log) = self.engine.run_to_end(container).await?;
        if code != 0 {
            let end = log[log.len().saturating_sub(LAST_LINES)..].join("\n");
            let end = end.replace(|letter: char| letter.is_control() && letter != '\n', "");
            let text = format!("the packages cannot be installed without a network:\n{end}");
            return Err(Exit::error(Exit::FAILED, text));
        }
        Ok(self.engine.commit(container, (BOOK_IMAGE, key), &self.labels).await?)
    }
}

/// Returns the content of each package that the command `verb` of apt would install.
async fn package_files(
    apt: &Apt,
    installed: &[u8],
    verb: &str,
    packages: &Packages,
) -> anyhow::Result<Vec<Vec<u8>>> {
    let mut wanted = Vec::from_iter(packages.names.iter().cloned());
    let mut files = Vec::new();
    for (number, file) in packages.files.iter().enumerate() {
        let name = format!("{number}-{}", file.file_name().unwrap_or_default().display());
        let bytes = super::read(file)?;
        apt.write(&name, bytes.clone()).await?;
        wanted.push(format!("./{name}"));
        files.push(bytes);
    }
    let wanted: Vec<&str> = wanted.iter().map(String::as_str).collect();
    downloads::download(apt, installed, verb, &wanted).await?;
    for entry in fs::read_dir(apt.result("debs").await?)? {
        let entry = entry?;
        if entry.file_type()?.is_file() && entry.path().extension() == Some("deb".as_ref()) {
            files.push(super::read(&entry.path())?);
        }
    }
    Ok(files)
}

/// The files that systemd needs in a container, and the commands that come from busybox.
fn configuration() -> Entries {
    let mut entries = super::system_configuration();
    for applet in APPLETS {
        entries.insert(format!("{BUSYBOX}/{applet}"), Entry::Link("/usr/bin/busybox".into()));
    }
    with_parents(entries)
}

/// Removes the images that no chapter has used for a week. With `all`, removes all of them that no
/// container uses, and the downloaded system. Returns the tags of the removed images.
pub(crate) async fn remove_unused(engine: &Engine, all: bool) -> anyhow::Result<Vec<String>> {
    let limit = humantime::format_rfc3339_seconds(SystemTime::now() - UNUSED).to_string();
    let prefix = format!("{BOOK_IMAGE}:");
    let mut removed = Vec::new();
    for image in engine.images().await? {
        for tag in image.tags.iter().filter(|tag| tag.starts_with(&prefix)) {
            let is_unused = all || engine.image_tagged(&image.id).await? < limit;
            if is_unused && engine.remove_image(tag).await? {
                removed.push(tag.clone());
            }
        }
    }
    if all && downloads::folder().exists() {
        let _lock = downloads::lock().await?;
        fs::remove_dir_all(downloads::folder())?;
    }
    Ok(removed)
}
