//! The kinds `user` and `group`: local accounts.
//!
//! A check reads the account files and starts no process. A change runs the system's tools, such as
//! `useradd`, one at a time.

pub(super) mod group;
#[cfg(test)]
mod tests;
mod undo;
pub(crate) mod user;
mod user_plan;

use std::path::Path;
use std::sync::Arc;

use crate::kind::fields::{Reader, text};
use crate::kind::{Context, NeededAllowances, Outcome, Watch, needs_root};
use crate::shared::access::database::Database;
use quorate_base::ident::ResourceId;
use quorate_base::spec::rule::Allowance;
use quorate_base::spec::{Fields, Value};
use quorate_base::task;
use quorate_machine::process::{self, Line};

/// The longest name that the tools accept, in bytes.
const NAME_MAX: usize = 32;

/// The highest uid or gid. The next number means "none" to the kernel.
const ID_MAX: i64 = u32::MAX as i64 - 1;

/// The exit code with which `usermod` and `userdel` say that the user has running processes.
const IS_BUSY: i32 = 8;

/// How often one run tries a change while other programs keep changing the account.
const TRIES: usize = 3;

/// One call of a tool.
#[derive(Debug, PartialEq, Eq)]
struct Step {
    tool: &'static str,
    args: Vec<String>,
    input: Option<String>,
    /// The change, for the log.
    what: String,
    /// If the tool refuses while the user has processes: the uid, and the refused action.
    needs_idle: Option<(u32, String)>,
}

impl Step {
    fn new(tool: &'static str, mut args: Vec<String>, name: &str, what: impl Into<String>) -> Self {
        args.push(name.to_owned());
        Step { tool, args, input: None, what: what.into(), needs_idle: None }
    }

    async fn run(&self, cx: &Context) -> Result<(), String> {
        let line = Line { input: self.input.clone(), ..process::tool(self.tool, &self.args) };
        let ended = process::run_tool(&line, &cx.cancel).await?;
        let busy = self.needs_idle.as_ref().filter(|_| ended.code == Some(IS_BUSY));
        if let Some((pid, action)) =
            busy.and_then(|(uid, action)| process_of(*uid).zip(Some(action)))
        {
            return Err(format!("cannot {action}: process {pid} runs as this user; stop it first"));
        }
        if ended.code == Some(0) { Ok(()) } else { Err(ended.describe(&line)) }
    }
}

/// Why an account cannot be changed.
#[derive(Debug, PartialEq, Eq)]
enum Obstacle {
    /// Something is missing that another resource may create.
    Missing(String),
    Conflict(String),
}

/// What a plan needs to know about the host besides the account files.
trait Host {
    fn exists(&self, path: &str) -> bool;
    /// Says which mount is still to come above this path.
    fn awaited_mount(&self, _path: &str) -> Option<String> {
        None
    }
    /// Whether a user has this name. Unlike [`Database`], this includes directory services.
    fn knows_user(&self, name: &str) -> bool;
    /// The gid of a group. Unlike [`Database`], this includes directory services.
    fn gid_of(&self, name: &str) -> Option<u32>;
}

struct ThisHost;

impl Host for ThisHost {
    fn awaited_mount(&self, path: &str) -> Option<String> {
        super::mount::awaited::AwaitedMounts::default().above(|| Some(path.into()))
    }

    fn exists(&self, path: &str) -> bool {
        Path::new(path).exists()
    }

    fn knows_user(&self, name: &str) -> bool {
        matches!(nix::unistd::User::from_name(name), Ok(Some(_)))
    }

    fn gid_of(&self, name: &str) -> Option<u32> {
        Some(nix::unistd::Group::from_name(name).ok()??.gid.as_raw())
    }
}

/// The wanted state of an account.
trait Plan: Send + Sync + 'static {
    /// The steps that lead from `database` to this state.
    fn steps(&self, database: &Database, host: &dyn Host) -> Result<Vec<Step>, Obstacle>;
    /// The parts of the change that end an access. They apply even if the whole change cannot.
    fn revocations(&self, database: &Database) -> Vec<Step>;
}

/// The tools lock the account files themselves, but give up after 15 seconds.
static TURN: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

async fn look(wanted: &Arc<impl Plan>) -> Result<Result<Vec<Step>, Obstacle>, String> {
    let wanted = Arc::clone(wanted);
    // A directory service may answer slowly.
    let plan = move || Ok(wanted.steps(&*Database::read()?, &ThisHost));
    let planned = task::spawn_blocking(plan).await;
    planned.map_err(|error| format!("cannot check the account: {error}"))?
}

async fn converge(wanted: &Arc<impl Plan>, cx: &Context) -> Result<Outcome, String> {
    let result = change(wanted, cx).await;
    if result.is_ok() || !cx.apply || !nix::unistd::Uid::effective().is_root() {
        return result;
    }
    let Some(_turn) = cx.cancel.run_until_cancelled(TURN.lock()).await else { return result };
    for step in wanted.revocations(&*Database::read()?) {
        match step.run(cx).await {
            Ok(()) => tracing::info!("{}: {}", cx.in_graph.id(), step.what),
            Err(why) => cx.in_graph.warn(&why),
        }
    }
    result
}

async fn change(wanted: &Arc<impl Plan>, cx: &Context) -> Result<Outcome, String> {
    let mut turn = None;
    let mut tries = 0;
    loop {
        let steps = match look(wanted).await? {
            Ok(steps) if steps.is_empty() => return Ok(Outcome::Unchanged),
            Ok(steps) => steps,
            Err(Obstacle::Missing(why)) if !cx.apply => return Ok(Outcome::NotYet(why)),
            Err(Obstacle::Missing(why) | Obstacle::Conflict(why)) => return Err(why),
        };
        let what = steps.iter().map(|step| &*step.what).collect::<Vec<_>>().join(", ");
        if !cx.apply {
            return Ok(Outcome::WouldChange(what));
        }
        needs_root("change users and groups")?;
        if turn.is_none() {
            // Look again afterwards, because the resources before this one change the files.
            let waited = cx.cancel.run_until_cancelled(TURN.lock()).await;
            turn = Some(waited.ok_or("the change was interrupted by the agent")?);
            continue;
        }
        cx.prepare_change().await?;
        let Err(why) = run_all(&steps, cx).await else { return Ok(Outcome::Changed(what)) };
        // Another program may have changed the files since the look. For example, `userdel` removes
        // a user and then its group. The agent drops the events of a failed run, so plan again now.
        tries += 1;
        let is_outdated = look(wanted).await?.is_ok_and(|next| !steps.ends_with(&next));
        if !is_outdated || tries == TRIES {
            return Err(why);
        }
    }
}

async fn run_all(steps: &[Step], cx: &Context) -> Result<(), String> {
    for step in steps {
        step.run(cx).await?;
    }
    Ok(())
}

/// The ID of a process that runs as the user `uid`.
fn process_of(uid: u32) -> Option<u32> {
    let uid = uid.to_string();
    std::fs::read_dir("/proc").ok()?.flatten().find_map(|entry| {
        let pid = entry.file_name().to_str()?.parse().ok()?;
        let status = std::fs::read_to_string(entry.path().join("status")).ok()?;
        let ids = status.lines().find_map(|line| line.strip_prefix("Uid:"))?;
        ids.split_whitespace().any(|id| id == uid).then_some(pid)
    })
}

fn watch(path: &str) -> Watch {
    Watch::Path { path: Path::new(path).into(), children: false }
}

/// Records a mistake unless the tools accept `name` and cannot take it for an option or a number.
fn check_name(reader: &mut Reader<'_>, field: &'static str, name: &str) {
    let stem = name.trim_suffix('$');
    let is_valid = name.len() <= NAME_MAX
        && !stem.starts_with(['-', '.'])
        && !stem.bytes().all(|byte| byte.is_ascii_digit())
        && stem.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte));
    if !is_valid {
        let message = format!("`{}` is not a name for a user or group", name.escape_debug());
        let help = "use at most 32 letters, digits, `_`, `.` and `-`, and start with a letter";
        reader.refuse(field, message, help);
    }
}

fn is_present(reader: &mut Reader<'_>) -> bool {
    reader.choice("state", &[("exists", true), ("absent", false)], true)
}

fn number(reader: &mut Reader<'_>, field: &'static str) -> Option<u32> {
    u32::try_from(reader.number(field, 0..=ID_MAX, "")?).ok()
}

#[expect(clippy::unnecessary_wraps, reason = "`Kind` sets the signature")]
fn inverse(_: &Fields) -> Option<Fields> {
    let mut inverse = Fields::new();
    inverse.insert("state", Value::Str("absent".to_owned()));
    Some(inverse)
}

#[expect(clippy::unnecessary_wraps, reason = "`Kind` sets the signature")]
fn subject(id: &ResourceId, _: &Fields) -> Option<String> {
    Some(id.name().to_owned())
}

fn needed_allowances(given: &Fields, _: &Fields) -> NeededAllowances {
    let risk = "`state: absent` removes an account on this host";
    let removes = text(given, "state") == Some("absent");
    Vec::from_iter(removes.then(|| (Allowance::Remove, risk.to_owned())))
}
