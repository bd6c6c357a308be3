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

/// The packages of every image, besides those of a minimal Debian with systemd: a few tools that
/// tutorials take for granted, and Debian's priority *important*. Of that, a container has no use
/// for what manages hardware: udev, dmidecode, ifupdown, dhcpcd-base and linux-sysctl-defaults.
const BASE: &str = "busybox ca-certificates curl sudo adduser apt-utils cpio cron debconf-i18n \
    e2fsprogs fdisk iproute2 iputils-ping kmod less logrotate nano netbase nftables \
    readline-common sensible-utils vim-tiny whiptail";

/// Installs the files in `/packages`. No service starts meanwhile, and each node later gets its own
/// machine ID.
const INSTALL: &str = "set -e; exec 2>&1; export DEBIAN_FRONTEND=noninteractive
printf '#!/bin/sh\\nexit 101\\n' >/usr/sbin/policy-rc.d; chmod 755 /usr/sbin/policy-rc.d
[ ! -e /packages/0.deb ] ||
    apt-get install -qq --yes --allow-downgrades --no-install-recommends /packages/[0-9]*.deb
[ ! -e /packages/repo-add ] || {
    export REPOSITORY=/var/lib/node-repository; sh /packages/repo-add /packages/*.deb
    echo \"deb [trusted=yes] copy:$REPOSITORY ./\" >/etc/apt/sources.list; apt-get -qq update; }
rm -rf /packages /usr/sbin/policy-rc.d; : >/etc/machine-id";

/// A reader confirms each installation, and has a terminal, on which apt prints no warning.
const APT_SETTINGS: &str = "APT::Get::Assume-Yes \"true\";
APT::Cmd::Disable-Script-Warning \"true\";
Dpkg::Use-Pty \"false\";
";

/// An error shows this many lines from the end of a failed installation.
const LAST_LINES: usize = 15;

/// `clean` removes an image that no chapter has used for this time.
const UNUSED: Duration = Duration::from_secs(7 * 24 * 3600);

/// The packages that a node has in addition to those of every image.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Packages {
    /// Names of Debian's packages that are installed.
    pub names: BTreeSet<String>,
    /// Names of Debian's packages that only the node's repository has, for `apt install`.
    pub offered: BTreeSet<String>,
    /// Files with the project's own packages.
    pub files: Vec<PathBuf>,
}

/// The two images that an installation can make.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// The one that all others start from.
    Base,
    /// The one for a list of packages. It has a repository with them.
    Page,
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
        let mut recipe = format!("{base}{:?}{:?}", packages.names, packages.offered);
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
            None => self.install(&base, Stage::Page, packages, &key).await,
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
        let names = BASE.split_whitespace().map(str::to_owned).collect();
        let packages = Packages { names, ..Packages::default() };
        self.install(&system, Stage::Base, &packages, &key).await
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

    /// Adds the packages to the image `parent`, and saves the result under `key`.
    async fn install(
        &self,
        parent: &str,
        stage: Stage,
        packages: &Packages,
        key: &str,
    ) -> anyhow::Result<String> {
        let started = Instant::now();
        let files = packages.files.iter().filter_map(|file| file.file_name()?.to_str());
        let names = packages.names.iter().chain(&packages.offered).map(String::as_str);
        let what = match stage {
            Stage::Base => "Debian 13".to_owned(),
            Stage::Page => {
                format!("Debian 13 with {}", Vec::from_iter(names.chain(files)).join(", "))
            }
        };
        self.ui.line("nodes", &format!("{what}: installing"));
        let container = self.engine.create_installer(parent, INSTALL, &self.labels).await?;
        let done = self.install_in(&container, stage, packages, key).await;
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
        stage: Stage,
        packages: &Packages,
        key: &str,
    ) -> anyhow::Result<()> {
        let status = self.engine.download(container, "/var/lib/dpkg/status").await?;
        let installed = downloads::extract(status.as_slice(), "status")?;
        let download = async |apt: &Apt| package_files(apt, &installed, stage, packages).await;
        let files = apt::with(Purpose::Packages, &downloads::folder(), &self.ui, download).await?;
        let _phase = self.ui.phase("packages", 0);
        let mut entries = vec![FileEntry { path: "packages/".into(), bytes: vec![], mode: 0o755 }];
        for (name, bytes) in files {
            entries.push(FileEntry { path: format!("packages/{name}"), bytes, mode: 0o644 });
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

/// Returns the name and the content of each file that [`INSTALL`] needs. It installs the packages
/// whose names are numbers.
async fn package_files(
    apt: &Apt,
    installed: &[u8],
    stage: Stage,
    packages: &Packages,
) -> anyhow::Result<Vec<(String, Vec<u8>)>> {
    let mut wanted = Vec::from_iter(packages.names.iter().cloned());
    let mut files = Vec::new();
    for (number, file) in packages.files.iter().enumerate() {
        let name = format!("{number}-{}", file.file_name().unwrap_or_default().display());
        let bytes = super::read(file)?;
        apt.write(&name, bytes.clone()).await?;
        wanted.push(format!("./{name}"));
        files.push((format!("{number}.deb"), bytes));
    }
    let wanted: Vec<&str> = wanted.iter().map(String::as_str).collect();
    let verb = if stage == Stage::Base { "dist-upgrade" } else { "install" };
    downloads::download(apt, installed, verb, &wanted).await?;
    let to_install = downloaded(apt).await?;
    for path in &to_install {
        files.push((format!("{}.deb", files.len()), super::read(path)?));
    }

    if !packages.offered.is_empty() {
        // A reader's `apt install` also brings the recommended packages.
        let names = packages.offered.iter().map(String::as_str);
        let words = Vec::from_iter(["--install-recommends"].into_iter().chain(names));
        downloads::download_more(apt, "install", &words).await?;
        for path in downloaded(apt).await?.difference(&to_install) {
            files.push((format!("offered-{}.deb", files.len()), super::read(path)?));
        }
    }
    if stage == Stage::Page && !files.is_empty() {
        files.push(("repo-add".to_owned(), downloads::REPO_ADD.into()));
    }
    Ok(files)
}

/// The packages that apt has downloaded so far.
async fn downloaded(apt: &Apt) -> anyhow::Result<BTreeSet<PathBuf>> {
    let mut paths = BTreeSet::new();
    for entry in fs::read_dir(apt.result("debs").await?)? {
        let entry = entry?;
        if entry.file_type()?.is_file() && entry.path().extension() == Some("deb".as_ref()) {
            paths.insert(entry.path());
        }
    }
    Ok(paths)
}

/// What systemd and apt need in a container, and the commands that come from busybox.
fn configuration() -> Entries {
    let mut entries = super::system_configuration();
    entries.insert("etc/apt/apt.conf.d/90node".into(), Entry::File(0o644, APT_SETTINGS.into()));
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
