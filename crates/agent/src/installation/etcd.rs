//! The etcd of the service: finds it, and installs one from a package or from a release.
//!
//! The etcd in quorate's package is never run in its place. A host without data takes a copy, so
//! that an upgrade of quorate leaves the etcd of a member alone.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use super::{Error, put, run, script, service};
use quorate_cluster::StartError;
use quorate_cluster::etcd::flags::Version;
use quorate_cluster::runtime::etcd::process::{self, Found, OWN_ETCD, Program};

/// The directory in which quorate's packages bring `etcd` and `etcdutl`.
const BUNDLED: &str = "/usr/lib/quorate/bundled";
/// Where the script unpacks a release.
const UNPACKED: &str = "/usr/lib/quorate/etcd.new";
/// Names the package of etcd that quorate has installed, so that it can remove it again.
const PACKAGE_NOTE: &str = "/usr/lib/quorate/etcd-package";
/// Exists if quorate has installed Debian's package `etcd-client`.
const CLIENT_PACKAGE_NOTE: &str = "/usr/lib/quorate/etcd-client-package";
/// The programs that restore a snapshot. The script unpacks one of them, with the suffix `.new`.
const RESTORE_TOOLS: [&str; 2] = ["/usr/lib/quorate/etcdutl", "/usr/lib/quorate/etcdctl"];

/// Looks where the service looks. The `PATH` of `sudo` can be another one.
pub async fn of_service() -> Result<Found, Error> {
    let variables = service::environment().await?;
    let named = variables.get("QUORATE_ETCD").map(PathBuf::from);
    let search_path = variables.get("PATH").cloned().unwrap_or_default();
    let found = process::find_in(named, search_path.as_ref(), true).await;
    found.map_err(|error| Error(error.to_string()))
}

/// Whether the service's etcd enforces permissions.
pub async fn is_enforcing() -> Result<bool, Error> {
    Ok(matches!(of_service().await?, Found::Program(etcd) if etcd.version.enforces_permissions()))
}

/// Packs the etcd of quorate's package like a release, if this machine has it.
pub async fn pack_bundled() -> Result<Option<tempfile::NamedTempFile>, Error> {
    if !Path::new(BUNDLED).join("etcd").exists() {
        return Ok(None);
    }
    let archive = tempfile::NamedTempFile::new().map_err(Error::of("create a temporary file"))?;
    let path = archive.path().to_string_lossy();
    run(&["tar", "-I", "gzip -1", "-cf", &path, "-C", BUNDLED, "etcd", "etcdutl"]).await?;
    Ok(Some(archive))
}

/// Installs the system's package of etcd with a `pkg` resource. The error says why there is still
/// no usable etcd.
pub async fn install_package() -> Result<(), Error> {
    let name = if is_debian() { "etcd-server" } else { "etcd" };
    let was_there = Path::new("/usr/bin/etcd").exists();
    if !was_there {
        put(PACKAGE_NOTE, name.as_bytes(), 0o644)?;
        // The package would start its own etcd on the same ports.
        run(&["systemctl", "mask", "etcd.service"]).await?;
    }

    let log = apply_package(name).await?;
    let Found::Nothing(why) = of_service().await? else { return Ok(()) };

    if !was_there && !Path::new("/usr/bin/etcd").exists() {
        run(&["systemctl", "unmask", "etcd.service"]).await?;
        drop(fs::remove_file(PACKAGE_NOTE));
    }
    Err(Error(log.lines().next().unwrap_or(&why).to_owned()))
}

/// Whether a package has the tool for restores that fits this etcd. Debian 12 and Ubuntu keep that
/// tool apart from the server.
pub fn has_package_for_restore_tool(etcd: &Program) -> bool {
    is_debian() && etcd.path.canonicalize().is_ok_and(|path| path == Path::new("/usr/bin/etcd"))
}

/// Installs the tool for restores, if the service's etcd lacks it and a package has it. Returns
/// whether the host can restore a snapshot now.
pub async fn provide_restore_tool() -> Result<bool, Error> {
    let Found::Program(etcd) = of_service().await? else { return Ok(false) };
    if etcd.restore_tool().is_none() && has_package_for_restore_tool(&etcd) {
        put(CLIENT_PACKAGE_NOTE, b"", 0o644)?;
        apply_package("etcd-client").await?;
        if etcd.restore_tool().is_none() {
            drop(fs::remove_file(CLIENT_PACKAGE_NOTE));
        }
    }
    Ok(etcd.restore_tool().is_some())
}

fn is_debian() -> bool {
    Path::new("/etc/debian_version").exists()
}

/// Runs a `pkg` resource, and returns the errors that it has logged.
async fn apply_package(name: &str) -> Result<String, Error> {
    let graph =
        format!("{{graph: etcd, resources: {{pkg: [{{name: {name}, state: installed}}]}}}}");
    let apply = "echo \"$1\" | QUORATE_LOG=error \"$0\" run --tmp-prefix -t 0 yaml - 2>&1 || true";
    run(&["sh", "-c", apply, &format!("/proc/{}/exe", std::process::id()), &graph]).await
}

fn unpacked_path(tool: &str) -> PathBuf {
    Path::new(tool).with_extension("new")
}

fn delete_unpacked() {
    drop(fs::remove_file(UNPACKED));
    for tool in RESTORE_TOOLS {
        drop(fs::remove_file(unpacked_path(tool)));
    }
}

/// An etcd from the archive of a release. It is not in use yet, and dropping the value deletes it.
pub struct Unpacked {
    pub version: Version,
}

impl Unpacked {
    pub async fn from(archive: &Path) -> Result<Unpacked, Error> {
        if let Some(named) = service::environment().await?.get("QUORATE_ETCD")
            && named != OWN_ETCD
        {
            return Err(Error(format!(
                "the service would still run {named}; remove QUORATE_ETCD from its settings"
            )));
        }
        script("unpack etcd", "unpack-etcd", &[archive.as_ref()]).await?;
        let why = match process::find(Some(Path::new(UNPACKED)), true).await {
            Ok(Found::Program(program)) => return Ok(Unpacked { version: program.version }),
            Ok(Found::Nothing(why)) | Err(StartError::NoEtcd { why }) => why,
            Err(error) => error.to_string(),
        };
        delete_unpacked();
        Err(Error(format!("{why}; take a release of etcd for linux and this processor")))
    }

    /// A copy of the etcd in quorate's package. `None` if there is none that the service would run.
    pub async fn of_bundled() -> Result<Option<Unpacked>, Error> {
        let named = service::environment().await?.remove("QUORATE_ETCD");
        let found = process::find(Some(&Path::new(BUNDLED).join("etcd")), true).await;
        let (Ok(Found::Program(etcd)), true) = (found, named.is_none_or(|name| name == OWN_ETCD))
        else {
            return Ok(None);
        };

        delete_unpacked();
        let unpacked = Unpacked { version: etcd.version };
        for (name, copy) in
            [("etcd", UNPACKED.into()), ("etcdutl", unpacked_path(RESTORE_TOOLS[0]))]
        {
            fs::copy(Path::new(BUNDLED).join(name), &copy)
                .and_then(|_| File::open(&copy)?.sync_all())
                .map_err(Error::of(format!("write {}", copy.display())))?;
        }
        Ok(Some(unpacked))
    }

    /// Whether it is the same program as this one, and brings no missing tool for restores.
    pub(crate) fn is_like(&self, program: &Program) -> bool {
        let has_tool = RESTORE_TOOLS.iter().any(|tool| unpacked_path(tool).exists());
        if has_tool && program.restore_tool().is_none() {
            return false;
        }
        matches!((fs::read(&program.path), fs::read(UNPACKED)), (Ok(old), Ok(new)) if old == new)
    }

    /// Makes it the etcd of the service's next start. `in_use` has the versions that it must work
    /// with: that of this host's data, and those of the members.
    pub fn install(self, in_use: &[Version]) -> Result<(), Error> {
        may_follow(self.version, in_use)?;

        for tool in RESTORE_TOOLS {
            if unpacked_path(tool).exists() {
                fs::rename(unpacked_path(tool), tool)
                    .map_err(Error::of(format!("write {tool}")))?;
            } else {
                // The tool of another series could write data that this etcd cannot read.
                drop(fs::remove_file(tool));
            }
        }

        let directory = Path::new(OWN_ETCD).parent().unwrap_or(Path::new("/"));
        fs::rename(UNPACKED, OWN_ETCD)
            .and_then(|()| File::open(directory)?.sync_all())
            .map_err(Error::of(format!("write {OWN_ETCD}")))
    }
}

impl Drop for Unpacked {
    fn drop(&mut self) {
        delete_unpacked();
    }
}

/// The series of a version, such as 3.5.
pub(crate) fn series(version: Version) -> (u16, u16) {
    (version.major, version.minor)
}

fn may_follow(new: Version, in_use: &[Version]) -> Result<(), Error> {
    for old in in_use {
        let Some(step) = new.step_before(*old) else { continue };
        let next = if series(new) < series(*old) {
            format!("etcd cannot go back to an earlier series; stay with {step}")
        } else {
            format!("upgrade all members to {step} first")
        };
        return Err(Error(format!("etcd {new} cannot follow {old}; {next}")));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn etcd_skips_no_series_and_goes_back_across_none() {
        let version = |text| Version::parse(text).unwrap();
        for (new, in_use, wanted) in [
            ("3.5.30", "3.4.23 3.5.30", ""),
            ("3.5.16", "3.5.30", ""),
            ("3.6.11", "3.5.30 3.4.23", "upgrade all members to 3.5 first"),
            ("3.6.11", "3.5.16", "upgrade all members to 3.5 (at least 3.5.26) first"),
            ("3.5.30", "3.5.30 3.6.11", "stay with 3.6"),
        ] {
            let in_use: Vec<_> = in_use.split(' ').map(version).collect();
            let said = may_follow(version(new), &in_use).err().map(|error| error.0);
            assert_eq!(said.is_some(), !wanted.is_empty(), "{new}: {said:?}");
            assert!(said.unwrap_or_default().ends_with(wanted), "{new}");
        }
    }
}
