//! The kind `msg`: logs a message once, and again at each refresh. It can also send the message to
//! systemd's journal and to syslog.
//!
//! The resource watches nothing. The run fails if the requested journal or syslog is not available.

mod socket;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;

use crate::kind::fields::Reader;
use crate::kind::{
    Conduct, Context, Damage, FieldDef, FieldError, Kind, Outcome, Power, Resource, Watch,
};
use quorate_base::ident::ResourceId;
use quorate_base::spec::Fields;
use quorate_machine::blocking::blocking;

const FIELDS: &[FieldDef] = &[
    FieldDef::text("body", "the message"),
    FieldDef::choice(
        "priority",
        &["Emerg", "Alert", "Crit", "Err", "Warning", "Notice", "Info", "Debug"],
        "the severity; default: `Info`",
    ),
    FieldDef::map(
        "fields",
        "additional fields; names consist of letters, digits and `_`, and start with a \
              letter",
    ),
    FieldDef::flag("journal", "also send the message to systemd's journal"),
    FieldDef::flag("syslog", "also send the message to syslog"),
];

/// The priority of a message, as a syslog number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Priority(u8);

const PRIORITIES: [(&str, Priority); 8] = [
    ("Emerg", Priority(0)),
    ("Alert", Priority(1)),
    ("Crit", Priority(2)),
    ("Err", Priority(3)),
    ("Warning", Priority(4)),
    ("Notice", Priority(5)),
    ("Info", Priority(6)),
    ("Debug", Priority(7)),
];

/// The default priority.
const INFO: Priority = Priority(6);

const CONDUCT: Conduct = Conduct {
    power: Power::Inert,
    retries: |_| None,
    damage: Damage::NONE,
    runs_in_container: true,
};

/// The kind `msg`.
pub(super) static KIND: Kind = Kind::new("msg", CONDUCT, FIELDS, build);

fn build(id: &ResourceId, fields: &Fields) -> Result<Arc<dyn Resource>, Vec<FieldError>> {
    let mut reader = Reader::new(fields);
    let body = reader.owned("body").unwrap_or_default();
    if body.is_empty() {
        reader.refuse("body", "`body` is missing or empty".to_owned(), "set `body` to the message");
    }
    let priority = reader.choice("priority", &PRIORITIES, INFO);
    let more = reader.map("fields");
    for name in more.keys().filter(|name| !is_field(name)) {
        let message = format!("`fields` has the invalid name `{name}`");
        let help = "use letters, digits and `_`, and start with a letter; `message` and \
                    `priority` are reserved";
        reader.refuse("fields", message, help);
    }
    // A received secret must not reach the journal or syslog.
    let body = quorate_base::secrets::hide(&body).into_owned();
    let message = Message { body, priority, more };
    let (journal, syslog) = (reader.flag("journal"), reader.flag("syslog"));
    let said = AtomicBool::new(false);
    reader.done(Arc::new(Msg { id: id.clone(), message: Arc::new(message), journal, syslog, said })
        as Arc<dyn Resource>)
}

fn is_field(name: &str) -> bool {
    let upper = name.to_ascii_uppercase();
    name.starts_with(|first: char| first.is_ascii_alphabetic())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
        && upper != "MESSAGE"
        && upper != "PRIORITY"
}

/// The content of a message.
#[derive(Debug)]
struct Message {
    body: String,
    priority: Priority,
    more: BTreeMap<String, String>,
}

impl Message {
    /// The message and its fields as one log line.
    fn line(&self) -> String {
        let more = self.more.iter().map(|(name, value)| format!(" {name}={value}"));
        // Replace control characters: text from another host must not start new lines in this
        // host's log.
        (self.body.clone() + &more.collect::<String>()).replace(char::is_control, " ")
    }

    fn log(&self, id: &ResourceId) {
        let line = self.line();
        match self.priority.0 {
            0..=3 => tracing::error!(resource = %id, "{line}"),
            4 => tracing::warn!(resource = %id, "{line}"),
            5 | 6 => tracing::info!(resource = %id, "{line}"),
            _ => tracing::debug!(resource = %id, "{line}"),
        }
    }
}

#[derive(Debug)]
struct Msg {
    id: ResourceId,
    message: Arc<Message>,
    journal: bool,
    syslog: bool,
    /// Whether the message was sent since this resource was created.
    said: AtomicBool,
}

impl Msg {
    /// Sends the message to the configured sockets, then writes it to the agent's own log.
    async fn say(&self, journal: &'static Path, syslog: &'static Path) -> Result<(), String> {
        let (message, to_journal, to_syslog) =
            (Arc::clone(&self.message), self.journal, self.syslog);
        let send = move || {
            if to_journal {
                let why = "`journal` needs systemd's journal";
                socket::send(journal, &socket::journal_entry(&message), why)?;
            }
            if to_syslog {
                socket::send(
                    syslog,
                    &socket::syslog_line(&message),
                    "`syslog` needs a syslog daemon",
                )?;
            }
            Ok(())
        };
        if self.journal || self.syslog {
            blocking(send).await?;
        }
        self.message.log(&self.id);
        Ok(())
    }
}

#[async_trait]
impl Resource for Msg {
    fn watches(&self) -> Vec<Watch> {
        Vec::new()
    }

    fn fresh(&self) -> Option<Arc<dyn Resource>> {
        let (id, message) = (self.id.clone(), Arc::clone(&self.message));
        let (journal, syslog, said) = (self.journal, self.syslog, AtomicBool::new(false));
        Some(Arc::new(Msg { id, message, journal, syslog, said }))
    }

    async fn run(&self, cx: &Context) -> Result<Outcome, String> {
        if self.said.load(Ordering::Relaxed) && !cx.refresh {
            return Ok(Outcome::Unchanged);
        }
        if !cx.apply {
            return Ok(Outcome::WouldChange("message sent".to_owned()));
        }
        self.say(Path::new(socket::JOURNAL), Path::new(socket::SYSLOG)).await?;
        self.said.store(true, Ordering::Relaxed);
        Ok(Outcome::Changed("message sent".to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kind::test_run::{Given, build, changed, context, mistakes, would_change};
    use quorate_base::spec::Value;

    #[tokio::test]
    async fn message_is_logged_once_and_again_at_a_refresh() {
        let msg = build("msg", "m", &[("body", "hello")]).unwrap();
        let cx = context();
        let looking = Context { apply: false, ..cx.clone() };
        would_change(msg.run(&looking).await);
        changed(msg.run(&cx).await);
        assert_eq!(msg.run(&cx).await, Ok(Outcome::Unchanged));
        changed(msg.run(&Context { refresh: true, ..cx }).await);
    }

    #[test]
    fn priority_defaults_to_info() {
        let built = |fields: &[(&str, &str)]| format!("{:?}", build("msg", "m", fields).unwrap());
        let with = |priority| built(&[("body", "x"), ("priority", priority)]);
        assert_eq!(built(&[("body", "x")]), with("Info"));
        assert_eq!(with(""), with("Info"));
        assert_ne!(with("Notice"), with("Info"));
    }

    #[test]
    fn every_mistake_is_reported() {
        let text = |text: &str| Value::Str(text.to_owned());
        let more = |names: &[&str]| {
            Value::Map(names.iter().map(|name| ((*name).to_owned(), text("x"))).collect())
        };
        let cases: [(Given, &[&str]); 4] = [
            (&[], &["body"]),
            (&[("body", text("")), ("priority", text("info"))], &["body", "priority"]),
            (&[("body", text("x")), ("fields", more(&["a_1", "B"]))], &[]),
            (
                &[("body", text("x")), ("fields", more(&["_a", "1", "a-b", "Message", ""]))],
                &["fields"; 5],
            ),
        ];
        for (fields, wrong) in cases {
            assert_eq!(mistakes("msg", "m", fields), wrong, "{fields:?}");
        }
    }

    #[test]
    fn log_line_contains_further_fields() {
        let more = [("a".to_owned(), "1".to_owned()), ("b".to_owned(), "2 3".to_owned())].into();
        let message = Message { body: "hello".to_owned(), priority: INFO, more };
        assert_eq!(message.line(), "hello a=1 b=2 3");
    }
}
