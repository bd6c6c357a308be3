//! Returns to the last working flags and variables if the agent cannot start with new ones.
//!
//! An agent saves its own in `fallback.json` when its site changes them. A start with other ones is
//! then a trial, and counts as failed until it has passed. The start after a failure uses the saved
//! ones. The start after that tries again.
//!
//! A watchdog could restore the old files instead, but it would not survive a reboot, and the
//! deploy would write them again. A change by hand gets no fallback, so that a mistake still fails
//! `systemctl restart`.

use std::collections::BTreeMap;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, Ordering};

use serde::{Deserialize, Serialize};

use crate::systemd;
use crate::temporary_state::STATE_DIR_VARIABLE;
use quorate_base::ident::shown_up_to;
use quorate_base::state_file::{self, Survives};
use quorate_base::stderr::tell;

/// An agent that runs with the saved settings has the cause in this variable.
pub const VARIABLE: &str = "QUORATE_FALLBACK";
/// The file in the state directory of the service.
pub const FILE: &str = "fallback.json";
/// The status shows the failure of the new settings as that of a resource with this name.
pub(crate) const RESOURCE: &str = "agent[settings]";

const VERSION: u32 = 1;
/// How much of a cause is kept, in characters.
const CAUSE_MAX: usize = 400;

static IS_ON_TRIAL: AtomicBool = AtomicBool::new(false);

/// The path comes from systemd, because the new settings may name another state directory.
static PATH: LazyLock<Option<PathBuf>> = LazyLock::new(|| {
    let directory = std::env::var_os("STATE_DIRECTORY").filter(|_| systemd::is_service())?;
    Some(Path::new(&directory).join(FILE))
});

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Saved {
    v: u32,
    /// Without the program.
    arguments: Vec<String>,
    variables: BTreeMap<String, String>,
    /// Why the last start with other settings has failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    failure: Option<String>,
}

fn is_setting(variable: &str) -> bool {
    // A token is secret, and a host that has worked needs it no more.
    let others = [VARIABLE, STATE_DIR_VARIABLE, "QUORATE_TOKEN"];
    variable.starts_with("QUORATE_") && !others.contains(&variable)
}

impl Saved {
    fn of_this_process() -> Saved {
        let text = |word: std::ffi::OsString| word.to_string_lossy().into_owned();
        let variables = std::env::vars_os().map(|(name, value)| (text(name), text(value)));
        Saved {
            v: VERSION,
            arguments: std::env::args_os().skip(1).map(text).collect(),
            variables: variables.filter(|(name, _)| is_setting(name)).collect::<BTreeMap<_, _>>(),
            failure: None,
        }
    }

    fn parse(bytes: &[u8]) -> Option<Saved> {
        serde_json::from_slice(bytes).ok().filter(|saved: &Saved| saved.v == VERSION)
    }

    fn read() -> Option<Saved> {
        Saved::parse(&std::fs::read(PATH.as_ref()?).ok()?)
    }

    fn write(&self) -> Result<(), String> {
        let Some(path) = &*PATH else { return Ok(()) };
        let bytes = serde_json::json!(self).to_string();
        state_file::write(path, bytes.as_bytes(), Survives::PowerFailure).map_err(|error| {
            format!("cannot save the agent's settings in {}: {error}", path.display())
        })
    }
}

/// Whether the agent is a service that could return to its settings.
pub(super) fn is_possible() -> bool {
    PATH.is_some()
}

pub(super) fn is_on_trial() -> bool {
    IS_ON_TRIAL.load(Ordering::Relaxed)
}

/// The error for the status, if this agent runs with the saved settings.
pub(crate) fn error() -> Option<String> {
    let cause = std::env::var(VARIABLE).ok().filter(|_| is_possible())?;
    Some(format!(
        "the agent runs with its earlier settings, because it did not start with the new ones: \
         {cause}; correct them, and restart the service"
    ))
}

/// Saves the settings of this process, unless they have yet to pass their own trial.
pub(super) fn save() -> Result<(), String> {
    if is_on_trial() { Ok(()) } else { Saved::of_this_process().write() }
}

/// Call this before the settings are read. After a failed trial, it replaces this process.
pub fn begin() {
    let Some(mut saved) = Saved::read().filter(|_| error().is_none()) else { return };
    let failure = saved.failure.take();
    if saved == Saved::of_this_process() {
        if failure.is_some() {
            drop(saved.write());
        }
        return;
    }
    let Some(cause) = failure else {
        IS_ON_TRIAL.store(true, Ordering::Relaxed);
        return note_failure("it has ended during its start; see `journalctl -u quorate`");
    };

    drop(saved.write());
    let mut command = std::process::Command::new(std::env::current_exe().unwrap_or_default());
    for name in Saved::of_this_process().variables.keys() {
        command.env_remove(name);
    }
    let error = command.args(saved.arguments).envs(saved.variables).env(VARIABLE, cause).exec();
    tell(format_args!("error: cannot return to the last settings: {error}\n"));
}

fn set_failure(failure: Option<String>) {
    if let Some(saved) = Saved::read().filter(|_| is_on_trial()) {
        // Without the note, the next start is another trial.
        drop(Saved { failure, ..saved }.write());
    }
}

/// Says why a trial has failed. Does nothing without one.
pub fn note_failure(output: &str) {
    let line = output.lines().next().unwrap_or_default().trim_start_matches("error: ");
    set_failure(Some(shown_up_to(line, CAUSE_MAX)));
}

/// Notes that somebody has stopped the agent before the end of its trial.
pub(crate) fn note_stop() {
    set_failure(None);
}

/// Ends a trial, because the new settings work.
pub(super) fn pass() {
    if let Some(path) = PATH.as_ref().filter(|_| IS_ON_TRIAL.swap(false, Ordering::Relaxed)) {
        drop(std::fs::remove_file(path));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_settings_of_version_1_are_read() {
        let saved =
            Saved::parse(include_bytes!("../../../../tests/compat/fallback-1.json")).unwrap();
        assert_eq!(saved.arguments, ["run", "empty"]);
        assert_eq!(saved.variables["QUORATE_ZONE"], "a");
        assert_eq!(saved.failure.as_deref(), Some("the port is in use"));
    }
}
