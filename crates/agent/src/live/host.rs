//! Answers the queries about this machine.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read as _};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use jiff::tz::TimeZone;
use nix::fcntl::OFlag;
use nix::unistd::{Uid, User};
use tokio::time::sleep;

use super::{ANSWER_BYTES_MAX, Slot, Sources, text};
use crate::watch::Aside;
use quorate_base::task;
use quorate_machine::directory::led_to;
use quorate_machine::path::clean;
use quorate_site::mcl::{Answer, Query, Value};

/// How often the load and the uptime are read. The kernel reports no changes of them.
const SAMPLE: Duration = Duration::from_secs(5);
/// How long the events of a file are collected. Creating and filling it then count as one change.
const COLLECT: Duration = Duration::from_millis(10);
const LOCALTIME: &str = "/etc/localtime";

pub(super) async fn follow(slot: &Slot, sources: Sources) -> Option<()> {
    let watched = match &slot.query {
        Query::Now => return follow_clock(slot).await,
        Query::Environment => return answer(slot, &sources).await,
        Query::File(path) | Query::Exists(path) => match std::path::absolute(path) {
            Ok(path) => PathBuf::from(clean(&path.to_string_lossy())),
            Err(_) => return answer(slot, &sources).await,
        },
        Query::Home(_) => "/etc/passwd".into(),
        Query::Zone => LOCALTIME.into(),
        Query::Directory(path) => directory(&sources.state_dir, path).components().collect(),
        _ => loop {
            answer(slot, &sources).await?;
            slot.wait(sleep(SAMPLE)).await?;
        },
    };
    let mut aside = Aside::new(sources.files.clone());
    follow_path(slot, &sources, &mut aside, watched).await;
    aside.watch(Vec::new()).await;
    None
}

async fn follow_clock(slot: &Slot) -> Option<()> {
    loop {
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        slot.put(Answer::Value(now.as_secs().cast_signed().into()));
        slot.wait(sleep(Duration::from_secs(now.as_secs() + 1) - now)).await?;
    }
}

/// Answers again after each change of a path, or of what its links lead to.
async fn follow_path(
    slot: &Slot,
    sources: &Sources,
    aside: &mut Aside,
    path: PathBuf,
) -> Option<()> {
    loop {
        let path = path.clone();
        let paths =
            slot.wait(task::spawn_blocking(move || [led_to(&path), vec![path]].concat())).await?;
        // A link may have changed before it had its watch.
        if !aside.watch(paths.ok()?).await {
            answer(slot, sources).await?;
            slot.wait(aside.changed()).await?;
            sleep(COLLECT).await;
        }
    }
}

async fn answer(slot: &Slot, sources: &Sources) -> Option<()> {
    let query = slot.query.clone();
    let state_dir = sources.state_dir.clone();
    let answer = slot.wait(task::spawn_blocking(move || read(&query, &state_dir))).await?.ok()?;
    slot.put(answer.unwrap_or_else(|why| Answer::Failed(why.to_string())));
    Some(())
}

fn directory(state_dir: &Path, path: &str) -> PathBuf {
    state_dir.canonicalize().unwrap_or_else(|_| state_dir.to_owned()).join(path)
}

fn with_slash(path: &Path) -> Value {
    format!("{}/", path.to_string_lossy().trim_end_matches('/')).into()
}

fn read(query: &Query, state_dir: &Path) -> io::Result<Answer> {
    Ok(Answer::Value(match query {
        Query::File(path) => return file(path),
        Query::Zone => return Ok(Answer::Zone(zone())),
        Query::Exists(path) => about(path)?.is_some().into(),
        Query::Home(name) => {
            let user = if name.is_empty() {
                User::from_uid(Uid::effective())
            } else {
                User::from_name(name)
            };
            let Some(user) = user? else { return Ok(Answer::Missing) };
            with_slash(&user.dir)
        }
        Query::Directory(path) => {
            let path = directory(state_dir, path);
            fs::create_dir_all(&path)?;
            with_slash(&path)
        }
        Query::Environment => {
            // The agent's own variables can hold its join token.
            let all = std::env::vars_os().filter_map(|(name, value)| {
                let name = name.to_str().filter(|name| *name != "QUORATE_TOKEN")?;
                Some((name.into(), Value::from(&*value.to_string_lossy())))
            });
            Value::map(all.collect())
        }
        Query::Load => Value::structure(
            ["x1", "x5", "x15"].into_iter().zip(numbers::<3>("/proc/loadavg")?.map(Value::from)),
        ),
        Query::Uptime => (numbers::<1>("/proc/uptime")?[0] as i64).into(),
        _ => return Err(ErrorKind::Unsupported.into()),
    }))
}

fn about(path: &str) -> io::Result<Option<fs::Metadata>> {
    match fs::metadata(path) {
        Err(why) if matches!(why.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            Ok(None)
        }
        result => result.map(Some),
    }
}

fn file(path: &str) -> io::Result<Answer> {
    // Opening a device can have side effects, and reading a pipe can block.
    match about(path)? {
        None => return Ok(Answer::Missing),
        Some(about) if !about.is_file() => {
            return Err(io::Error::other("it is not a regular file"));
        }
        Some(_) => {}
    }
    let file = match File::options()
        .read(true)
        .custom_flags((OFlag::O_NONBLOCK | OFlag::O_NOCTTY).bits())
        .open(path)
    {
        Err(why) if why.kind() == ErrorKind::NotFound => return Ok(Answer::Missing),
        result => result?,
    };
    let mut bytes = Vec::new();
    file.take(ANSWER_BYTES_MAX as u64 + 1).read_to_end(&mut bytes)?;
    Ok(text(&bytes))
}

/// jiff keeps the zone of the system for minutes, so a changed file is read here.
fn zone() -> TimeZone {
    let zone = match std::env::var_os("TZ") {
        Some(_) => TimeZone::try_system().ok(),
        None => fs::read(LOCALTIME).ok().and_then(|data| TimeZone::tzif("Local", &data).ok()),
    };
    zone.unwrap_or(TimeZone::UTC)
}

fn numbers<const N: usize>(path: &str) -> io::Result<[f64; N]> {
    let all: Vec<f64> =
        fs::read_to_string(path)?.split_whitespace().take(N).flat_map(str::parse).collect();
    all.try_into().map_err(|_| io::Error::other(format!("{path} has an unknown format")))
}
