//! Writes the text of a timer and of its service.

use quorate_machine::systemd::{Scope, UnitName};

/// The first line of each file. The agent replaces and removes only files that start with it.
pub(super) const MARK: &str = "# Written by quorate for a cron resource. Edits are overwritten.\n";

/// The settings of a timer.
#[derive(Clone, Debug)]
pub(super) struct Timer {
    pub(super) description: String,
    /// The unit that the timer starts.
    pub(super) unit: UnitName,
    pub(super) trigger: &'static str,
    pub(super) time: String,
    pub(super) accuracy: Option<String>,
    pub(super) random_delay: Option<String>,
    pub(super) persistent: bool,
    pub(super) wake_system: bool,
    pub(super) remain_after_elapse: bool,
}

impl Timer {
    pub(super) fn text(&self) -> String {
        // These triggers count from the last run, so they need another one for the first run.
        let first_run = self.trigger.starts_with("OnUnit").then(|| self.time.clone());
        let timer = settings([
            ("Unit", Some(self.unit.to_string())),
            (self.trigger, Some(self.time.clone())),
            ("OnActiveSec", first_run),
            ("AccuracySec", self.accuracy.clone()),
            ("RandomizedDelaySec", self.random_delay.clone()),
            ("Persistent", self.persistent.then(|| "true".to_owned())),
            ("WakeSystem", self.wake_system.then(|| "true".to_owned())),
            ("RemainAfterElapse", (!self.remain_after_elapse).then(|| "false".to_owned())),
        ]);
        format!("{}[Timer]\n{timer}\n[Install]\nWantedBy=timers.target\n", self.head())
    }

    /// The service that runs `cmd` in a shell, in the home directory of the user.
    pub(super) fn service_text(&self, cmd: &str, user: Option<&str>) -> String {
        // systemd sets `HOME`, `LOGNAME` and `SHELL` only for a service that names its user.
        let user = user.or((self.unit.scope() == Scope::System).then_some("root"));
        let service = settings([
            ("Type", Some("oneshot".to_owned())),
            ("User", user.map(str::to_owned)),
            // As with cron, a command in the background outlives the job.
            ("KillMode", Some("process".to_owned())),
            ("WorkingDirectory", Some("-~".to_owned())),
            ("ExecStart", Some(format!("/bin/sh -c {}", quoted(cmd)))),
        ]);
        // A job may start more often than systemd's limit of five times in ten seconds.
        let head = self.head().trim_end().to_owned() + "\nStartLimitIntervalSec=0\n";
        format!("{head}\n[Service]\n{service}")
    }

    fn head(&self) -> String {
        format!("{MARK}[Unit]\nDescription={}\n\n", self.description.replace('%', "%%"))
    }
}

fn settings<const N: usize>(pairs: [(&str, Option<String>); N]) -> String {
    pairs.into_iter().filter_map(|(key, value)| Some(format!("{key}={}\n", value?))).collect()
}

/// Quotes one argument, so that systemd passes it on unchanged.
fn quoted(argument: &str) -> String {
    let escape = |sign: char| match sign {
        '%' | '$' | '\\' => format!("{sign}{sign}"),
        '"' => "\\\"".to_owned(),
        '\n' => "\\n".to_owned(),
        _ if sign.is_ascii_control() => format!("\\x{:02x}", u32::from(sign)),
        _ => sign.to_string(),
    };
    format!("\"{}\"", argument.chars().map(escape).collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_stays_one_argument_on_one_line() {
        for (cmd, line) in [
            ("date +%F", r#""date +%%F""#),
            (r#"echo "$HOME" 'a;b' \"#, r#""echo \"$$HOME\" 'a;b' \\""#),
            ("a\r\nUser=root\tü", r#""a\x0d\nUser=root\x09ü""#),
        ] {
            assert_eq!(quoted(cmd), line);
        }
    }
}
