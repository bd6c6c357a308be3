//! `quorate.service` on this machine.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use super::{Error, run};

pub const UNIT: &str = "/usr/lib/systemd/system/quorate.service";
/// The settings that `init` and `join` write.
pub const SETTINGS: &str = "/etc/systemd/system/quorate.service.d/cluster.conf";
/// The settings that the user writes. They win over [`SETTINGS`].
pub const DEFAULTS: &str = "/etc/default/quorate";

/// Variables by name.
pub type Variables = BTreeMap<String, String>;

pub async fn systemctl(verb: &str) -> Result<String, Error> {
    run(&["systemctl", verb, "quorate.service"]).await
}

pub async fn property(name: &str) -> Result<String, Error> {
    run(&["systemctl", "show", "--value", "--property", name, "quorate.service"]).await
}

pub async fn reload() -> Result<(), Error> {
    run(&["systemctl", "daemon-reload"]).await.map(drop)
}

/// Starts or restarts the agent, also after too many failures. Fails with its last words.
pub async fn launch(verb: &str) -> Result<(), Error> {
    drop(systemctl("reset-failed").await);
    if systemctl(verb).await.is_err() || systemctl("is-active").await.is_err() {
        return Err(last_error().await);
    }
    Ok(())
}

/// The process of the agent, if the service has one.
pub(crate) async fn main_pid() -> Option<u32> {
    property("MainPID").await.ok()?.parse().ok().filter(|pid| *pid != 0)
}

/// The last words of an agent that has ended.
pub async fn last_error() -> Error {
    drop(run(&["journalctl", "--sync"]).await);
    let start = property("InvocationID").await.unwrap_or_default();
    let mut lines = String::new();
    // The journal may have read the last line of a short process without its unit.
    for selection in [&format!("_SYSTEMD_INVOCATION_ID={start}"), "--priority=info"] {
        let words = ["journalctl", "-q", "-tquorate", "--since=-1min", "-ocat", "-n1", selection];
        lines = run(&words).await.unwrap_or_default();
        if !lines.is_empty() {
            break;
        }
    }
    Error(match lines.trim_start_matches("error: ") {
        "" => "the agent does not start; see `journalctl --unit quorate`".to_owned(),
        line => quorate_base::ident::shown_up_to(line, super::QUOTE_MAX),
    })
}

/// Reads assignments such as `A=1 B="2 3"`, on any number of lines.
fn assignments(text: &str) -> Variables {
    let lines = text.lines().filter(|line| !line.trim_start().starts_with(';'));
    let words = lines.filter_map(shlex::split).flatten();
    let assignment = |word: String| {
        word.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned()))
    };
    words.filter_map(assignment).collect()
}

/// The variables in [`DEFAULTS`].
pub fn defaults() -> Variables {
    assignments(&fs::read_to_string(DEFAULTS).unwrap_or_default())
}

/// The variables that the agent gets at its next start.
pub async fn environment() -> Result<Variables, Error> {
    let mut variables = assignments(&run(&["systemctl", "show-environment"]).await?);
    variables.extend(assignments(&property("Environment").await?));
    variables.extend(defaults());
    variables.retain(|_, value| !value.is_empty());
    Ok(variables)
}

/// Deletes [`SETTINGS`], and their directory if that is then empty.
pub fn delete_settings() {
    drop(fs::remove_file(SETTINGS));
    drop(Path::new(SETTINGS).parent().map(fs::remove_dir));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn assignments_skip_comments_and_lose_their_quotes() {
        let found = assignments("#A=1\n; B=2\nC='3 4' \"D=5\"\r\n\nE=a=b\n");
        let found: Vec<_> = found.iter().map(|(name, value)| format!("{name}:{value}")).collect();
        assert_eq!(found, ["C:3 4", "D:5", "E:a=b"]);
    }
}
