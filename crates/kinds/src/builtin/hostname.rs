//! The kind `hostname`: sets the name of the machine in the kernel and in its files. It needs no
//! systemd.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};

use async_trait::async_trait;
use nix::unistd::{gethostname, sethostname};

use super::setting::{Setting, ini};
use crate::kind::fields::Reader;
use crate::kind::file_edit::{Edit, EditPlan};
use crate::kind::{
    self, Aspect, Conduct, Context, Damage, FieldDef, FieldError, Kind, Outcome, PUT_BACK, Pace,
    Power, Resource, Undo, UndoEffect, UndoJob, Watch, needs_root,
};
use crate::ledger::{Claim, Part};
use crate::shared::edit;
use quorate_base::ident::{HostName, ResourceId};
use quorate_base::spec::{Fields, Value};
use quorate_machine::blocking::blocking;
use quorate_machine::confine::ConfinedPath;
use quorate_machine::kernel_file::Changes;
use quorate_machine::small_file;
use quorate_machine::source::Source;

const STATIC_FILE: &str = "/etc/hostname";
const PRETTY_FILE: &str = "/etc/machine-info";

const OBJECT: &str = "the name of the machine";
const STATIC: &str = "static_hostname";
const TRANSIENT: &str = "transient_hostname";
/// The kernel's limit, in bytes.
const NAME_MAX: usize = 64;

const FIELDS: &[FieldDef] = &[
    FieldDef::text("hostname", "the name of the machine; default: the resource's name"),
    FieldDef::text(
        "static_hostname",
        "the name in `/etc/hostname`; default: `hostname`; an empty string leaves it unchanged",
    ),
    FieldDef::text(
        "transient_hostname",
        "like `static_hostname`, for the name in the running kernel",
    ),
    FieldDef::text("pretty_hostname", "a descriptive name, stored in `/etc/machine-info`"),
];

const CONDUCT: Conduct = Conduct {
    power: Power::Powerful,
    retries: |_| Some(Pace::Quick),
    damage: Damage::NONE,
    runs_in_container: false,
};

/// The kind `hostname`.
pub(super) static KIND: Kind = Kind {
    subject: |_, _| Some(String::new()),
    managed_object: |_, _| Some(OBJECT.to_owned()),
    aspects,
    flapping_cause: |_| Some("another program, such as a DHCP client, also sets the name"),
    undo: Some(&OldNames),
    ..Kind::new("hostname", CONDUCT, FIELDS, build)
};

static AGENT_HAS_MACHINE_NAME: AtomicBool = AtomicBool::new(false);

/// Records that the agent has taken its own name from the machine, and not from `--hostname`.
pub fn note_agent_has_machine_name() {
    AGENT_HAS_MACHINE_NAME.store(true, Ordering::Relaxed);
}

fn aspects(id: &ResourceId, fields: &Fields) -> Vec<Aspect> {
    let names = Names::read(&mut Reader::new(fields), id);
    let all = [("static", names.stored), ("transient", names.running), ("pretty", names.pretty)];
    let managed = all.into_iter().filter(|(_, name)| name.is_some());
    managed.map(|(which, name)| Aspect::Entry(which.to_owned(), name)).collect()
}

fn build(id: &ResourceId, fields: &Fields) -> Result<Arc<dyn Resource>, Vec<FieldError>> {
    let mut reader = Reader::new(fields);
    let names = Names::read(&mut reader, id);
    reader.done(Arc::new(names) as Arc<dyn Resource>)
}

/// The wanted names. A name that is `None` is left alone.
#[derive(Clone, Debug)]
struct Names {
    stored: Option<String>,
    running: Option<String>,
    pretty: Option<String>,
}

impl Names {
    fn read(reader: &mut Reader<'_>, id: &ResourceId) -> Self {
        let common = reader.text("hostname").unwrap_or(id.name());
        let mut checked = Vec::new();
        let mut name = |field| {
            let (field, name) =
                reader.raw(field).map_or(("hostname", common.into()), |n| (field, n));
            let name = Some(name.trim().to_owned()).filter(|name| !name.is_empty())?;
            if !is_valid(&name) && !checked.contains(&field) {
                let help = "use at most 64 letters, digits, dots and dashes";
                reader.refuse(field, format!("{name:?} is not a valid host name"), help);
            }
            checked.push(field);
            Some(name)
        };
        let stored = name(STATIC);
        let running = name(TRANSIENT);
        let pretty = reader.text("pretty_hostname").map(|name| name.trim().to_owned());
        if pretty.as_ref().is_some_and(|name| name.contains(char::is_control)) {
            let message = "`pretty_hostname` contains a control character".to_owned();
            reader.refuse("pretty_hostname", message, "write one line of text");
        }
        Names { stored, running, pretty }
    }

    /// Fails if the agent would come back under another name, and so as another host.
    fn check_agent_keeps(&self, host: &HostName) -> Result<(), String> {
        let mut names = self.running.iter().chain(&self.stored);
        let Some(name) = names.find(|name| *name != host.as_str()) else { return Ok(()) };
        Err(format!(
            "the agent would be the host {name} instead of {host} after its next start; start it \
             with `--hostname {host}`, or set `QUORATE_HOSTNAME={host}` in /etc/default/quorate"
        ))
    }

    fn converge(&self, cx: &Context, apply: bool) -> Result<Outcome, String> {
        let at = |path| ConfinedPath { path: Path::new(path), within: cx.within.as_deref() };
        let mut steps = Vec::new();
        if let Some(name) = &self.running
            && !gethostname().is_ok_and(|now| now == name.as_str())
        {
            if apply {
                sethostname(name).map_err(|error| {
                    let reason = error.desc().to_lowercase();
                    format!("cannot set the host name: {reason}; give the agent CAP_SYS_ADMIN")
                })?;
            }
            steps.push(format!("name set to {name}"));
        }
        if let Some(name) = &self.stored {
            let outcome = edit::file(&at(STATIC_FILE), apply, |old| Ok(plan_static(old, name)))?;
            steps.extend(outcome.status_text());
        }
        if let Some(name) = &self.pretty {
            let cx = Context { apply, ..cx.clone() };
            let plan = |old: &[u8]| plan_pretty(old, name);
            let outcome = edit::part(Path::new(PRETTY_FILE), &cx, plan, |notes, old, new| {
                pretty(name).note(notes, old, new)
            })?;
            steps.extend(outcome.status_text());
        }
        Ok(Outcome::of_steps(&steps, apply))
    }
}

fn is_valid(name: &str) -> bool {
    let is_label = |label: &str| {
        label.starts_with(|c: char| c.is_ascii_alphanumeric())
            && !label.ends_with('-')
            && label.chars().all(|c| c.is_ascii_alphanumeric() || c == '-')
    };
    name.len() <= NAME_MAX && name.split('.').all(is_label)
}

/// Plans `/etc/hostname`. Its comments stay.
fn plan_static(old: &[u8], name: &str) -> Option<Edit> {
    let lines = old.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii);
    let (mut kept, names): (Vec<_>, Vec<_>) =
        lines.filter(|line| !line.is_empty()).partition(|line| line.starts_with(b"#"));
    kept.extend([name.as_bytes(), b""]);
    let edit = Edit { content: kept.join(&b'\n'), step: "static name written" };
    (names != [name.as_bytes()]).then_some(edit)
}

/// Plans `/etc/machine-info`, which has the syntax of a shell.
fn plan_pretty(old: &[u8], name: &str) -> EditPlan {
    let escape = |text: String, special| text.replace(special, &format!("\\{special}"));
    let escaped = ['\\', '"', '$', '`'].into_iter().fold(name.to_owned(), escape);
    let planned = ini::plan_plain(old, "PRETTY_HOSTNAME", Some(&format!("\"{escaped}\"")))?;
    Ok(planned.map(|edit| Edit { step: "pretty name written", ..edit }))
}

#[async_trait]
impl Resource for Names {
    fn watches(&self) -> Vec<Watch> {
        static KERNEL: LazyLock<Arc<dyn Source>> =
            LazyLock::new(|| Arc::new(Changes("/proc/sys/kernel/hostname")));
        let file = |path| Watch::Path { path: Path::new(path).into(), children: false };
        let watches = [
            self.running.as_ref().map(|_| Watch::Source(KERNEL.clone())),
            self.stored.as_ref().map(|_| file(STATIC_FILE)),
            self.pretty.as_ref().map(|_| file(PRETTY_FILE)),
        ];
        watches.into_iter().flatten().collect()
    }

    async fn run(&self, cx: &Context) -> Result<Outcome, String> {
        kind::record(cx, |part| Some(current(part).into())).await?;
        let names = self.clone();
        let cx = cx.clone();
        blocking(move || {
            let planned = names.converge(&cx, false)?;
            if planned == Outcome::Unchanged {
                return Ok(planned);
            }
            if cx.apply {
                needs_root("set the host name")?;
                cx.before_change()?;
            }
            if AGENT_HAS_MACHINE_NAME.load(Ordering::Relaxed) {
                names.check_agent_keeps(&cx.host)?;
            }
            if cx.apply { names.converge(&cx, true) } else { Ok(planned) }
        })
        .await
    }
}

fn pretty(name: &str) -> Setting {
    Setting::plain(Path::new(PRETTY_FILE), "PRETTY_HOSTNAME", Some(name))
}

/// The name that the kernel or the file has now.
fn current(part: &Part) -> Option<String> {
    if *part == Part::field(TRANSIENT) {
        return gethostname().ok()?.into_string().ok();
    }
    let text = String::from_utf8(small_file::read(Path::new(STATIC_FILE))).ok()?;
    text.lines()
        .map(str::trim)
        .find(|line| !line.is_empty() && !line.starts_with('#'))
        .map(str::to_owned)
}

/// The undo. The pretty name is undone as a setting.
#[derive(Debug)]
struct OldNames;

#[async_trait]
impl Undo for OldNames {
    fn claims(&self, id: &ResourceId, fields: &Fields) -> Vec<Claim> {
        let names = Names::read(&mut Reader::new(fields), id);
        let parts = [names.stored.and(Some(STATIC)), names.running.and(Some(TRANSIENT))];
        let mut claims = Claim::all(OBJECT, parts.into_iter().flatten().map(Part::field));
        claims.extend(names.pretty.iter().flat_map(|name| pretty(name).claims()));
        claims
    }

    async fn undo(&self, job: &UndoJob) -> Result<UndoEffect, String> {
        let Some(before) = job.entry.before::<Option<String>>()? else {
            return Ok(UndoEffect::kept("the machine had no name"));
        };
        let field = |name: &str| {
            let value = if job.entry.claim.aspect == Part::field(name) { &before } else { "" };
            (name.to_owned(), Value::Str(value.to_owned()))
        };
        job.run_with(&KIND, vec![field(STATIC), field(TRANSIENT)], PUT_BACK).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kind::test_run::mistakes;
    use quorate_base::spec::Value;

    #[test]
    fn invalid_name_is_reported_once() {
        for name in ["a b", "-a", "a-", "a..b", "a_b", "a\nb", &"a".repeat(65)] {
            assert_eq!(mistakes("hostname", name, &[]), ["hostname"], "{name}");
        }
        let given = [("hostname", Value::Str("web-1.example.org\n".to_owned()))];
        assert_eq!(mistakes("hostname", "any text", &given), [""; 0]);
    }

    #[test]
    fn files_keep_their_other_lines() {
        assert_eq!(plan_static(b"# ours\r\n\r\nweb \r\n", "web"), None);
        assert_eq!(plan_static(b"# ours\nold", "web").unwrap().content, b"# ours\nweb\n");
        let new = plan_pretty(b"CHASSIS=vm\n", "Ann's \"$\"").unwrap().unwrap().content;
        assert_eq!(new, b"CHASSIS=vm\nPRETTY_HOSTNAME=\"Ann's \\\"\\$\\\"\"\n");
    }
}
