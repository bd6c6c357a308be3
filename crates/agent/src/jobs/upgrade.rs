//! The jobs that install another quorate or another etcd, and go back if it does not start.

use std::collections::BTreeMap;
use std::fs;
use std::io::BufReader;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use serde::Deserialize;

use super::JobFolder;
use crate::api::{socket, status};
pub(super) use crate::installation::etcd;
use crate::installation::etcd::{Unpacked, series};
use crate::installation::service::{self, UNIT};
use crate::installation::{Error, PROGRAM, identity, put, script};
use quorate_cluster::etcd::flags::Version;
use quorate_cluster::requests::{Answer, Request};
use quorate_cluster::runtime::etcd::process::{Found, OWN_ETCD};
use quorate_exchange::jobs::End;
use quorate_protocol::status::Status;

/// How long a new agent is watched, unless it converges earlier.
const PROBATION: Duration = Duration::from_secs(10);
/// The same for a new etcd, which may have a large database to read.
const ETCD_PROBATION: Duration = Duration::from_secs(90);
/// How often to look at a new agent.
const LOOK: Duration = Duration::from_millis(200);

/// Installs the package of the job, or the version `wanted` from the host's repositories.
pub(super) async fn quorate(folder: &JobFolder, wanted: Option<&str>) -> Result<End, Error> {
    let (package, state_dir) = (folder.package(), &folder.state_dir);
    if let Some(wanted) = wanted {
        script("download the package", "download", &[package.as_ref(), wanted.as_ref()]).await?;
    }
    let printed = script("unpack the package", "unpack", &[package.as_ref()]).await?;
    let version = printed.strip_prefix("quorate ");
    let version = version.ok_or_else(|| Error("the package does not contain quorate".into()))?;

    let before = status::ask(state_dir).ok();
    let old =
        [(PROGRAM, 0o755), (UNIT, 0o644)].map(|(path, mode)| (path, fs::read(path).ok(), mode));
    // Two builds can have the same version, and somebody may have replaced only the file.
    let new = fs::read(package.with_extension("program")).ok();
    let runs_new = |agent: &Status| {
        agent.version == version && fs::read(format!("/proc/{}/exe", agent.pid)).ok() == new
    };
    if old[0].1 == new && before.as_ref().is_some_and(runs_new) {
        return Ok(End::NotNeeded);
    }

    let (old_pid, formats) = (service::main_pid().await, formats(state_dir));
    let attempt = async {
        let installed = script("install the package", "install", &[package.as_ref()]).await;
        let pid = service::main_pid().await;
        match installed {
            Err(error) if pid == old_pid => return Err(error),
            Err(_) => return Err(service::last_error().await),
            Ok(_) if pid.is_none() || pid == old_pid => service::launch("restart").await?,
            Ok(_) => {}
        }
        let now = watch(state_dir, PROBATION, |now| now.converged).await?;
        if now.version != version {
            return Err(Error(format!("the service runs version {}", now.version)));
        }
        Ok(())
    };
    let Err(why) = attempt.await else { return Ok(End::Upgraded(version.to_owned())) };
    if old_pid.is_some()
        && service::main_pid().await == old_pid
        && old[0].1 == fs::read(PROGRAM).ok()
    {
        return Err(why);
    }

    let failure = format!("the new agent does not run: {why}");
    let again = "fix that, or install another package with `quorate host upgrade ssh://HOST`";
    let Some(before) = before else { return Err(Error(format!("{failure}; {again}"))) };
    if let Some(file) = migrated(&formats, state_dir) {
        let file = file.display();
        return Err(Error(format!("{failure}; it stays, because it has migrated {file}; {again}")));
    }
    let back = async {
        for (path, bytes, mode) in &old {
            bytes.iter().try_for_each(|bytes| put(path, bytes, *mode))?;
        }
        service::reload().await?;
        service::launch("restart").await
    };
    Err(Error(match back.await {
        Ok(()) => format!("{failure}; the program of {} runs again", before.version),
        Err(also) => format!("{failure}; neither does the old one: {also}; {again}"),
    }))
}

/// Installs the etcd in the archive of the job.
pub(super) async fn etcd(folder: &JobFolder) -> Result<End, Error> {
    let state_dir = &folder.state_dir;
    let identity = identity(state_dir).ok_or_else(|| Error("this host has no state".into()))?;
    if identity.options.iter().any(|option| option == "--no-server") {
        return Ok(End::NotNeeded);
    }
    let unpacked = Unpacked::from(&folder.package()).await?;
    let new = unpacked.version;
    let before = status::ask(state_dir).ok();
    let old = before.as_ref().and_then(|before| Version::parse(before.etcd.as_ref()?.as_ref()?));
    if let Ok(Found::Program(program)) = etcd::of_service().await
        && old == Some(new)
        && unpacked.is_like(&program)
    {
        return Ok(End::NotNeeded);
    }

    let mut in_use = versions_of_members(state_dir);
    in_use.extend(identity.etcd.as_deref().and_then(Version::parse));
    let old_program = fs::read(OWN_ETCD).ok();
    unpacked.install(&in_use)?;
    let was_up = before.as_ref().is_some_and(is_member_up);
    let attempt = async {
        service::launch("restart").await?;
        let now = watch(state_dir, ETCD_PROBATION, |now| !was_up || is_member_up(now)).await?;
        if now.etcd != Some(Some(new.to_string())) {
            return Err(Error("the agent does not find it; upgrade quorate first".into()));
        }
        if was_up && !is_member_up(&now) {
            return Err(Error(now.reason.unwrap_or_else(|| "it does not answer".into())));
        }
        Ok(())
    };
    let Err(why) = attempt.await else { return Ok(End::Upgraded(format!("etcd {new}"))) };

    let failure = format!("etcd {new} does not run: {why}");
    let Some(old) = old.filter(|old| series(*old) == series(new)) else {
        return Err(Error(format!("{failure}; it stays, because etcd cannot go back a series")));
    };
    match old_program {
        Some(bytes) => put(OWN_ETCD, &bytes, 0o755)?,
        None => fs::remove_file(OWN_ETCD).map_err(Error::of(format!("remove {OWN_ETCD}")))?,
    }
    service::launch("restart").await?;
    Err(Error(format!("{failure}; etcd {old} runs again")))
}

fn is_member_up(status: &Status) -> bool {
    let mut members = status.cluster.iter().flat_map(|cluster| &cluster.members);
    members.any(|member| member.host == status.host && member.up)
}

fn versions_of_members(state_dir: &Path) -> Vec<Version> {
    let Ok(Answer::Status(report)) = socket::ask_cluster(state_dir, &Request::Status) else {
        return Vec::new();
    };
    let members = report.cluster.iter().flat_map(|cluster| &cluster.hosts);
    let healths = members.filter_map(|host| host.member.as_ref()?.health.as_ref());
    healths.filter_map(|health| Version::parse(&health.version)).collect()
}

/// Returns the status of a started agent once it `is_good`, or at the limit. Fails if it ends.
async fn watch(
    state_dir: &Path,
    limit: Duration,
    is_good: impl Fn(&Status) -> bool,
) -> Result<Status, Error> {
    let (start, pid) = (Instant::now(), service::main_pid().await);
    let mut last = None;
    while !last.as_ref().is_some_and(&is_good) && start.elapsed() < limit {
        tokio::time::sleep(LOOK).await;
        last = status::ask(state_dir).ok().or(last);
        if pid.is_none() || service::main_pid().await != pid {
            return Err(service::last_error().await);
        }
    }
    last.ok_or_else(|| Error("it does not answer".into()))
}

/// The format version of each file of the state, and of those one level below. Every format
/// starts with a JSON object that has its number.
fn formats(state_dir: &Path) -> BTreeMap<PathBuf, u64> {
    #[derive(Deserialize)]
    struct Versioned {
        v: u64,
    }
    let entries = |folder: &Path| fs::read_dir(folder).into_iter().flatten().flatten();
    let below = entries(state_dir).flat_map(|entry| entries(&entry.path()));
    let version = |entry: fs::DirEntry| {
        entry.file_type().ok().filter(fs::FileType::is_file)?;
        let reader = BufReader::new(fs::File::open(entry.path()).ok()?);
        let first = Versioned::deserialize(&mut serde_json::Deserializer::from_reader(reader));
        Some((entry.path(), first.ok()?.v))
    };
    entries(state_dir).chain(below).filter_map(version).collect()
}

/// A file whose format is newer than it was.
fn migrated(before: &BTreeMap<PathBuf, u64>, state_dir: &Path) -> Option<PathBuf> {
    let mut now = formats(state_dir).into_iter();
    now.find(|(path, version)| before.get(path).is_some_and(|old| old < version))
        .map(|(path, _)| path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn state_is_migrated_only_if_a_version_has_risen() {
        let state = tempfile::tempdir().unwrap();
        let file = state.path().join("undo/ledger.jsonl");
        fs::create_dir(state.path().join("undo")).unwrap();
        fs::write(&file, "{\"v\":1}\n{\"a\":1}\n").unwrap();
        let before = formats(state.path());

        fs::write(&file, "{\"v\":1}\n{\"b\":2}\n").unwrap();
        fs::write(state.path().join("new.json"), "{\"v\":7}").unwrap();
        assert_eq!(migrated(&before, state.path()), None);
        fs::write(&file, "{\"v\":2}\n").unwrap();
        assert_eq!(migrated(&before, state.path()), Some(file));
    }
}
