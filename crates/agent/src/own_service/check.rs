//! Lets systemd try the settings of the agent's unit, while the agent runs on.
//!
//! A copy of the unit starts the same command with one more variable. The agent in it only checks
//! its settings, and exits. So systemd itself reads the files, and finds the user and the program.

use std::path::Path;

use tokio::process::Command;

use quorate_base::ident::shown_up_to;
use quorate_base::state_file::{self, Survives};

/// With this variable, `quorate run` only checks. It has the user ID of the agent that asks.
pub const VARIABLE: &str = "QUORATE_CHECK_SETTINGS";

const UNIT: &str = "quorate-check.service";
const UNIT_FILE: &str = "/run/systemd/system/quorate-check.service";
const OUTPUT: &str = "/run/quorate-check.log";
/// How much of the output an error quotes, in characters.
const QUOTE_MAX: usize = 400;

/// Whether this process only checks its settings.
pub(crate) fn is_asked() -> bool {
    std::env::var_os(VARIABLE).is_some()
}

/// Fails if this process runs as another user than the agent that asks.
pub(crate) fn has_same_user() -> Result<(), String> {
    let own = nix::unistd::geteuid().to_string();
    match std::env::var(VARIABLE) {
        Ok(asker) if asker != own => {
            Err(format!("it would run as user {own}, and could not change its settings again"))
        }
        _ => Ok(()),
    }
}

async fn systemctl(arguments: &[&str]) -> Result<String, String> {
    let output = Command::new("systemctl").args(arguments).kill_on_drop(true).output().await;
    let output = output.map_err(|error| format!("cannot run `systemctl`: {error}"))?;
    if !output.status.success() {
        return Err(first_line(&String::from_utf8_lossy(&output.stderr)));
    }
    Ok(String::from_utf8_lossy_owned(output.stdout))
}

/// The error in an output, or else its first line.
fn first_line(output: &str) -> String {
    let error = output.lines().find_map(|line| line.strip_prefix("error: "));
    shown_up_to(error.or(output.lines().next()).unwrap_or_default(), QUOTE_MAX)
}

/// The lines that follow the text of the unit. They keep the copy from the files of the agent.
fn overrides() -> String {
    let uid = nix::unistd::geteuid();
    let mut text = format!(
        "\n[Service]\nType=oneshot\nRestart=no\nRemainAfterExit=no\nTimeoutStartSec=60\n\
         Environment={VARIABLE}={uid}\nStandardOutput=file:{OUTPUT}\nStandardError=inherit\n"
    );
    let unset = [
        "StateDirectory",
        "RuntimeDirectory",
        "PIDFile",
        "ExecStartPost",
        "ExecStop",
        "ExecStopPost",
    ];
    text.extend(unset.map(|key| format!("{key}=\n")));
    // An older program does not know the variable. It then finds this directory in use, and exits.
    if let Ok(directory) = std::env::var("STATE_DIRECTORY") {
        text += &format!("Environment=\"STATE_DIRECTORY={directory}\"\n");
    }
    text
}

/// Fails with the reason why the agent would not start as this unit.
pub(super) async fn of_unit(unit: &str) -> Result<(), String> {
    let text = systemctl(&["cat", unit]).await? + &overrides();
    for (path, content) in [(UNIT_FILE, text.as_bytes()), (OUTPUT, &[])] {
        let written = state_file::write(Path::new(path), content, Survives::Restart);
        written.map_err(|error| format!("cannot write {path}: {error}"))?;
    }
    let result = start().await;

    for path in [UNIT_FILE, OUTPUT] {
        drop(std::fs::remove_file(path));
    }
    drop(systemctl(&["reset-failed", UNIT]).await);
    result
}

async fn start() -> Result<(), String> {
    systemctl(&["daemon-reload"]).await?;
    let Err(refusal) = systemctl(&["start", UNIT]).await else { return Ok(()) };
    let output = std::fs::read(OUTPUT).unwrap_or_default();
    let why = first_line(&String::from_utf8_lossy(&output));
    if why.is_empty() {
        return Err(format!("{} See `journalctl -u {UNIT}`", refusal.trim_end()));
    }
    Err(why)
}
