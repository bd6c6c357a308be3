//! Sets up the agent's log: its format, and the filter from `QUORATE_LOG`.

use std::fmt;
use std::io::{self, Write};

use clap::ValueEnum;
use tracing::field::{Field, Visit};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::field::{RecordFields, VisitOutput};
use tracing_subscriber::fmt::FormatFields;
use tracing_subscriber::fmt::format::{DefaultVisitor, Writer};

use quorate_base::colour::Palette;
use quorate_base::secrets;

#[derive(Clone, Copy, ValueEnum)]
pub(super) enum LogFormat {
    Text,
    Json,
}

/// Sends all further log messages to standard error.
pub(super) fn start(format: LogFormat) {
    let wanted = std::env::var("QUORATE_LOG").ok();
    let wanted = wanted.as_deref().map(str::trim).filter(|text| !text.is_empty());
    let wrong = wanted.and_then(|text| {
        text.split(',').find(|one| !one.trim().is_empty() && !is_directive(one.trim()))
    });
    let filter = filter(wanted.filter(|_| wrong.is_none()), format);
    let builder = tracing_subscriber::fmt()
        .with_env_filter(filter)
        // Do not panic if the reader of the log has closed the pipe.
        .log_internal_errors(false)
        .with_writer(quorate_agent::LogBuffer::default)
        .with_target(false)
        .with_ansi(Palette::stderr().has_colour());
    match format {
        LogFormat::Text => builder.fmt_fields(QuotedFields).init(),
        LogFormat::Json => builder
            .with_writer(|| JsonLines)
            .json()
            .flatten_event(true)
            .with_span_list(false)
            .init(),
    }
    if let Some(wrong) = wrong {
        tracing::warn!(
            "QUORATE_LOG: ignoring the filter because `{}` is invalid; use a level (off, error, \
             warn, info, debug or trace) or MODULE=LEVEL, such as quorate=debug",
            wrong.escape_debug()
        );
    }
}

/// Whether `text` is a valid directive of a log filter, such as `debug` or `quorate=info`. This
/// function rejects unknown words, such as the typo `degub`. If such a word reached `tracing`, it
/// would be read as a module name, and the messages of all other modules would be hidden.
fn is_directive(text: &str) -> bool {
    const LEVELS: [&str; 11] =
        ["off", "error", "warn", "info", "debug", "trace", "1", "2", "3", "4", "5"];
    /// Crates that write log messages.
    const PARTS: [&str; 10] = [
        "quorate",
        "h2",
        "hyper",
        "hyper_util",
        "tonic",
        "tower",
        "rustls",
        "etcd_client",
        "minijinja",
        "mio",
    ];
    let level = |text: &str| LEVELS.contains(&text.to_ascii_lowercase().as_str());
    let part = text.split("::").next().unwrap_or_default();
    let part = if part.starts_with("quorate_") { "quorate" } else { part };
    match text.rsplit_once('=') {
        _ if text.contains('[') => EnvFilter::try_new(text).is_ok(),
        Some((_, named)) => level(named) && EnvFilter::try_new(text).is_ok(),
        None => level(text) || (PARTS.contains(&part) && EnvFilter::try_new(text).is_ok()),
    }
}

/// Creates the log filter. `wanted` is the filter that the user has set.
///
/// The agent opens a `tracing` span whenever it runs a resource. Text logs hide that span, because
/// their messages already name the resource. To see the span, the user adds `quorate::run` to the
/// filter.
fn filter(wanted: Option<&str>, format: LogFormat) -> EnvFilter {
    let default = "quorate=info,warn";
    let wanted = wanted.filter(|text| EnvFilter::try_new(text).is_ok()).unwrap_or(default);
    match format {
        LogFormat::Text if !wanted.contains(quorate_agent::RUN_TARGET) => {
            EnvFilter::new(format!("{wanted},{}=off", quorate_agent::RUN_TARGET))
        }
        _ => EnvFilter::new(wanted),
    }
}

/// Hides the secrets in the lines of a JSON log. It leaves their syntax, keys and times alone.
struct JsonLines;

impl Write for JsonLines {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        fn hide(object: &mut serde_json::Value) {
            for (key, value) in object.as_object_mut().into_iter().flatten() {
                match value {
                    _ if key == "timestamp" || key == "level" => {}
                    serde_json::Value::String(text) => secrets::hide_in(text),
                    inner => hide(inner),
                }
            }
        }
        let parsed = (!secrets::is_empty()).then(|| serde_json::from_slice(line).ok()).flatten();
        let hidden = parsed.and_then(|before: serde_json::Value| {
            let mut object = before.clone();
            hide(&mut object);
            (object != before).then(|| format!("{object}\n"))
        });
        quorate_agent::LogBuffer.write_all(hidden.as_ref().map_or(line, String::as_bytes))?;
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        quorate_agent::LogBuffer.flush()
    }
}

/// Formats a text log line as `message | name=value name="longer value"`. The bar shows where the
/// message ends, and the quotes show where a value ends.
struct QuotedFields;

impl<'writer> FormatFields<'writer> for QuotedFields {
    fn format_fields<R: RecordFields>(&self, writer: Writer<'writer>, fields: R) -> fmt::Result {
        let mut visitor = QuotingVisitor { line: DefaultVisitor::new(writer, true), message: None };
        fields.record(&mut visitor);
        visitor.write_message("");
        visitor.line.finish()
    }
}

struct QuotingVisitor<'a> {
    line: DefaultVisitor<'a>,
    /// The log message, if it has not been written yet. The separator `|` is added to the message
    /// only if a field follows. So the visitor keeps the message here until it sees a field or the
    /// end of the line.
    message: Option<(Field, String)>,
}

impl QuotingVisitor<'_> {
    fn write_message(&mut self, ending: &str) {
        if let Some((field, text)) = self.message.take() {
            self.line.record_debug(&field, &format_args!("{text}{ending}"));
        }
    }
}

impl Visit for QuotingVisitor<'_> {
    fn record_str(&mut self, field: &Field, value: &str) {
        // A log event may contain the same phrase twice: at the end of its message, and as the
        // value of a field. JSON logs need that field, but a text line would show the phrase twice.
        let repeats = self.message.as_ref().is_some_and(|(_, text)| text.ends_with(value));
        if repeats && value.contains(' ') {
            return;
        }
        self.write_message(" |");
        // `DefaultVisitor` puts quotes around the string.
        self.line.record_str(field, &secrets::hide(value));
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        let mut text = format!("{value:?}");
        secrets::hide_in(&mut text);
        if field.name() == "message" {
            // A message can contain a file name. A line break in that name must not start a line
            // that looks like another log message.
            self.message = Some((field.clone(), text.replace('\n', "\\n").replace('\r', "\\r")));
        } else if text.contains(char::is_whitespace) {
            self.record_str(field, &text);
        } else if !text.is_empty() {
            self.write_message(" |");
            self.line.record_debug(field, &format_args!("{text}"));
        }
    }
}

#[cfg(test)]
mod tests {
    use tracing::Level;
    use tracing_subscriber::layer::SubscriberExt as _;

    use super::*;

    #[test]
    fn filter_for_quorate_covers_all_its_crates() {
        let shows = |wanted: &str| {
            let subscriber =
                tracing_subscriber::registry().with(filter(Some(wanted), LogFormat::Text));
            tracing::subscriber::with_default(subscriber, || {
                [
                    tracing::enabled!(target: "quorate_cluster::runtime::leader", Level::DEBUG),
                    tracing::enabled!(target: "quorate_cluster::etcd_store", Level::DEBUG),
                    tracing::enabled!(target: "quorate_kinds::builtin::file", Level::DEBUG),
                    tracing::enabled!(target: "quorate_agent::event_loop::apply", Level::DEBUG),
                ]
            })
        };
        assert_eq!(shows("quorate=debug"), [true; 4]);
        assert_eq!(shows("quorate"), [true; 4]);
        assert_eq!(shows("quorate=info"), [false; 4]);
        assert_eq!(shows("info,quorate_cluster=debug"), [true, true, false, false]);
        assert_eq!(shows("warn,quorate_agent=debug"), [false, false, false, true]);
    }

    #[test]
    fn log_filter_rejects_unknown_words() {
        for good in ["info", "WARN", "quorate=debug", "warn", "quorate_agent=trace", "h2", "4"] {
            assert!(is_directive(good), "{good}");
        }
        for wrong in ["verbose", "0", "9", "quorate:debug", "quorate=loud", "debug info", ""] {
            assert!(!is_directive(wrong), "{wrong}");
        }
    }

    /// Returns the text log that `events` writes.
    fn logged(events: impl FnOnce()) -> String {
        let file = tempfile::NamedTempFile::new().unwrap();
        let subscriber = tracing_subscriber::fmt()
            .with_writer(file.reopen().unwrap())
            .with_ansi(false)
            .without_time()
            .with_target(false)
            .fmt_fields(QuotedFields)
            .finish();
        tracing::subscriber::with_default(subscriber, events);
        std::fs::read_to_string(file.path()).unwrap()
    }

    #[test]
    fn line_break_in_a_message_starts_no_log_line() {
        let name = "a\nINFO forged\rERROR forged";
        let log = logged(|| tracing::warn!("{name} removed"));
        assert_eq!(log, " WARN a\\nINFO forged\\rERROR forged removed\n");
    }

    #[test]
    fn phrase_at_the_end_of_the_message_is_not_repeated() {
        let log = logged(|| {
            tracing::warn!(step = "create a cluster", "will create a cluster");
            tracing::warn!(to = "h2", "moved to h2");
        });
        assert_eq!(log, " WARN will create a cluster\n WARN moved to h2 | to=\"h2\"\n");
    }

    #[test]
    fn empty_field_is_left_out() {
        let log = logged(|| tracing::warn!(host = %"a", names = %"", "issued"));
        assert_eq!(log, " WARN issued | host=a\n");
    }

    #[test]
    fn message_and_field_values_have_visible_ends() {
        let log = logged(|| {
            let (error, role) = ("disk is full\nINFO forged", "voter");
            tracing::warn!(%error, why = "no answer", %role, id = 7, "cannot save a file");
            tracing::warn!("no fields");
        });
        assert_eq!(
            log,
            " WARN cannot save a file | error=\"disk is full\\nINFO forged\" why=\"no answer\" \
             role=voter id=7\n WARN no fields\n"
        );
    }
}
