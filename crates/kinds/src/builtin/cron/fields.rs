//! The fields of `cron`, and their checks.

use std::sync::Arc;

use super::unit_text::Timer;
use super::{Cron, crontab, schedule};
use crate::builtin::svc::Startup;
use crate::kind::fields::{Reader, flag};
use crate::kind::{FieldDef, FieldError, restart_lock};
use quorate_base::ident::ResourceId;
use quorate_base::spec::Fields;
use quorate_machine::systemd::{Scope, Tracker, UnitName};

pub(super) const CALENDAR: &str = "OnCalendar";

const TRIGGERS: [&str; 6] =
    [CALENDAR, "OnActiveSec", "OnBootSec", "OnStartupSec", "OnUnitActiveSec", "OnUnitInactiveSec"];

pub(super) const FIELDS: &[FieldDef] = &[
    FieldDef::text(
        "time",
        "when the job runs, such as `daily` or `Mon..Fri 02:30`; with another `trigger`, a time \
         span such as `15min`",
    )
    .also_called("schedule special_time at every"),
    FieldDef::text(
        "cmd",
        "the command, which `/bin/sh` runs in the user's home directory; `%` and `$` need no \
         escaping",
    )
    .also_called("command job run exec"),
    FieldDef::text(
        "user",
        "the user who runs `cmd`; if a package creates the user, order the job after that `pkg`; \
         default: root",
    )
    .also_called("become_user runas run_as owner"),
    FieldDef::text("unit", "a unit to start instead of `cmd`; default: `NAME.service`"),
    FieldDef::state("`exists` (the default) or `absent`"),
    FieldDef::text("lock", "of the hosts with the same lock, only one runs each start of the job"),
    FieldDef::flag("persistent", "catch up on a run that was missed while the host was off"),
    FieldDef::text("randomizeddelaysec", "delay each run by a random part of this time span"),
    FieldDef::text("accuracysec", "how late systemd may start the job; default: `1min`"),
    FieldDef::choice(
        "trigger",
        &TRIGGERS,
        "the systemd timer setting that `time` is written to; default: `OnCalendar`",
    ),
    FieldDef::text("description", "the text that `systemctl status` shows"),
    FieldDef::choice(
        "startup",
        &["enabled", "disabled"],
        "`enabled` (the default) or `disabled`: whether the timer starts at boot",
    ),
    FieldDef::flag("session", "manage a timer of the agent's own user, as `systemctl --user` does"),
    FieldDef::flag("wakesystem", "wake the host from suspend for the job"),
    FieldDef::flag(
        "remainafterelapse",
        "keep the timer active after its last run; default: `true`",
    ),
];

/// The name of the timer.
pub(super) fn timer_name(id: &ResourceId, fields: &Fields) -> Result<UnitName, FieldError> {
    let parsed = UnitName::parse(id.name(), "timer", Scope::of(flag(fields, "session")));
    let (message, help) = match parsed {
        Ok(name) if name.suffix() == "timer" => return Ok(name),
        Ok(name) => (format!("`{name}` is not the name of a timer"), "move this name to `unit`"),
        Err(mistake) => mistake,
    };
    Err(FieldError { field: None, message, help: Some(help.to_owned()) })
}

pub(super) fn read(id: &ResourceId, fields: &Fields) -> Result<Cron, Vec<FieldError>> {
    let name = timer_name(id, fields).map_err(|mistake| vec![mistake])?;
    let mut reader = Reader::new(fields);
    let exists = reader.choice("state", &[("exists", true), ("absent", false)], true);
    let trigger = reader.choice("trigger", &TRIGGERS.map(|word| (word, word)), CALENDAR);
    let timer = Timer {
        description: line(&mut reader, "description")
            .unwrap_or_else(|| id.name().replace('\\', "/")),
        unit: read_unit(&mut reader, &name),
        trigger,
        time: read_time(&mut reader, trigger, exists),
        accuracy: line(&mut reader, "accuracysec"),
        random_delay: line(&mut reader, "randomizeddelaysec"),
        persistent: reader.flag("persistent"),
        wake_system: reader.flag("wakesystem"),
        remain_after_elapse: reader.flag("remainafterelapse") || !reader.has("remainafterelapse"),
    };
    if timer.persistent && trigger != CALENDAR {
        let message = format!("`persistent` has no effect with the trigger `{trigger}`");
        reader.refuse("persistent", message, "remove it, or use the trigger `OnCalendar`");
    }
    reader.no_nul(&["cmd"]);
    let startup = reader.choice("startup", Startup::CHOICES, Some(Startup::Enabled));
    let cron = Cron {
        lock: read_lock(&mut reader, &timer, startup),
        startup,
        user: read_user(&mut reader),
        cmd: reader.owned("cmd"),
        tracker: Arc::new(Tracker::new(name)),
        exists,
        timer,
    };
    reader.done(cron)
}

/// A start must have the same time on all hosts, and only a running agent can ask who takes it.
fn read_lock(reader: &mut Reader<'_>, timer: &Timer, startup: Option<Startup>) -> Option<String> {
    restart_lock::check_name(reader);
    let lock = reader.owned("lock").filter(|name| !name.is_empty())?;
    for (field, is_set) in [
        ("trigger", timer.trigger != CALENDAR),
        ("persistent", timer.persistent),
        ("randomizeddelaysec", timer.random_delay.is_some()),
        ("wakesystem", timer.wake_system),
        ("startup", startup == Some(Startup::Disabled)),
    ] {
        if is_set {
            let message = format!("a job with `lock` cannot have this `{field}`");
            reader.refuse(field, message, "remove it; such a job starts at its calendar `time`");
        }
    }
    Some(lock)
}

/// Reads a value that goes into one line of a unit file. A final backslash would join two lines.
fn line(reader: &mut Reader<'_>, field: &'static str) -> Option<String> {
    let text = reader.text(field).map(str::trim).filter(|text| !text.is_empty())?;
    if text.contains(char::is_control) || text.ends_with('\\') {
        let message =
            format!("`{field}` has a line break, a control character or a final backslash");
        reader.refuse(field, message, "write one line of plain text");
    }
    Some(text.to_owned())
}

fn read_time(reader: &mut Reader<'_>, trigger: &str, is_needed: bool) -> String {
    if let Some(time) = reader.text("time").map(str::trim).filter(|time| crontab::is_crontab(time))
        && (trigger == CALENDAR || time.contains(['*', '@']))
    {
        let help = match crontab::calendar_event(time) {
            Some(event) => format!("write `time: \"{event}\"`"),
            None if time == "@reboot" => "write `trigger: OnBootSec` and `time: 1s`".to_owned(),
            None => "write a time such as `Mon..Fri 02:30`; see `man systemd.time`".to_owned(),
        };
        reader.refuse(
            "time",
            "`time` is a crontab expression, which systemd cannot read".to_owned(),
            &help,
        );
        return String::new();
    }
    let time = line(reader, "time");
    if time.is_none() && is_needed {
        let message = "a `cron` resource needs `time`".to_owned();
        reader.refuse("time", message, "add the time, for instance `time: daily`");
    }
    if let Some(time) = time.as_deref().filter(|_| is_needed) {
        check_time(reader, trigger, time);
    }
    time.unwrap_or_default()
}

fn check_time(reader: &mut Reader<'_>, trigger: &str, time: &str) {
    let help = if trigger == CALENDAR {
        schedule::calendar_advice(time)
    } else {
        let help = format!("with the trigger `{trigger}`, write a time span such as `15min`");
        (!schedule::is_span(time)).then_some(help)
    };
    if let Some(help) = help {
        reader.refuse("time", format!("`time` is `{time}`, which systemd cannot read"), &help);
    }
}

fn read_unit(reader: &mut Reader<'_>, timer: &UnitName) -> UnitName {
    let Some(unit) = reader.text("unit") else { return timer.service() };
    let (message, help) = match UnitName::parse(unit, "service", timer.scope()) {
        _ if reader.text("cmd").is_some() => {
            ("`unit` and `cmd` both say what to run".to_owned(), "remove one of them")
        }
        Ok(unit) if unit.suffix() == "timer" => {
            ("`unit` names a timer".to_owned(), "name the service that does the work")
        }
        Ok(unit) => return unit,
        Err(mistake) => mistake,
    };
    reader.refuse("unit", message, help);
    timer.service()
}

fn read_user(reader: &mut Reader<'_>) -> Option<String> {
    reader.need(&["user"], "cmd");
    let user = reader.owned("user")?;
    let is_allowed = |sign: char| sign.is_ascii_alphanumeric() || "_-.@$".contains(sign);
    if user.starts_with('-') || !user.chars().all(is_allowed) {
        let message = format!("`{}` is not the name of a user", user.escape_debug());
        reader.refuse("user", message, "write a name such as `backup`");
    } else if reader.flag("session") {
        let message = "a job with `session` always runs as the agent's user".to_owned();
        reader.refuse("user", message, "remove `user` or `session`");
    }
    Some(user)
}
