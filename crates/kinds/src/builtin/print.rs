//! The kind `print`: each run writes a message to the log, and prints it as a line on standard
//! output.
//!
//! Printing the message does not count as a change. A dry run does not print the message.

use std::io::Write;
use std::sync::Arc;

use async_trait::async_trait;

use crate::kind::fields::flag;
use crate::kind::{
    Conduct, Context, Damage, FieldDef, FieldError, Kind, Outcome, Power, Resource, Watch,
    str_field,
};
use quorate_base::ident::ResourceId;
use quorate_base::spec::Fields;
use quorate_base::task;

const FIELDS: &[FieldDef] = &[
    FieldDef::text("msg", "the message; default: the resource's name").also_called("message"),
    FieldDef::flag("refresh_only", "print only when another resource notifies this one"),
];

const CONDUCT: Conduct = Conduct {
    power: Power::Inert,
    retries: |_| None,
    damage: Damage::NONE,
    runs_in_container: true,
};

/// The kind `print`.
pub(super) static KIND: Kind =
    Kind { other_names: "debug", ..Kind::new("print", CONDUCT, FIELDS, build) };

fn build(id: &ResourceId, fields: &Fields) -> Result<Arc<dyn Resource>, Vec<FieldError>> {
    let message = match str_field(fields, "msg") {
        None => id.name(),
        Some("") => "(empty message)",
        Some(message) => message,
    };
    let refresh_only = flag(fields, "refresh_only");
    Ok(Arc::new(Print { id: id.clone(), message: message.to_owned(), refresh_only }))
}

#[derive(Debug)]
struct Print {
    id: ResourceId,
    message: String,
    refresh_only: bool,
}

impl Print {
    /// The line that this run prints, if any. Control characters are replaced, because the text may
    /// come from another host and must not send escape sequences to the terminal.
    fn line(&self, cx: &Context) -> Option<String> {
        let tame = |c: char| if c.is_control() && c != '\n' && c != '\t' { '\u{fffd}' } else { c };
        let said = cx.apply && (cx.refresh || !self.refresh_only);
        said.then(|| format!("{}: {}", self.id, self.message).chars().map(tame).collect())
    }
}

#[async_trait]
impl Resource for Print {
    fn watches(&self) -> Vec<Watch> {
        Vec::new()
    }

    async fn run(&self, cx: &Context) -> Result<Outcome, String> {
        let Some(line) = self.line(cx) else {
            return Ok(Outcome::Unchanged);
        };
        tracing::info!(resource = %self.id, "{}", self.message);
        let line = quorate_base::secrets::hide(&line).into_owned() + "\n";
        // Write on the blocking pool. Standard output may be a full pipe, and waiting for it must
        // not block the event loop.
        task::spawn_blocking(move || {
            let mut out = std::io::stdout().lock();
            out.write_all(line.as_bytes()).and_then(|()| out.flush())
        })
        .await
        .map_err(|error| format!("internal error while printing: {error}"))?
        .map_err(|error| {
            format!("cannot write to standard output: {error}; check where the agent's output goes")
        })?;
        Ok(Outcome::Unchanged)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn message_is_printed_if_allowed_or_only_at_a_refresh() {
        let print = |refresh_only, message: &str| Print {
            id: ResourceId::new("print", "p"),
            message: message.to_owned(),
            refresh_only,
        };
        let cx = |apply, refresh| Context { apply, refresh, ..crate::kind::test_run::context() };
        let said = Some("print[p]: hi".to_owned());
        assert_eq!(print(false, "hi").line(&cx(true, false)), said);
        assert_eq!(print(true, "hi").line(&cx(true, true)), said);
        assert_eq!(print(true, "hi").line(&cx(true, false)), None);
        assert_eq!(print(false, "hi").line(&cx(false, true)), None);
        let tamed = print(false, "a\u{1b}[2J").line(&cx(true, false));
        assert_eq!(tamed.as_deref(), Some("print[p]: a\u{fffd}[2J"));
    }
}
