//! Talks to systemd over D-Bus, for the kinds `svc` and `cron`.
//!
//! All resources share one connection. A [`Tracker`] follows one unit across connections, and a
//! [`Unit`] reads and changes it.

pub mod ending;
mod install;
pub mod journal;
pub mod manager;
mod name;
mod private_socket;
mod signals;
mod status;
mod tracker;
mod unit;
pub mod vitals;

use std::path::{Path, PathBuf};

pub use self::ending::{
    Ending, SHUTS_DOWN, cancel_deadlocked_systemctls, ending, is_shutting_down,
};
pub use self::install::unit_with_alias;
pub use self::manager::definitions_version;
pub use self::name::UnitName;
pub use self::status::{Exit, FileState, Load, Phase, Service, Status, UnitInputs};
pub use self::tracker::{PROBATION, Tracker};
pub use self::unit::{Job, JobResult, Unit};

/// The instance of systemd that has a unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// The process with the ID 1.
    System,
    /// The instance of the agent's own user.
    Session,
}

impl Scope {
    /// The scope that the field `session` selects.
    pub fn of(session: bool) -> Self {
        if session { Scope::Session } else { Scope::System }
    }

    /// The directory for the administrator's unit files.
    pub fn directory(self) -> PathBuf {
        if self == Scope::System {
            return PathBuf::from("/etc/systemd/system");
        }
        let home = || std::env::home_dir().unwrap_or_else(|| "/".into()).join(".config");
        absolute_variable("XDG_CONFIG_HOME").unwrap_or_else(home).join("systemd/user")
    }

    /// All directories in which systemd looks for units, apart from those that it fills itself.
    pub(crate) fn search_path(self) -> Vec<PathBuf> {
        let leaf = if self == Scope::System { "systemd/system" } else { "systemd/user" };
        let mut roots =
            Vec::from(["/etc", "/run", "/usr/local/lib", "/usr/lib", "/lib"].map(PathBuf::from));
        let mut directories = Vec::new();
        if self == Scope::System {
            for root in ["/etc", "/run"] {
                directories.extend(
                    ["control", "attached"]
                        .map(|end| PathBuf::from(format!("{root}/{leaf}.{end}"))),
                );
            }
        } else {
            let home = || Some(std::env::home_dir()?.join(".local/share"));
            roots.extend(absolute_variable("XDG_DATA_HOME").or_else(home));
            roots.extend(absolute_variable("XDG_RUNTIME_DIR"));
            roots.extend(["/etc/xdg", "/usr/local/share", "/usr/share"].map(PathBuf::from));
            directories.push(self.directory());
        }

        directories.extend(roots.iter().map(|root| root.join(leaf)));
        directories
    }

    /// The directory in which systemd notes the last runs of timers.
    pub fn timer_stamps(self) -> PathBuf {
        if self == Scope::System {
            return PathBuf::from("/var/lib/systemd/timers");
        }
        let home = || std::env::home_dir().unwrap_or_else(|| "/".into()).join(".local/share");
        absolute_variable("XDG_DATA_HOME").unwrap_or_else(home).join("systemd/timers")
    }

    /// The option that selects this scope in `systemctl` and `journalctl`, after a space.
    fn option(self) -> &'static str {
        match self {
            Scope::System => "",
            Scope::Session => " --user",
        }
    }
}

/// Whether this host runs systemd.
pub fn is_booted() -> bool {
    Path::new("/run/systemd/system").is_dir()
}

fn absolute_variable(name: &str) -> Option<PathBuf> {
    std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute())
}

/// Why work with systemd has failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The connection ended, as it does on `systemctl daemon-reexec`. A new one may work.
    #[error("systemd closed the connection; check it with `systemctl status`")]
    Disconnected,
    /// A sentence for the user.
    #[error("{0}")]
    Failed(String),
}

impl From<String> for Error {
    fn from(sentence: String) -> Self {
        Error::Failed(sentence)
    }
}

impl From<zbus::Error> for Error {
    fn from(error: zbus::Error) -> Self {
        let text = match &error {
            zbus::Error::MethodError(_, Some(detail), _) => {
                format!("systemd rejected the request ({})", detail.trim_end_matches('.'))
            }
            other => format!("the request to systemd failed ({other})"),
        };
        Error::Failed(format!("{text}; see `journalctl -b -t systemd`"))
    }
}
