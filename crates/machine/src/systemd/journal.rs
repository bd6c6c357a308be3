//! Finds in the journal why a unit does not run: systemd's own reasons, and the last lines of the
//! unit's programs.

use std::process::Stdio;
use std::time::Duration;

use serde_json::{Map, Value};
use tokio::process::Command;
use tokio::time::timeout;

use super::{Exit, Scope, UnitName};
use quorate_base::ident::shown_up_to;
use quorate_base::secrets;

/// How many lines of the journal an error quotes, and how many characters of each. All must fit
/// into an event.
const LINES_MAX: usize = 5;
const LINE_MAX: usize = 150;
/// How many of those lines may be systemd's own.
const REASONS_MAX: usize = 3;
/// An error does not wait longer for the journal.
const JOURNAL_LIMIT: Duration = Duration::from_secs(10);
/// systemd writes all lines about one refusal within this time.
const REFUSAL_SPAN: Duration = Duration::from_secs(1);

/// The IDs of messages, from `sd-messages.h`.
const FAILURE_RESULT: &str = "d9b373ed55a64feb8242e02dbe79a49c";
const PROCESS_EXIT: &str = "98e322203f7a4ed290d09fe03c09fe15";
/// The priority of a notice. Higher numbers are routine.
const NOTICE: u8 = 5;

/// One entry of the journal, with all its fields.
struct JournalEntry(Map<String, Value>);

impl JournalEntry {
    fn field(&self, name: &str) -> &str {
        self.0.get(name).and_then(Value::as_str).unwrap_or_default()
    }

    /// A text with colours or invalid bytes comes as a list of numbers.
    fn message(&self) -> String {
        let Some(Value::Array(numbers)) = self.0.get("MESSAGE") else {
            return self.field("MESSAGE").to_owned();
        };
        let bytes = numbers.iter().filter_map(|number| u8::try_from(number.as_u64()?).ok());
        String::from_utf8_lossy_owned(Vec::from_iter(bytes))
    }

    /// Since 1970.
    fn time(&self) -> Duration {
        Duration::from_micros(self.field("__REALTIME_TIMESTAMP").parse().unwrap_or_default())
    }

    /// A program's lines name their unit only in the fields that start with an underscore.
    fn is_from_systemd(&self) -> bool {
        self.0.contains_key("UNIT") || self.0.contains_key("USER_UNIT")
    }

    fn is_routine(&self) -> bool {
        self.field("PRIORITY").parse().is_ok_and(|priority: u8| priority > NOTICE)
    }
}

/// The end of an error about one start of a unit. `invocation` is the ID of that start.
pub async fn explain_start(name: &UnitName, invocation: u128, exit: Exit) -> String {
    let entries = timeout(JOURNAL_LIMIT, read_start(name, invocation)).await.unwrap_or_default();
    let (of_systemd, of_programs): (Vec<_>, Vec<_>) =
        entries.into_iter().partition(JournalEntry::is_from_systemd);
    let output = Vec::from_iter(of_programs.iter().map(JournalEntry::message));
    describe(name, &reasons_of_start(&of_systemd, exit), &output)
}

/// The end of an error about a unit that systemd has just refused to load or to start.
pub(super) async fn explain_refusal(name: &UnitName) -> String {
    let field = if name.scope() == Scope::System { "UNIT" } else { "USER_UNIT" };
    let filter = ["--boot".to_owned(), format!("{field}={name}")];
    let entries = timeout(JOURNAL_LIMIT, read(&filter)).await.unwrap_or_default();
    describe(name, &reasons_of_refusal(&entries), &[])
}

async fn read_start(name: &UnitName, invocation: u128) -> Vec<JournalEntry> {
    let fields = ["_SYSTEMD_INVOCATION_ID", "INVOCATION_ID", "USER_INVOCATION_ID"];
    let matches = fields.map(|field| format!("{field}={invocation:032x}"));
    let filter = Vec::from_iter(matches.join(" + ").split(' ').map(str::to_owned));
    let mut entries = read(&filter).await;

    // A busy journal may read a line only after the unit has stopped, and then knows the unit but
    // not the invocation. Such lines are found by the time of the start.
    if let Some(first) = entries.first()
        && entries.iter().all(JournalEntry::is_from_systemd)
    {
        let since = format!("--since=@{}", first.time().as_secs());
        let late = read(&[since, format!("_SYSTEMD_UNIT={name}")]).await;
        entries.extend(late.into_iter().filter(|entry| !entry.is_from_systemd()));
    }
    entries
}

/// Reads more lines than an error shows, so that a secret with several lines is recognised.
async fn read(filter: &[String]) -> Vec<JournalEntry> {
    let journalctl = || {
        let mut command = Command::new("journalctl");
        command.stdin(Stdio::null()).kill_on_drop(true);
        command
    };
    drop(journalctl().arg("--sync").output().await);

    let options = ["--quiet", "--all", "--output=json", "--lines=100"];
    let output = journalctl().args(options).args(filter).output().await;
    let text = output.map(|output| output.stdout).unwrap_or_default();
    let lines = text.split(|byte| *byte == b'\n');
    lines.filter_map(|line| serde_json::from_slice(line).ok().map(JournalEntry)).collect()
}

/// Chooses the lines of systemd that tell more than `exit` does.
fn reasons_of_start(entries: &[JournalEntry], exit: Exit) -> Vec<String> {
    let mut reasons = Vec::new();
    for entry in entries {
        match entry.field("MESSAGE_ID") {
            // The lines after this verdict are about the next start.
            FAILURE_RESULT => {
                if reasons.is_empty() && exit == Exit::Unknown {
                    reasons.push(entry.message());
                }
                break;
            }
            PROCESS_EXIT if exit == Exit::Unknown && !entry.is_routine() => {
                reasons.push(format!("{} ({})", entry.message(), entry.field("COMMAND")));
            }
            PROCESS_EXIT => {}
            _ if !entry.field("JOB_RESULT").is_empty() => {}
            // A missing PID file has a low priority, but a number of an error.
            _ if !entry.is_routine() || !entry.field("ERRNO").is_empty() => {
                reasons.push(entry.message());
            }
            _ => {}
        }
    }
    reasons
}

/// A refusal has no ID, so its lines are the last ones about the unit.
fn reasons_of_refusal(entries: &[JournalEntry]) -> Vec<String> {
    let Some((last, earlier)) = entries.split_last() else { return Vec::new() };
    let belongs = |entry: &&JournalEntry| {
        entry.time() + REFUSAL_SPAN >= last.time()
            && !entry.is_routine()
            && entry.field("INVOCATION_ID").is_empty()
    };
    earlier.iter().filter(belongs).chain([last]).map(JournalEntry::message).collect()
}

fn describe(name: &UnitName, reasons: &[String], output: &[String]) -> String {
    // systemd repeats its lines each time that it loads a unit.
    let mut distinct = Vec::new();
    for reason in reasons {
        let reason = reason.strip_prefix(&format!("{name}: ")).unwrap_or(reason);
        let reason = reason.trim_end_matches('.').to_owned();
        if !distinct.contains(&reason) {
            distinct.push(reason);
        }
    }
    let reasons = last_lines(&distinct, REASONS_MAX);

    let log = name.journalctl();
    let advice = match &last_lines(output, LINES_MAX - reasons.len())[..] {
        [] => format!("see {log}"),
        [line] => format!("see {log}, where its last line is: {line}"),
        lines => format!("see {log}, where its last lines are: {}", lines.join(" | ")),
    };
    if reasons.is_empty() {
        return advice;
    }
    format!("systemd says: {}; {advice}", reasons.join(" | "))
}

fn last_lines(messages: &[String], count: usize) -> Vec<String> {
    let mut text = messages.join("\n");
    secrets::hide_in(&mut text);
    let lines = Vec::from_iter(text.lines().map(str::trim).filter(|line| !line.is_empty()));
    let last = &lines[lines.len().saturating_sub(count)..];
    last.iter().map(|line| shown_up_to(line, LINE_MAX)).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn entries(all: Value) -> Vec<JournalEntry> {
        let all: Vec<Map<String, Value>> = serde_json::from_value(all).unwrap();
        all.into_iter().map(JournalEntry).collect()
    }

    #[test]
    fn exit_of_a_command_is_a_reason_only_if_it_is_news() {
        let start = entries(json!([
            {"PRIORITY": "6", "MESSAGE": "Starting"},
            {"PRIORITY": "5", "MESSAGE": "exited", "MESSAGE_ID": PROCESS_EXIT, "COMMAND": "Pre"},
            {"PRIORITY": "4", "MESSAGE": "Failed with result", "MESSAGE_ID": FAILURE_RESULT},
            {"PRIORITY": "4", "MESSAGE": "Start request repeated too quickly"},
        ]));
        assert_eq!(reasons_of_start(&start, Exit::Unknown), ["exited (Pre)"]);
        assert_eq!(reasons_of_start(&start, Exit::Code(1)), [""; 0]);
    }

    #[test]
    fn refusal_leaves_out_the_lines_of_earlier_ones() {
        let all = entries(json!([
            {"PRIORITY": "3", "MESSAGE": "old typo", "__REALTIME_TIMESTAMP": "1000000"},
            {"PRIORITY": "3", "MESSAGE": [110, 101, 119], "__REALTIME_TIMESTAMP": "9000000"},
            {"PRIORITY": "5", "MESSAGE": "fatal", "__REALTIME_TIMESTAMP": "9000100"},
        ]));
        assert_eq!(reasons_of_refusal(&all), ["new", "fatal"]);
    }
}
