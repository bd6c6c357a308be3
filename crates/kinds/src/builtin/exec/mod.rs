//! The kind `exec`: runs a command. Guards are conditions, such as `ifcmd` or `creates`, that can
//! prevent the command from running.
//!
//! The command runs when the resource starts, when it is notified, and after each event from
//! `creates`, `mtimes`, `watchfiles` or `watchcmd`. Each time, the guards are checked first.
//!
//! If the field `shell` is set, that shell interprets the command. If the field `args` is set, the
//! arguments are passed unchanged. With neither field, the command is split at white space, and
//! quotes have no meaning. The field `script` names an input file to run instead of a command.

mod fields;
mod guard;
mod stamp;
mod undo;
mod warnings;

use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;
use guard::{Equals, Times, allows, allows_not, is_newer};

pub(super) use self::fields::{command, main_command, timeout};
pub(super) use self::warnings::command_warnings;
use crate::kind::{
    Conduct, Context, Damage, FieldError, Kind, Outcome, Power, Relations, Resource, Watch,
};
use quorate_base::ident::ResourceId;
use quorate_base::spec::{Fields, Value};
use quorate_machine::blocking::blocking;
use quorate_machine::process::{self, Ended, Limits, Line};
use quorate_machine::resource_state::state_file;

const FOREIGN_FIELDS: &[(&str, &str)] =
    &[("path", "write `env: {PATH: …}`, or the program's full path in `cmd`")];

const CONDUCT: Conduct = Conduct {
    power: Power::Powerful,
    retries: |_| None,
    damage: Damage::NONE,
    runs_in_container: true,
};

/// The kind `exec`.
pub(super) static KIND: Kind = Kind {
    sends: fields::SENDS,
    inputs: |_| &["script"],
    warnings: warnings::all,
    checks_first: false,
    undo: Some(&undo::Commands),
    other_names: "command cmd shell script raw run execute bash",
    foreign_fields: FOREIGN_FIELDS,
    ..Kind::new("exec", CONDUCT, fields::FIELDS, build)
};

fn build(id: &ResourceId, fields: &Fields) -> Result<Arc<dyn Resource>, Vec<FieldError>> {
    let settings = Arc::new(fields::build(id, fields)?);
    Ok(Arc::new(Exec { settings, ran: AtomicBool::new(false) }))
}

/// Default values for the command's output. Other resources receive them through `recv` until the
/// command has run for the first time.
#[derive(Debug, Default)]
struct Fallback {
    output: Option<String>,
    stdout: Option<String>,
    stderr: Option<String>,
}

#[derive(Debug)]
struct Exec {
    settings: Arc<Settings>,
    /// Whether this instance of the resource has run the command. While this is false, other
    /// resources receive the [`Fallback`] values instead of the command's output.
    ran: AtomicBool,
}

/// The parsed fields of an `exec` resource.
#[derive(Debug)]
struct Settings {
    id: ResourceId,
    command: Line,
    limits: Limits,
    refresh_only: bool,
    guard: Option<Line>,
    equals: Equals,
    nif: Option<Line>,
    creates: Option<PathBuf>,
    mtimes: Vec<PathBuf>,
    after: Option<Line>,
    undo: Option<Line>,
    watch: Option<Line>,
    watch_files: Vec<PathBuf>,
    fallback: Fallback,
}

/// Whether a command runs now.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Admission {
    Allowed,
    /// It has no refresh, or its files show that it is done.
    NotDue,
    /// The condition with this key forbids it.
    Prevented(&'static str),
}

/// Why it is unknown whether a command is due.
enum GuardError {
    /// The user, the program or the directory of a guard may be missing.
    NotStarted(String),
    Failed(String),
}

impl From<String> for GuardError {
    fn from(why: String) -> Self {
        GuardError::Failed(why)
    }
}

impl Settings {
    async fn start(&self, line: &Line, cx: &Context) -> Result<Ended, String> {
        process::run(line, self.limits, &cx.cancel).await
    }

    async fn run_guard(&self, line: &Line, cx: &Context) -> Result<Ended, GuardError> {
        let explain = |why| format!("cannot check the condition: {why}");
        let started = process::Running::start(line).await;
        let running = started.map_err(|why| GuardError::NotStarted(explain(why)))?;
        Ok(process::finish(running, line, self.limits, &cx.cancel).await.map_err(explain)?)
    }

    /// Whether conditions such as `creates` and `ifcmd` allow the command to run. The parameter
    /// `times` says when each file listed in `mtimes` was last modified.
    async fn admission(&self, cx: &Context, times: &Times) -> Result<Admission, GuardError> {
        if self.refresh_only && !cx.refresh {
            return Ok(Admission::NotDue);
        }
        if !self.mtimes.is_empty() {
            let last = on_note(cx, &self.id, |note| stamp::load(&note)).await?;
            if is_newer(times, &last, stamp::clock()) {
                return Ok(Admission::Allowed);
            }
            // No file in `mtimes` has changed. If `creates`, `ifcmd` or `nifcmd` is set, those
            // guards decide whether the command runs. If none is set, the command runs only on a
            // refresh.
            let alone = self.creates.is_none() && self.guard.is_none() && self.nif.is_none();
            if alone && !cx.refresh {
                return Ok(Admission::NotDue);
            }
        }
        if self.is_created().await? {
            return Ok(Admission::NotDue);
        }
        if let Some(guard) = &self.guard
            && !allows(guard, &self.run_guard(guard, cx).await?, &self.equals)?
        {
            return Ok(Admission::Prevented("ifcmd"));
        }
        if let Some(guard) = &self.nif
            && !allows_not(guard, &self.run_guard(guard, cx).await?)?
        {
            return Ok(Admission::Prevented("nifcmd"));
        }
        Ok(Admission::Allowed)
    }

    async fn is_created(&self) -> Result<bool, String> {
        let Some(path) = &self.creates else { return Ok(false) };
        // A dangling symbolic link counts as existing.
        match tokio::fs::symlink_metadata(path).await {
            Ok(_) => Ok(true),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
            Err(error) => {
                Err(format!("cannot check the `creates` path {}: {error}", path.display()))
            }
        }
    }

    /// The modification times of the files in `mtimes`.
    async fn times(&self) -> Result<Times, String> {
        if self.mtimes.is_empty() {
            return Ok(Times::new());
        }
        let paths = self.mtimes.clone();
        blocking(move || stamp::look(&paths)).await
    }

    fn would_run(&self) -> Outcome {
        Outcome::WouldChange(format!("`{}` executed", self.command))
    }

    /// Runs the command and `donecmd`. If both succeed, this method saves the given modification
    /// times for comparison in the next run.
    async fn perform(&self, cx: &Context, times: Times) -> Result<Ended, String> {
        let entry = undo::record_start(cx).await?;
        cx.prepare_change().await?;
        let started = process::Running::start(&self.command).await;
        if started.is_err() {
            undo::retract_start(cx).await?;
        }
        let ended = process::finish(started?, &self.command, self.limits, &cx.cancel).await?;
        if ended.code != Some(0) {
            return Err(ended.describe(&self.command));
        }
        undo::record_success(entry, cx).await?;
        if let Some(after) = &self.after {
            let done =
                self.start(after, cx).await.map_err(|why| format!("error in `donecmd`: {why}"))?;
            if done.code != Some(0) {
                return Err(format!("error in `donecmd`: {}", done.describe(after)));
            }
        }
        if !times.is_empty() {
            let save = move |note: PathBuf| {
                quorate_base::disk::sync_after_command();
                stamp::save(&note, &times)
            };
            on_note(cx, &self.id, save).await?;
        }
        Ok(ended)
    }
}

impl Exec {
    fn send_fallback(&self, cx: &Context) {
        if self.ran.load(Ordering::Relaxed) {
            return;
        }
        let Fallback { output, stdout, stderr } = &self.settings.fallback;
        for (key, value) in [("output", output), ("stdout", stdout), ("stderr", stderr)] {
            value.iter().for_each(|value| cx.outbox.put(key, Value::Str(value.clone())));
        }
    }

    fn send(&self, ended: &Ended, cx: &Context) {
        self.ran.store(true, Ordering::Relaxed);
        let printed =
            [("output", &ended.output), ("stdout", &ended.stdout), ("stderr", &ended.stderr)];
        for (key, head) in printed {
            match head.text() {
                Some(text) => cx.outbox.put(key, Value::Str(text.to_owned())),
                // The output is too long or is not text. Do not send a part of it, because the
                // receiving resource would treat that part as the whole output.
                None => cx.outbox.withhold(key, head.why_no_text()),
            }
        }
    }
}

/// Runs the closure `work` on the pool of blocking threads. The closure gets the path of the
/// resource's state file. That file stores the modification times of the files in `mtimes`.
async fn on_note<T: Send + 'static>(
    cx: &Context,
    id: &ResourceId,
    work: impl FnOnce(PathBuf) -> Result<T, String> + Send + 'static,
) -> Result<T, String> {
    let note = state_file(&cx.state_dir, id);
    blocking(move || work(note)).await
}

#[async_trait]
impl Resource for Exec {
    fn watches(&self) -> Vec<Watch> {
        let path = |path: &PathBuf, children| Watch::Path { path: path.as_path().into(), children };
        let Settings { creates, mtimes, watch_files, watch, .. } = &*self.settings;
        let alone = creates.iter().chain(mtimes).map(|one| path(one, false));
        let files = watch_files.iter().map(|one| path(one, true));
        alone.chain(files).chain(watch.clone().map(Watch::Command)).collect()
    }

    fn relations(&self) -> Option<Relations> {
        let Line { user, group, .. } = &self.settings.command;
        let mut relations = Relations::of_accounts(user.as_deref(), group.as_deref());
        if let Some(path) = &self.settings.creates {
            relations.get_or_insert_default().creates = Some(path.clone());
        }
        relations
    }

    fn fresh(&self) -> Option<Arc<dyn Resource>> {
        let settings = Arc::clone(&self.settings);
        Some(Arc::new(Exec { settings, ran: AtomicBool::new(false) }))
    }

    fn refresh_writes_anywhere(&self) -> bool {
        true
    }

    fn acts_each_time(&self) -> bool {
        let Settings { refresh_only, guard, nif, creates, mtimes, .. } = &*self.settings;
        !refresh_only && guard.is_none() && nif.is_none() && creates.is_none() && mtimes.is_empty()
    }

    async fn run(&self, cx: &Context) -> Result<Outcome, String> {
        let settings = &self.settings;
        let times = match settings.times().await {
            // In a dry run, missing files are not an error: another resource may create them in a
            // real run.
            Err(_) if !cx.apply => return Ok(settings.would_run()),
            times => times?,
        };
        let admission = match settings.admission(cx, &times).await {
            Ok(admission) => admission,
            // A real run may first install the package that brings what the guard needs.
            Err(GuardError::NotStarted(why)) if !cx.apply => {
                self.send_fallback(cx);
                return Ok(Outcome::NotYet(why));
            }
            Err(GuardError::NotStarted(why) | GuardError::Failed(why)) => return Err(why),
        };
        // After a run, a condition usually says that the work is done, which needs no explanation.
        let is_owed = cx.refresh || !self.ran.load(Ordering::Relaxed);
        match admission {
            Admission::Prevented(key) if is_owed => {
                cx.in_graph.notes.set_skipped(&settings.id, Some(key));
            }
            Admission::Allowed => cx.in_graph.notes.set_skipped(&settings.id, None),
            Admission::Prevented(_) | Admission::NotDue => {}
        }
        if admission != Admission::Allowed {
            self.send_fallback(cx);
            return Ok(Outcome::Unchanged);
        }
        if !cx.apply {
            self.send_fallback(cx);
            return Ok(settings.would_run());
        }
        if !cx.may_interrupt(cx.in_graph.id()) {
            return Err(crate::kind::permits::NO_PERMIT.to_owned());
        }
        let ended = settings.perform(cx, times).await?;
        self.send(&ended, cx);
        Ok(Outcome::Changed(format!("`{}` executed", settings.command)))
    }
}

#[cfg(test)]
mod tests;
