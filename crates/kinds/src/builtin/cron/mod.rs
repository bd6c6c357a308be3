//! The kind `cron`: runs a command or a unit at certain times, with a systemd timer.
//!
//! The resource writes the unit files. The code of `svc` then starts and enables the timer. A job
//! with `lock` has no timer; see [`shared_job`].

mod crontab;
mod fields;
mod schedule;
pub mod shared_job;
mod undo;
mod unit_text;

use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{Read, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use nix::unistd::User;

use self::fields::{CALENDAR, FIELDS, timer_name};
use self::unit_text::{MARK, Timer};
use super::svc::monitors::UnitMonitor;
use super::svc::{Control, Startup, State, Wanted};
use crate::kind::fields::text;
use crate::kind::health::Monitor;
use crate::kind::{
    Aspect, Conduct, Context, Damage, FieldError, Kind, Name, Outcome, Pace, Power, Relations,
    Resource, Watch,
};
use quorate_base::ident::ResourceId;
use quorate_base::spec::{Fields, Value};
use quorate_machine::atomic_write::{open, replace};
use quorate_machine::blocking::blocking;
use quorate_machine::os_error::reason;
use quorate_machine::process::{run_tool, tool};
use quorate_machine::systemd::{
    Error, Load, SHUTS_DOWN, Scope, Status, Tracker, Unit, UnitName, is_shutting_down,
};

const OFF: Wanted =
    Wanted { state: Some(State::Stopped), startup: Some(Startup::Disabled), refresh: None };

const FOREIGN_FIELDS: &[(&str, &str)] = &[
    ("env environment", "set the variables in `cmd`, as in `cmd: LANG=C backup`"),
    (
        "minute hour day monthday weekday month",
        "put the whole schedule in `time`, as in `time: \"Mon..Fri 02:30\"` or `time: daily`",
    ),
];

const CONDUCT: Conduct = Conduct {
    power: Power::Powerful,
    retries: |_| Some(Pace::Quick),
    damage: Damage::NONE,
    runs_in_container: true,
};

/// The kind `cron`.
pub(super) static KIND: Kind = Kind {
    inverse,
    subject: managed_object,
    managed_object,
    aspects,
    flapping_cause: |_| Some("another program stops the timer or changes its files"),
    undo: Some(&undo::Jobs),
    other_names: "crontab cronjob",
    foreign_fields: FOREIGN_FIELDS,
    ..Kind::new("cron", CONDUCT, FIELDS, build)
};

fn inverse(fields: &Fields) -> Option<Fields> {
    let mut inverse = fields.clone();
    inverse.insert("state", Value::Str("absent".to_owned()));
    Some(inverse)
}

fn managed_object(id: &ResourceId, fields: &Fields) -> Option<String> {
    Some(timer_name(id, fields).ok()?.as_managed_object())
}

fn aspects(id: &ResourceId, given: &Fields) -> Vec<Aspect> {
    let Ok(cron) = fields::read(id, given) else { return Vec::new() };
    let state = if cron.has_timer() { "running" } else { "stopped" };
    let startup =
        text(given, "startup").unwrap_or(if cron.has_timer() { "enabled" } else { "disabled" });
    vec![
        Aspect::Whole(cron.files().into_iter().filter_map(|file| file.text).collect()),
        Aspect::Attribute("state", state.to_owned()),
        Aspect::Attribute("startup", startup.to_owned()),
    ]
}

fn build(id: &ResourceId, given: &Fields) -> Result<Arc<dyn Resource>, Vec<FieldError>> {
    Ok(Arc::new(fields::read(id, given)?))
}

#[derive(Debug)]
struct Cron {
    /// Follows the timer.
    tracker: Arc<Tracker>,
    exists: bool,
    lock: Option<String>,
    startup: Option<Startup>,
    timer: Timer,
    cmd: Option<String>,
    user: Option<String>,
}

/// A unit file that the resource may own.
struct UnitFile {
    name: UnitName,
    /// The wanted content, or `None` if the resource wants no such file.
    text: Option<String>,
}

impl UnitFile {
    /// Whether the file has to be written or removed. Fails if it would replace or hide a unit that
    /// the agent has not written.
    async fn differs(&self) -> Result<bool, String> {
        let name = &self.name;
        let path = name.file();
        let own = own_text(&path);
        if own.is_some() || self.text.is_none() {
            return Ok(own != self.text);
        }
        let status = status_of(name).await?;
        if status.load == Load::Masked {
            return Err(format!(
                "{name} is masked; run {} if it should run",
                name.systemctl("unmask")
            ));
        }
        // systemd may still know a file that somebody has deleted.
        let paths = [path.as_path(), Path::new(&status.file)];
        match paths.into_iter().find(|path| path.symlink_metadata().is_ok()) {
            Some(other) => Err(format!(
                "{name} already exists in {}; give the resource another name",
                other.display()
            )),
            None => Ok(true),
        }
    }

    async fn apply(&self, control: &mut Control<'_>) -> Result<(), String> {
        let verb = if self.text.is_some() { "written" } else { "removed" };
        if !control.begin(&format!("{} {verb}", self.name.suffix()))? {
            return Ok(());
        }
        let path = self.name.file();
        let Some(text) = self.text.clone() else {
            let removed = tokio::fs::remove_file(&path).await;
            return removed
                .map_err(|error| format!("cannot remove {}: {}", path.display(), reason(&error)));
        };
        let directory = self.name.scope().directory();
        blocking(move || {
            // A user's directory may be missing. If it cannot be made, the write says so.
            drop(std::fs::create_dir_all(directory));
            replace(&path, 0o644, |file| file.write_all(text.as_bytes()))
        })
        .await
    }
}

/// The content of a file that the agent has written.
fn own_text(path: &Path) -> Option<String> {
    let mut bytes = Vec::new();
    open(path).ok()??.read_to_end(&mut bytes).ok()?;
    bytes.starts_with(MARK.as_bytes()).then(|| String::from_utf8_lossy_owned(bytes))
}

async fn status_of(name: &UnitName) -> Result<Status, String> {
    let status = || async { Unit::load(name).await?.status().await };
    match status().await {
        Err(Error::Disconnected) => status().await,
        result => result,
    }
    .map_err(|error| error.to_string())
}

impl Cron {
    fn has_timer(&self) -> bool {
        self.exists && self.lock.is_none()
    }

    /// The service and the timer.
    fn files(&self) -> [UnitFile; 2] {
        let name = &self.tracker.name;
        let cmd = self.cmd.as_deref().filter(|_| self.exists);
        let service = cmd.map(|cmd| self.timer.service_text(cmd, self.user.as_deref()));
        [
            UnitFile { name: name.service(), text: service },
            UnitFile { name: name.clone(), text: self.has_timer().then(|| self.timer.text()) },
        ]
    }

    fn paths(&self) -> [PathBuf; 2] {
        [self.tracker.name.service().file(), self.tracker.name.file()]
    }

    /// The link that starts the timer at boot.
    fn link(&self) -> PathBuf {
        let name = &self.tracker.name;
        name.scope().directory().join(format!("timers.target.wants/{name}"))
    }

    /// Lets systemd's own parser check the times. systemd would ignore a wrong line in the file.
    async fn check_times(&self, cx: &Context) -> Result<(), String> {
        let timer = &self.timer;
        let span = ("timespan", "a time span such as `15min`");
        let event = ("calendar", "a time such as `daily` or `Mon..Fri 02:30`");
        for (field, value, (verb, example)) in [
            ("time", Some(&timer.time), if timer.trigger == CALENDAR { event } else { span }),
            ("accuracysec", timer.accuracy.as_ref(), span),
            ("randomizeddelaysec", timer.random_delay.as_ref(), span),
        ] {
            let Some(value) = value else { continue };
            if run_tool(&tool("systemd-analyze", [verb, "--", value]), &cx.cancel).await?.code
                != Some(0)
            {
                return Err(format!(
                    "systemd cannot read `{field}: {value}`; write {example}, \
                     and see `man systemd.time`"
                ));
            }
        }
        Ok(())
    }

    /// systemd would run the job at once if the new schedule has a time since its last run.
    async fn forget_last_run(&self, cx: &Context) -> Result<(), String> {
        let name = &self.tracker.name;
        if status_of(name).await?.load == Load::Loaded {
            // systemd forgets a unit only if it is stopped and nothing refers to it.
            Control::new(cx, &self.tracker, Vec::new()).converge(OFF).await?;
        }
        // Only a timer with `persistent` has this file.
        drop(std::fs::remove_file(name.scope().timer_stamps().join(format!("stamp-{name}"))));
        Ok(())
    }

    /// Whether the time after the boot is still to come. Otherwise a start runs the job at once.
    async fn is_ahead_in_this_boot(&self, cx: &Context) -> Result<bool, String> {
        let line = tool("systemd-analyze", ["timespan", "--", &self.timer.time]);
        let answer = run_tool(&line, &cx.cancel).await?.tail;
        let micros = answer.lines().find_map(|it| it.split_once("s: ")?.1.parse::<f64>().ok());
        let uptime = std::fs::read_to_string("/proc/uptime").unwrap_or_default();
        let seconds = uptime.split(' ').next().and_then(|it| it.parse::<f64>().ok());
        Ok(micros.zip(seconds).is_some_and(|(micros, seconds)| micros / 1e6 > seconds))
    }

    /// Names the user or unit that the job needs, if it is missing.
    async fn missing(&self) -> Result<Option<String>, String> {
        if let Some(user) = self.user.clone().filter(|user| user.parse::<u32>().is_err()) {
            let problem =
                format!("the user {user} does not exist; add a `user`, or an edge from its `pkg`");
            return blocking(move || {
                Ok(matches!(User::from_name(&user), Ok(None)).then_some(problem))
            })
            .await;
        }
        let unit = &self.timer.unit;
        let is_missing = self.cmd.is_none()
            && (own_text(&unit.file()).is_some() && *unit == self.tracker.name.service()
                || !unit.file().exists() && status_of(unit).await?.load == Load::NotFound);
        Ok(is_missing
            .then(|| format!("there is no {unit} to start; set `cmd`, or name another `unit`")))
    }
}

#[async_trait]
impl Resource for Cron {
    fn watches(&self) -> Vec<Watch> {
        let paths = self.paths().into_iter().chain([self.link()]);
        let paths = paths.map(|path| Watch::Path { path: path.into(), children: false });
        paths.chain([Watch::Source(self.tracker.clone())]).collect()
    }

    fn further_paths(&self) -> Vec<PathBuf> {
        let written = self.files().into_iter().filter(|file| file.text.is_some());
        let mut paths = Vec::from_iter(written.map(|file| file.name.file()));
        if self.has_timer() {
            paths.push(self.link());
        }
        paths
    }

    fn relations(&self) -> Option<Relations> {
        let unit = &self.timer.unit;
        let mut needs = Vec::from_iter(self.user.clone().map(Name::User));
        if self.cmd.is_none() && unit.scope() == Scope::System {
            needs.extend([Name::Unit(unit.to_string()), Name::Package(unit.program().to_owned())]);
        }
        let after = [unit.possible_files(), self.tracker.name.possible_files()].concat();
        Some(Relations { needs, after, absent: !self.exists, ..Relations::default() })
    }

    fn monitor(&self) -> Option<Box<dyn Monitor>> {
        if self.exists { Some(Box::new(UnitMonitor::Job(self.timer.unit.clone()))) } else { None }
    }

    fn observe(&self) -> Option<u64> {
        let stamp = |path: PathBuf| {
            path.symlink_metadata().ok().map(|it| (it.ino(), it.ctime(), it.ctime_nsec()))
        };
        let mut hasher = DefaultHasher::new();
        (self.tracker.digest()?, self.paths().map(stamp)).hash(&mut hasher);
        Some(hasher.finish())
    }

    async fn run(&self, cx: &Context) -> Result<Outcome, String> {
        let name = &self.tracker.name;
        // Without systemd, nothing may be written.
        status_of(name).await?;
        self.record(cx).await?;
        let mut changes = Vec::new();
        for file in self.files() {
            if file.differs().await? {
                changes.push(file);
            }
        }
        if !changes.is_empty() && is_shutting_down().await {
            return Ok(Outcome::NotYet(SHUTS_DOWN.to_owned()));
        }
        let unit_files = [name.files(), self.timer.unit.files()].concat();
        let mut control = Control::new(cx, &self.tracker, unit_files);
        let mut wanted = Wanted::default();
        let has_new_timer = changes.iter().any(|file| file.name == *name);
        // Without a timer, a new `time` changes no file.
        if self.exists && (!changes.is_empty() || self.lock.is_some()) {
            self.check_times(cx).await?;
            if let Some(problem) = self.missing().await? {
                return if cx.apply { Err(problem) } else { Ok(Outcome::NotYet(problem)) };
            }
        }
        if self.has_timer() {
            let should_run = if matches!(self.timer.trigger, "OnBootSec" | "OnStartupSec") {
                has_new_timer && self.is_ahead_in_this_boot(cx).await?
            } else {
                // A timer that ends after its last run must not start again.
                self.timer.remain_after_elapse || has_new_timer
            };
            wanted.state = should_run.then_some(State::Running);
            wanted.startup = self.startup;
            if has_new_timer && cx.apply {
                self.forget_last_run(cx).await?;
            }
        } else if has_new_timer {
            control.converge(OFF).await?;
        }
        for file in &changes {
            file.apply(&mut control).await?;
        }
        // In a dry run, systemd does not know the new files.
        if cx.apply || changes.is_empty() {
            control.converge(wanted).await?;
        }
        Ok(control.outcome())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kind::test_run::build;

    #[test]
    fn every_mistake_is_reported() {
        let daily = ("time", "daily");
        for (name, given, wrong) in [
            ("../a", &[daily][..], &["-"][..]),
            ("a.service", &[daily], &["-"]),
            ("a", &[], &["time"]),
            ("a", &[("state", "absent")], &[]),
            ("a", &[("time", "daily\r\n")], &[]),
            ("a", &[("time", "daily\nUnit=b")], &["time"]),
            ("a", &[daily, ("description", "a\\"), ("trigger", "x")], &["trigger", "description"]),
            ("a", &[daily, ("cmd", "true"), ("unit", "b")], &["unit"]),
            ("a", &[daily, ("unit", "b.timer"), ("user", "b")], &["unit", "user"]),
            ("a", &[daily, ("lock", "a")], &[]),
            ("a", &[daily, ("lock", "a b")], &["lock"]),
            ("a", &[daily, ("lock", "a"), ("startup", "disabled")], &["startup"]),
            ("a", &[("time", "1h"), ("lock", "a"), ("trigger", "OnBootSec")], &["trigger"]),
            ("a", &[daily, ("cmd", "\0"), ("user", "b\n")], &["cmd", "user"]),
        ] {
            let errors = build("cron", name, given).err().unwrap_or_default();
            let fields = Vec::from_iter(errors.iter().map(|error| error.field.unwrap_or("-")));
            assert_eq!(fields, wrong, "{name} {given:?}");
        }
    }

    #[test]
    fn crontab_expression_is_rejected_with_its_translation() {
        let errors = build("cron", "a", &[("time", "30 2 * * 1-5")]).unwrap_err();
        assert_eq!(errors[0].help.as_deref(), Some("write `time: \"Mon..Fri *-*-* 02:30\"`"));
    }

    #[test]
    fn timer_that_counts_from_the_last_run_gets_a_first_run() {
        let given = [("trigger", "OnUnitActiveSec"), ("time", "1h"), ("description", "100%")];
        let given = given.map(|(key, text)| (key.to_owned(), Value::Str(text.to_owned())));
        let cron =
            fields::read(&ResourceId::new("cron", "a"), &given.into_iter().collect()).unwrap();
        let text = "[Unit]\nDescription=100%%\n\n[Timer]\nUnit=a.service\nOnUnitActiveSec=1h\n\
                    OnActiveSec=1h\n\n[Install]\nWantedBy=timers.target\n";
        assert_eq!(cron.files().map(|file| file.text), [None, Some(MARK.to_owned() + text)]);
    }
}
