//! The facts that systemd reports about a unit.

use std::collections::{BTreeSet, HashMap};
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use nix::sys::signal::Signal;
use zbus::Variant;

/// The properties in a reply or a signal. A missing property counts as empty or zero.
pub(super) struct Properties<'a>(pub(super) HashMap<&'a str, Variant<'a>>);

impl Properties<'_> {
    pub(super) fn text(&self, name: &str) -> &str {
        match self.0.get(name) {
            Some(Variant::Str(text)) => text.as_str(),
            _ => "",
        }
    }

    /// The names in all of these lists.
    fn names(&self, lists: &[&str]) -> BTreeSet<String> {
        let items = lists.iter().flat_map(|list| match self.0.get(list) {
            Some(Variant::Array(items)) => &items[..],
            _ => &[],
        });
        let name = |item: &Variant<'_>| match item {
            Variant::Str(name) => Some(name.as_str().to_owned()),
            _ => None,
        };
        items.filter_map(name).collect()
    }

    /// All texts in a property, however deep its lists and structures are.
    fn texts(&self, name: &str) -> Vec<&str> {
        let mut texts = Vec::new();
        let mut open = Vec::from_iter(self.0.get(name));
        while let Some(value) = open.pop() {
            match value {
                Variant::Str(text) => texts.push(text.as_str()),
                Variant::Array(items) => open.extend(items.iter().rev()),
                Variant::Structure(parts) => open.extend(parts.fields().iter().rev()),
                _ => {}
            }
        }
        texts
    }

    /// Whether the unit counts as active without a process. `None` if the properties do not say.
    pub(super) fn has_exited(&self) -> Option<bool> {
        self.0.contains_key("SubState").then(|| self.text("SubState") == "exited")
    }

    fn flag(&self, name: &str) -> bool {
        matches!(self.0.get(name), Some(Variant::Bool(true)))
    }

    pub(super) fn number(&self, name: &str) -> Option<u64> {
        match self.0.get(name)? {
            Variant::U64(number) => Some(*number),
            Variant::U32(number) => Some(u64::from(*number)),
            Variant::I32(number) => u64::try_from(*number).ok(),
            _ => None,
        }
    }

    fn time(&self, name: &str) -> Option<SystemTime> {
        time(self.number(name)?)
    }

    /// The ID of the last start.
    pub(super) fn invocation(&self) -> Option<u128> {
        let Variant::Array(bytes) = self.0.get("InvocationID")? else { return None };
        let id = bytes.iter().try_fold(0, |id: u128, byte| match byte {
            Variant::U8(byte) => Some((id << 8) | u128::from(*byte)),
            _ => None,
        });
        id.filter(|id| *id != 0)
    }

    pub(super) fn has_job(&self) -> bool {
        let Some(Variant::Structure(job)) = self.0.get("Job") else { return false };
        !matches!(job.fields().first(), Some(Variant::U32(0)))
    }

    /// Whether the unit runs. `None` while it stops, and if the properties do not say.
    pub(super) fn is_up(&self) -> Option<bool> {
        match self.text("ActiveState") {
            "" | "deactivating" => None,
            state => Some(matches!(state, "active" | "reloading" | "refreshing")),
        }
    }

    /// Whether a false condition has prevented the last start. `None` if no start is known.
    pub(super) fn was_skipped(&self) -> Option<bool> {
        self.time("ConditionTimestamp").map(|_| !self.flag("ConditionResult"))
    }
}

/// Converts a timestamp of systemd. Zero means "never".
pub(super) fn time(microseconds: u64) -> Option<SystemTime> {
    let time = SystemTime::UNIX_EPOCH.checked_add(Duration::from_micros(microseconds));
    time.filter(|_| microseconds != 0)
}

/// Whether systemd could read the unit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Load {
    #[default]
    Loaded,
    NotFound,
    Masked,
    Invalid,
}

/// What a unit is doing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Phase {
    #[default]
    Up,
    /// The unit is inactive or has failed.
    Down,
    /// The unit starts, stops or reloads, or a job for it waits.
    Changing,
    /// The service has ended, and systemd will start it again because of `Restart=`.
    AwaitsRestart,
}

/// The state of a unit of any type.
#[derive(Clone, Debug, Default)]
pub struct Status {
    /// The unit's real name, which differs from an alias.
    pub id: String,
    pub load: Load,
    pub phase: Phase,
    /// The file that systemd has read, or the empty text.
    pub file: String,
    pub can_reload: bool,
    pub needs_daemon_reload: bool,
    /// The beginning of the last start.
    pub started: Option<SystemTime>,
    /// The time within which systemd counts the starts against its limit.
    pub start_limit_interval: Duration,
    pub has_failed: bool,
    /// Whether the unit counts as active without a process.
    pub has_exited: bool,
    /// The script that the unit stands for.
    pub init_script: Option<PathBuf>,
    /// The units that stop with this one.
    pub parts: BTreeSet<String>,
    /// The units that start with this one.
    pub wants: BTreeSet<String>,
    /// The units without which this one does not start.
    pub requires: BTreeSet<String>,
    /// The sockets, timers and paths that start this unit.
    pub triggers: BTreeSet<String>,
}

impl Status {
    pub(super) fn of(properties: &Properties<'_>) -> Self {
        let load = match properties.text("LoadState") {
            "loaded" => Load::Loaded,
            "not-found" => Load::NotFound,
            "masked" => Load::Masked,
            _ => Load::Invalid,
        };
        let phase = match (properties.text("ActiveState"), properties.text("SubState")) {
            (_, "auto-restart") => Phase::AwaitsRestart,
            _ if properties.has_job() => Phase::Changing,
            ("active", _) => Phase::Up,
            ("inactive" | "failed", _) => Phase::Down,
            _ => Phase::Changing,
        };
        Status {
            id: properties.text("Id").to_owned(),
            load,
            phase,
            file: properties.text("FragmentPath").to_owned(),
            can_reload: properties.flag("CanReload"),
            needs_daemon_reload: properties.flag("NeedDaemonReload"),
            started: properties.time("InactiveExitTimestamp"),
            start_limit_interval: Duration::from_micros(
                properties.number("StartLimitIntervalUSec").unwrap_or(0),
            ),
            has_failed: properties.text("ActiveState") == "failed",
            has_exited: properties.has_exited() == Some(true),
            init_script: Some(properties.text("SourcePath"))
                .filter(|path| path.contains("/init.d/"))
                .map(PathBuf::from),
            parts: properties.names(&["ConsistsOf", "BoundBy"]),
            wants: properties.names(&["Wants", "Requires"]),
            requires: properties.names(&["Requires", "Requisite", "BindsTo"]),
            triggers: properties.names(&["TriggeredBy"]),
        }
    }
}

/// How a service has ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Exit {
    /// The main process exited with this code.
    Code(u64),
    /// A signal with this number killed the main process.
    Signal(u64),
    /// The service did not start in time.
    Timeout,
    /// Another command of the service has failed, or systemd has forgotten the exit.
    #[default]
    Unknown,
}

impl Exit {
    /// Completes a sentence that starts with the name of the unit.
    pub fn describe(self, lifetime: Option<Duration>) -> String {
        let seconds = lifetime.unwrap_or_default().as_secs_f64();
        match self {
            Exit::Code(code) => format!("exited with {code} after {seconds:.1} s"),
            Exit::Signal(number) => {
                let signal =
                    i32::try_from(number).ok().and_then(|number| Signal::try_from(number).ok());
                format!(
                    "was killed by {} after {seconds:.1} s",
                    signal.map_or("a signal", Signal::as_str)
                )
            }
            Exit::Timeout => "did not start in time".to_owned(),
            Exit::Unknown => "failed to start or ended at once".to_owned(),
        }
    }
}

/// The properties that only services have. Other units have the default.
#[derive(Clone, Debug, Default)]
pub struct Service {
    /// Whether the start job ends before the program has proved that it works.
    pub starts_blindly: bool,
    pub is_oneshot: bool,
    /// Whether the service is a `oneshot` without `RemainAfterExit`.
    pub never_stays_active: bool,
    /// How often systemd has restarted the service since the last ordinary start.
    pub restarts: u64,
    pub restart_delay: Duration,
    pub main_pid: u64,
    pub exit: Exit,
    /// How long the main process ran, if it has ended.
    pub lifetime: Option<Duration>,
    /// What the service has last said about itself.
    pub status_text: String,
}

impl Service {
    pub(super) fn of(properties: &Properties<'_>) -> Self {
        let number = |name| properties.number(name).unwrap_or_default();
        let status = number("ExecMainStatus");
        // `ExecMainCode` is the `si_code` of waitid(2).
        let exit = match (properties.text("Result"), number("ExecMainCode")) {
            ("timeout", _) => Exit::Timeout,
            (result, 1) if status != 0 || result == "success" => Exit::Code(status),
            (_, 2 | 3) => Exit::Signal(status),
            _ => Exit::Unknown,
        };
        let lifetime = number("ExecMainExitTimestampMonotonic")
            .checked_sub(number("ExecMainStartTimestampMonotonic"));
        let start_type = properties.text("Type");
        Service {
            starts_blindly: matches!(start_type, "simple" | "exec" | "idle"),
            is_oneshot: start_type == "oneshot",
            never_stays_active: start_type == "oneshot" && !properties.flag("RemainAfterExit"),
            restarts: number("NRestarts"),
            restart_delay: Duration::from_micros(number("RestartUSec")),
            main_pid: number("MainPID"),
            exit,
            lifetime: lifetime.map(Duration::from_micros),
            status_text: properties.text("StatusText").to_owned(),
        }
    }
}

/// The paths that the definition of a service names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UnitInputs {
    /// Its program and the files with its variables. A reload does not read these again.
    pub read_at_start: Vec<PathBuf>,
    /// The paths in its arguments and variables, and its `ConfigurationDirectory`.
    pub mentioned: Vec<PathBuf>,
}

impl UnitInputs {
    pub(super) fn of(properties: &Properties<'_>) -> Self {
        let command = properties.texts("ExecStart");
        let mut read_at_start = Vec::from_iter(command.first().map(PathBuf::from));
        read_at_start.extend(properties.texts("EnvironmentFiles").into_iter().map(PathBuf::from));

        let mut mentioned = Vec::new();
        for text in command.into_iter().chain(properties.texts("Environment")) {
            // An argument may be a path with spaces, `--config=PATH`, or the script of a shell.
            let words = text.split(|sign: char| sign.is_whitespace() || "=,:;'\"".contains(sign));
            let paths = words.chain([text]).filter(|word| word.starts_with('/'));
            mentioned.extend(paths.map(PathBuf::from));
        }
        for directory in properties.texts("ConfigurationDirectory") {
            mentioned.push(PathBuf::from("/etc").join(directory));
        }
        UnitInputs { read_at_start, mentioned }
    }
}

/// Whether a unit starts at boot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileState {
    Enabled,
    /// The unit is enabled only until the next boot.
    EnabledForNow,
    /// The unit only names others with `Also=`, and not all of them are enabled.
    PartlyEnabled,
    Disabled,
    /// The unit has no `[Install]` section that names a target.
    Static,
    /// The unit has no file of its own. For example, it stands for a line in `/etc/fstab`.
    Generated,
}

impl FileState {
    pub(super) fn of(word: &str) -> Self {
        match word {
            "enabled" => FileState::Enabled,
            "enabled-runtime" => FileState::EnabledForNow,
            "static" => FileState::Static,
            "generated" | "transient" => FileState::Generated,
            _ => FileState::Disabled,
        }
    }
}
