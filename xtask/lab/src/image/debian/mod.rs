//! Builds the image of the nodes that run Debian with systemd.
//!
//! The image has three layers: Debian itself, a package repository, and the agent with its service.
//! The first two come from a Debian mirror, and the target folder keeps them.

mod downloads;
pub(crate) mod installed;
mod names;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::Context as _;

use super::archive::{self, Runtime};
use super::layer::{self, Entries, Entry, with_parents};
use super::libraries::Program;
use super::{Given, Prepared, elf, fetch, plain};
use crate::engine::Engine;
use crate::paths::Exit;
use crate::project::{self, DEBIAN_IMAGE, from_root};
use crate::ui::Ui;

/// The packages that every repository offers.
const OFFERED: [&str; 5] = ["curl", "dbus", "etcd-server", "haproxy", "nginx"];
/// The files of the top layer that this repository holds, as path, mode and content.
const FILES: [(&str, u32, &str); 6] = [
    ("usr/local/bin/repo-add", 0o755, downloads::REPO_ADD),
    (
        "usr/lib/systemd/system/node-log.service",
        0o644,
        include_str!("../../../debian/node-log.service"),
    ),
    (
        "usr/lib/systemd/system/quorate.service",
        0o644,
        include_str!("../../../../../packaging/quorate.service"),
    ),
    ("etc/default/quorate", 0o644, include_str!("../../../../../packaging/default")),
    (from_root(project::GRAPH), 0o644, project::EMPTY_GRAPH),
    // With `file:`, apt would link to the index, and so see new packages without an update.
    ("etc/apt/sources.list", 0o644, "deb [trusted=yes] copy:/srv/repo ./\n"),
];
/// Units that a node must not run. They would act on the engine's machine, or hide the files that
/// `cluster cp` puts into `/tmp`.
const MASKED: [&str; 6] = [
    "getty.target",
    "proc-sys-fs-binfmt_misc.automount",
    "sys-kernel-config.mount",
    "systemd-binfmt.service",
    "systemd-modules-load.service",
    "tmp.mount",
];
/// Commands that a minimal Debian lacks. Partitions need some of them, and users expect the others.
const APPLETS: [&str; 6] = ["ip", "less", "nc", "ping", "vi", "wget"];
/// The folder of [`APPLETS`]. It comes last in `PATH`, so that installed packages win.
const BUSYBOX: &str = "usr/local/lib/busybox";
const PATH: &str = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/usr/local/lib/busybox";

const RUNTIME: Runtime = Runtime {
    environment: &[PATH, "container=docker"],
    // systemd shuts down on this signal.
    stop_signal: "SIGRTMIN+3",
};

/// The settings of a Debian image.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Debian {
    /// The packages that the repository offers in addition to the usual ones.
    pub packages: Vec<String>,
}

impl Debian {
    /// A digest of all that the image is made from, except for the programs.
    pub fn recipe(&self) -> String {
        let layers = downloads::repository_key(&self.offered());
        archive::key(format!("{layers}{:?}{RUNTIME:?}", configuration()).as_bytes())
    }

    /// All packages that the repository offers, without their dependencies.
    pub fn offered(&self) -> BTreeSet<&str> {
        self.packages.iter().map(String::as_str).chain(OFFERED).collect()
    }
}

/// Checks the name of a Debian package.
///
/// # Errors
/// Fails if Debian does not allow the name, or if apt would read it as a request for removal.
pub fn package_name(text: &str) -> Result<String, String> {
    let name = text.trim();
    let is_plain = |letter: char| letter.is_ascii_lowercase() || letter.is_ascii_digit();
    let is_valid = name.starts_with(is_plain)
        && !name.ends_with('-')
        && name.chars().all(|letter| is_plain(letter) || "+-.".contains(letter));
    if is_valid {
        Ok(name.to_owned())
    } else {
        Err(format!("{text:?} is not the name of a Debian package; write it like postgresql-17"))
    }
}

/// Fails if `engine` cannot run Debian nodes.
pub(super) fn check(engine: &Engine) -> anyhow::Result<()> {
    let problem = if engine.is_local() {
        "--os debian needs containers; start Docker, and leave out --engine local"
    } else if engine.about().arch != fetch::arch() {
        "--os debian needs a container engine with this machine's architecture; use a local one"
    } else {
        return Ok(());
    };
    Err(Exit::error(Exit::MISSING, problem))
}

/// Returns the tar archive of the nodes' Debian. Builds it if the target folder lacks it.
///
/// # Errors
/// Fails if mmdebstrap works neither here nor in a container.
pub async fn system() -> anyhow::Result<PathBuf> {
    let _lock = downloads::lock().await?;
    downloads::system(&Ui::new(true, true)).await
}

/// Computes the key of the image. Downloads nothing.
pub(super) fn prepare(debian: &Debian, given: Given) -> anyhow::Result<Prepared> {
    let programs = plain::key(&given)?;
    let bundled = if given.bundles_etcd { " with etcd" } else { "" };
    let key = archive::key(format!("{programs}{}{bundled}", debian.recipe()).as_bytes());
    let tag = format!("{DEBIAN_IMAGE}:{key}");
    Ok(Prepared { key, tag, given, archive: None, debian: Some(debian.clone()) })
}

/// Builds the layers that hold Debian and its packages, unless the target folder has them.
pub(super) async fn prefetch(engine: &Engine, debian: &Debian, ui: &Ui) -> anyhow::Result<()> {
    check(engine)?;
    repository(&debian.offered(), ui).await.map(drop)
}

/// Returns the layer with these packages. Builds it if the target folder lacks it.
pub(crate) async fn repository(packages: &BTreeSet<&str>, ui: &Ui) -> anyhow::Result<PathBuf> {
    names::check(packages)?;
    let _lock = downloads::lock().await?;
    let system = downloads::system(ui).await?;
    downloads::repository(&system, packages, ui).await
}

/// Builds the image and loads it into the engine.
pub(super) async fn load(
    engine: &Engine,
    debian: &Debian,
    image: &Prepared,
    ui: &Ui,
) -> anyhow::Result<()> {
    // Tests start at the same time and need the same image. Only the first of them builds it.
    let _lock = downloads::lock().await?;
    if engine.image_size(&image.tag).await?.is_some() {
        return Ok(());
    }
    let system = downloads::system(ui).await?;
    let repository = downloads::repository(&system, &debian.offered(), ui).await?;
    let given = image.given.clone();
    let mut bundled = Entries::new();
    if given.bundles_etcd {
        for (source, place, mode) in fetch::bundled_programs().await? {
            bundled.insert(place.to_owned(), Entry::File(mode, read(&source)?));
        }
    }
    let key = image.key.clone();
    let tags = [image.tag.clone()];
    let archive = tokio::task::spawn_blocking(move || {
        let mut layers = vec![read(&system)?, read(&repository)?];
        if !bundled.is_empty() {
            layers.push(layer::tar(&with_parents(bundled))?);
        }
        layers.push(layer::tar(&top_layer(&given)?)?);
        archive::pack_layers(layers, &RUNTIME, fetch::arch(), &key, &tags)
    });
    engine.load_image(archive.await??).await?;
    Ok(engine.tag_image(&image.tag, DEBIAN_IMAGE, &image.key).await?)
}

/// The entries that let systemd run in a container.
fn system_configuration() -> Entries {
    let init = Entry::File(0o755, include_str!("../../../debian/node-init").into());
    let masked = |unit| (format!("etc/systemd/system/{unit}"), Entry::Link("/dev/null".into()));
    MASKED.into_iter().map(masked).chain([(from_root(project::NODE_INIT).into(), init)]).collect()
}

/// The entries of the top layer, without the programs.
fn configuration() -> Entries {
    let mut entries = system_configuration();
    for (path, mode, text) in FILES {
        entries.insert(path.to_owned(), Entry::File(mode, text.into()));
    }
    for applet in APPLETS {
        entries.insert(format!("{BUSYBOX}/{applet}"), Entry::Link("busybox".into()));
    }
    entries.insert(
        "usr/lib/systemd/system/multi-user.target.wants/node-log.service".into(),
        Entry::Link("../node-log.service".into()),
    );
    entries
}

fn top_layer(given: &Given) -> anyhow::Result<Entries> {
    let mut entries = configuration();
    let agent = from_root(project::AGENT_PATH);
    // etcd is not in `/usr/bin`, so that Debian's package of it can be installed and removed.
    let programs: [(&Option<PathBuf>, &str); 4] = [
        (&given.agent, agent),
        (&given.etcd, "usr/local/bin/etcd"),
        (&given.etcdctl, "usr/local/bin/etcdctl"),
        (&given.busybox, &format!("{BUSYBOX}/busybox")),
    ];
    for (source, place) in programs {
        let Some(source) = source else { continue };
        let program = Program::read(source, fetch::arch())?;
        let bytes = if runs_on_debian(&program.needs) {
            program.bytes
        } else {
            program.bundle_libraries("/.host", &mut entries)?
        };
        let bytes = if place == agent { elf::cut(bytes) } else { bytes };
        entries.insert(place.to_owned(), Entry::File(0o755, bytes));
    }
    Ok(with_parents(entries))
}

/// Whether Debian 13 has the loader and the libraries that a program needs.
fn runs_on_debian(needs: &elf::Needs) -> bool {
    const GLIBC: u32 = 41;
    const LOADERS: [&str; 2] = ["/lib64/ld-linux-x86-64.so.2", "/lib/ld-linux-aarch64.so.1"];
    const LIBRARIES: [&str; 9] = [
        "ld-linux-aarch64.so.1",
        "ld-linux-x86-64.so.2",
        "libc.so.6",
        "libdl.so.2",
        "libgcc_s.so.1",
        "libm.so.6",
        "libpthread.so.0",
        "libresolv.so.2",
        "librt.so.1",
    ];
    needs.loader.as_ref().is_none_or(|loader| LOADERS.map(Path::new).contains(&&**loader))
        && needs.libraries.iter().all(|name| LIBRARIES.contains(&&**name))
        && needs.oldest_glibc() <= Some(GLIBC)
}

fn read(path: &Path) -> anyhow::Result<Vec<u8>> {
    std::fs::read(path).with_context(|| format!("cannot read {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recipe_depends_on_the_set_of_packages() {
        let recipe = |names: &[&str]| {
            Debian { packages: names.iter().map(|name| (*name).to_owned()).collect() }.recipe()
        };
        assert_eq!(recipe(&["dnf", "cron"]), recipe(&["cron", "nginx", "dnf", "cron"]));
        assert_ne!(recipe(&["cron"]), recipe(&[]));
    }

    #[test]
    fn package_name_cannot_be_an_option_or_a_pattern() {
        for name in ["g++", "postgresql-17", "libssl3t64", "python3.13", " cron "] {
            assert_eq!(package_name(name).as_deref(), Ok(name.trim()));
        }
        for name in ["", "-o", "nginx-", "Nginx", "a b", "a\nb", "a=1", "a/sid", "ng*", "~i"] {
            assert!(package_name(name).is_err(), "{name:?}");
        }
    }

    #[test]
    fn program_of_a_newer_or_other_system_needs_its_libraries() {
        let usual = "/lib64/ld-linux-x86-64.so.2";
        for (loader, library, glibc, runs) in [
            (usual, "libc.so.6", "2.2.5", true),
            (usual, "libc.so.6", "2.41", true),
            (usual, "libc.so.6", "2.42", false),
            (usual, "libc.so.6", "ABI_GNU2_TLS", false),
            (usual, "libunwind.so.1", "2.34", false),
            ("/nix/store/a-glibc/lib/ld-linux-x86-64.so.2", "libc.so.6", "2.34", false),
        ] {
            let needs = elf::Needs {
                loader: Some(loader.into()),
                libraries: vec![library.into()],
                folders: Vec::new(),
                glibc: vec![glibc.into()],
            };
            assert_eq!(runs_on_debian(&needs), runs, "{needs:?}");
        }
    }
}
