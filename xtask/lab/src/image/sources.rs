//! Finds the programs that a test node needs. Each comes from a flag, an environment variable,
//! `PATH`, or an earlier download.

use std::path::{Path, PathBuf};
use std::process::Command;

use super::{DebianImage, SUITES, busybox, elf, stamp};
use crate::paths::Exit;

/// This variable names the Debian release that provides etcd and busybox. The programs and package
/// sources of this machine then play no part.
pub const RELEASE_VARIABLE: &str = "XTASK_PROGRAMS_FROM";

/// The major and minor version of the oldest etcd that the agent accepts.
const OLDEST_ETCD: [u32; 2] = [3, 4];

/// Paths of programs that the user specified. The other programs are found automatically.
#[derive(clap::Args, Debug, Clone, Default, PartialEq, Eq)]
pub struct Given {
    /// The etcd binary for the nodes (Linux, version 3.4 or newer)
    #[arg(long, value_name = "PATH", env = "QUORATE_ETCD", hide_env_values = true)]
    pub etcd: Option<PathBuf>,
    /// The etcdctl binary for the nodes (Linux)
    #[arg(long, value_name = "PATH", env = "QUORATE_ETCDCTL", hide_env_values = true)]
    pub(crate) etcdctl: Option<PathBuf>,
    /// The busybox binary for the nodes (Linux, statically linked)
    #[arg(long, value_name = "PATH", env = "QUORATE_BUSYBOX", hide_env_values = true)]
    pub busybox: Option<PathBuf>,
    /// Use this quorate binary in the nodes instead of building one
    #[arg(long, value_name = "PATH", env = "QUORATE_AGENT", hide_env_values = true)]
    pub agent: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) debian_image: DebianImage,
    /// Whether Debian nodes also get the etcd of quorate's package, which `quorate init` needs.
    #[arg(skip)]
    pub(crate) bundles_etcd: bool,
}

impl Given {
    /// Reads the paths from the environment, for callers without a command line.
    pub(crate) fn from_environment() -> Given {
        let path = |name: &str| std::env::var_os(name).map(PathBuf::from);
        Given {
            etcd: path("QUORATE_ETCD"),
            etcdctl: path("QUORATE_ETCDCTL"),
            busybox: path("QUORATE_BUSYBOX"),
            agent: path("QUORATE_AGENT"),
            debian_image: DebianImage::default(),
            bundles_etcd: false,
        }
    }
}

/// A cache file. It records which busybox binary last passed the checks in [`usable`]. With this
/// cache, `cluster up` need not read the two megabytes of busybox each time.
const BUSYBOX: &str = "busybox.json";

/// The programs that were found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Found {
    /// The path of etcd.
    pub etcd: Option<PathBuf>,
    /// The path of etcdctl. Nodes can run without it.
    pub(crate) etcdctl: Option<PathBuf>,
    /// The path of busybox.
    pub busybox: Option<PathBuf>,
}

impl Found {
    /// Whether etcd, etcdctl and busybox were all found.
    pub(crate) fn complete(&self) -> bool {
        self.etcd.is_some() && self.etcdctl.is_some() && self.busybox.is_some()
    }

    /// Fails if a required program is still missing after the download.
    pub(crate) fn checked(self, arch: &str) -> anyhow::Result<Found> {
        let missing = match (&self.etcd, &self.busybox) {
            (None, _) => "etcd",
            (_, None) => "busybox",
            _ => return Ok(self),
        };
        Err(missing_program(missing, arch, "missing from the package"))
    }
}

/// How to provide the programs by hand.
pub(super) const INSTALL: &str = "install etcd and a static busybox (Debian: apt install \
    etcd-server etcd-client busybox-static; Fedora: dnf install etcd busybox), or pass --etcd, \
    --etcdctl and --busybox";

/// The error for a program that was neither found nor downloaded. The message says how to install
/// the program.
pub(crate) fn missing_program(program: &str, arch: &str, why: &str) -> anyhow::Error {
    Exit::error(Exit::MISSING, format!("no Linux {program} found for {arch} ({why}); {INSTALL}"))
}

/// The release that [`RELEASE_VARIABLE`] names.
///
/// # Errors
/// Fails for a release that the toolkit does not know.
pub(super) fn chosen_release() -> anyhow::Result<Option<&'static str>> {
    let name = std::env::var(RELEASE_VARIABLE).unwrap_or_default();
    let release = SUITES.into_iter().find(|suite| *suite == name);
    if release.is_none() && !name.is_empty() {
        let text = format!("{RELEASE_VARIABLE} is {name:?}; choose one of {}", SUITES.join(", "));
        return Err(Exit::error(Exit::USAGE, text));
    }
    Ok(release)
}

/// The folder for the downloads from a Debian release, or else from this machine's own sources.
pub(crate) fn fetched(release: Option<&str>) -> PathBuf {
    crate::surroundings::get().cache.join("tools").join(release.unwrap_or("node"))
}

/// Looks for etcd, etcdctl and busybox: first in `given`, then in `PATH`, then among earlier
/// downloads. Skips programs in `PATH` that nodes cannot run.
///
/// # Errors
/// Fails if `given` names a program that nodes cannot run.
pub(crate) fn find(given: &Given, arch: &str) -> anyhow::Result<Found> {
    let release = chosen_release()?;
    let downloads = ["usr/bin", "bin"].map(|folder| fetched(release).join(folder));

    let look = |named: &Option<PathBuf>, program: &str| -> anyhow::Result<Option<PathBuf>> {
        if let Some(path) = named {
            let usable = usable(path, program, arch);
            return usable.map(|()| Some(path.clone())).map_err(|e| Exit::error(Exit::MISSING, e));
        }
        let mut candidates = Vec::new();
        if release.is_none() {
            candidates.extend(which::which_all(program).into_iter().flatten());
        }
        if program != "busybox" {
            // An etcdctl is as old as the etcd beside it.
            candidates.retain(|path| !is_too_old(&path.with_file_name("etcd")));
        }
        candidates.extend(downloads.iter().map(|folder| folder.join(program)));
        Ok(candidates.into_iter().find(|path| usable(path, program, arch).is_ok()))
    };
    Ok(Found {
        etcd: look(&given.etcd, "etcd")?,
        etcdctl: look(&given.etcdctl, "etcdctl")?,
        busybox: look(&given.busybox, "busybox")?,
    })
}

/// Whether this etcd reports a version that the agent rejects, as that of Ubuntu 22.04 does.
fn is_too_old(etcd: &Path) -> bool {
    let Ok(output) = Command::new(etcd).arg("--version").output() else { return false };
    let text = String::from_utf8_lossy(&output.stdout);
    let Some(version) = text.lines().find_map(|line| line.strip_prefix("etcd Version: ")) else {
        return false;
    };
    let numbers: Vec<u32> = version.split('.').map_while(|part| part.parse().ok()).collect();
    numbers.as_slice() < OLDEST_ETCD.as_slice()
}

/// Checks whether nodes can run this file as `program`. For etcd and etcdctl, reads only the first
/// bytes, because these files are large and every `cluster up` checks them.
fn usable(path: &Path, program: &str, arch: &str) -> Result<(), String> {
    use std::io::Read;
    let cannot = |e: std::io::Error| format!("{}: {e}", path.display());
    let mut file = std::fs::File::open(path).map_err(cannot)?;
    let mut bytes = Vec::new();
    if program != "busybox" {
        // Use a `Vec`, because the ELF parser needs an aligned buffer. The allocator aligns a
        // `Vec`, but a byte array on the stack could start at any address.
        let mut head = vec![0; 64];
        let length = file.read(&mut head).map_err(cannot)?;
        return elf::machine(path, &head[..length], arch);
    }
    let seen = stamp::look(path).map(|seen| vec![seen]);
    if seen.is_some() && stamp::read::<Vec<stamp::Seen>>(BUSYBOX) == seen {
        return Ok(());
    }
    file.read_to_end(&mut bytes).map_err(cannot)?;
    let needs = elf::needs(path, &bytes, arch)?;
    let applets = busybox::applets(path);
    let able = busybox::NEEDED;
    if needs.loader.is_some() || !able.iter().all(|name| applets.iter().any(|a| a == name)) {
        return Err(format!(
            "{} is not a static busybox with {}; install Debian's busybox-static.",
            path.display(),
            able.join(", ")
        ));
    }
    if let Some(seen) = seen {
        stamp::write(BUSYBOX, &seen);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn etcd_before_3_4_is_too_old() {
        let folder = tempfile::tempdir().unwrap();
        let etcd = folder.path().join("etcd");
        assert!(!is_too_old(&etcd), "a missing etcd says nothing about an etcdctl beside it");
        for (version, wanted) in [("3.3.25", true), ("3.4.0", false), ("3.10.0-rc.1", false)] {
            // A file that this process had open for writing could be busy in another test's child.
            let write = r#"printf '#!/bin/sh\necho etcd Version: %s\n' $1 >"$0"; chmod +x "$0""#;
            Command::new("sh").args(["-c", write]).arg(&etcd).arg(version).status().unwrap();
            assert_eq!(is_too_old(&etcd), wanted, "{version}");
        }
    }
}
