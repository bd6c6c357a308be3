//! Turns the answers of an agent into what the page shows: text of limited size, without secrets.
//!
//! The agent itself keeps the secrets of a site out of its answers and its log. This file also
//! hides the keys and tokens that a user has written into an ordinary field.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::LazyLock;

use regex::Regex;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::view::plain;

/// How many of the newest lines of a log are shown.
pub(super) const LOG_LINES_MAX: usize = 200;
/// How many exports each list has.
const ENTRIES_MAX: usize = 100;
/// How many fields, or steps of the rules, are shown for one export.
const ROWS_MAX: usize = 30;
/// How many characters of a field are shown.
const VALUE_MAX: usize = 2_000;
/// Stands in for a secret.
const HIDDEN: &str = "[hidden]";

/// Join tokens, keys of age, and private keys in PEM. A message may have cut each of them short.
static SECRETS: LazyLock<Regex> = LazyLock::new(|| {
    let patterns = [
        r"[0-9a-f]{12}\.[0-9a-f]{16}[0-9a-f.]*",
        r"AGE-SECRET-KEY-[0-9A-Z-]+",
        r"(?s)-----BEGIN [A-Z ]*PRIVATE KEY.*?(-----END [A-Z ]*-----|\z)",
    ];
    Regex::new(&patterns.join("|")).expect("a constant that compiles")
});

/// What a click on a host shows. `page/details.js` has the same types.
#[derive(Debug, Default, Serialize)]
pub struct Details {
    /// The oldest line comes first.
    log: Vec<String>,
    /// What the host exports.
    exports: List,
    /// What its rules have decided about the exports of all hosts.
    collects: List,
    /// For a real host: the error of each failed resource. The store has only their IDs.
    errors: BTreeMap<String, String>,
    /// For a real host: why its errors and its log are missing.
    note: String,
}

#[derive(Debug, Default, Serialize)]
struct List {
    entries: Vec<Entry>,
    /// Why the list is empty or incomplete.
    note: String,
}

/// One export.
#[derive(Debug, Serialize)]
struct Entry {
    title: String,
    summary: String,
    rows: Vec<Row>,
}

#[derive(Debug, Serialize)]
struct Row {
    name: String,
    text: String,
}

/// The output of the agent's commands. A document is null if it is missing or incomplete.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Answers {
    /// Of `quorate status --json`.
    pub status: Value,
    /// Of `quorate collect explain --json`.
    pub collect: Value,
    /// Of `quorate exports list --json`.
    pub exports: Value,
    /// The keys `gathered` and `collected` of `quorate graph --json`. Only a real host has this.
    pub files: Value,
    /// The lines of `quorate events`.
    pub events: Vec<String>,
}

impl Answers {
    /// Reads lines that each start with their topic.
    pub(super) fn read(output: &str) -> Answers {
        let lines =
            |topic: &'static str| output.lines().filter_map(move |it| it.strip_prefix(topic));
        let document = |topic| serde_json::from_str(&String::from_iter(lines(topic)));
        Answers {
            status: document("status ").unwrap_or_default(),
            collect: document("collect ").unwrap_or_default(),
            exports: document("exports ").unwrap_or_default(),
            files: Value::Null,
            events: lines("event ").map(str::to_owned).collect(),
        }
    }
}

impl Details {
    /// The details of a node whose agent cannot be asked.
    pub(super) fn unavailable(why: &str, log: &[String]) -> Details {
        Details {
            log: shown_log(log),
            exports: List::empty(why),
            collects: List::empty(why),
            ..Details::default()
        }
    }

    /// The details of a running node.
    pub(super) fn of(answers: &Answers, log: &[String]) -> Details {
        let Some(host) = answers.status["host"].as_str() else {
            return Details::unavailable("No agent is responding on this node.", log);
        };
        // An agent that the user has started logs to its own terminal, but it keeps its events.
        let log = if log.is_empty() { &answers.events } else { log };
        let why_not = "The agent cannot reach the store, or the list is too large to show.";
        Details { log: shown_log(log), ..Details::lists(host, answers, why_not) }
    }

    /// The details of a host in a real cluster. `why_not` stands in for each missing answer.
    pub fn of_store(host: &str, answers: &Answers, why_not: &str) -> Details {
        let note = plain(why_not);
        let mut lists = Details::lists(host, answers, &note);
        let files = items(&answers.files["gathered"]).chain(items(&answers.files["collected"]));
        lists.collects.entries.splice(..0, files.take(ENTRIES_MAX).map(file));
        let failed = items(&answers.status["resources"]).filter(|it| it["error"].is_string());
        let errors = failed.take(ENTRIES_MAX).map(|it| (shown(&it["id"]), shown(&it["error"])));
        Details { log: shown_log(&answers.events), errors: errors.collect(), note, ..lists }
    }

    fn lists(host: &str, answers: &Answers, why_not: &str) -> Details {
        let unanswered = || List::empty(why_not);
        let exports = answers.exports["exports"].as_array().map_or_else(unanswered, |all| {
            let own = Vec::from_iter(all.iter().filter(|it| it["from"] == host));
            List::of(&own, export, "This host does not export anything.")
        });
        let collects = answers.collect["exports"].as_array().map_or_else(unanswered, |all| {
            let mut all = Vec::from_iter(all);
            all.sort_by_key(|it| it["state"] == "unmatched");
            List::of(&all, decision, "There are no exports for this host to collect.")
        });
        Details { exports, collects, ..Details::default() }
    }
}

impl List {
    fn empty(why: &str) -> List {
        List { entries: Vec::new(), note: why.to_owned() }
    }

    fn of(all: &[&Value], entry: fn(&Value) -> Entry, if_empty: &str) -> List {
        let note = match all.len() {
            0 => if_empty.to_owned(),
            1..=ENTRIES_MAX => String::new(),
            count => format!("Showing {ENTRIES_MAX} of {count} exports."),
        };
        List { entries: all.iter().copied().take(ENTRIES_MAX).map(entry).collect(), note }
    }
}

fn export(export: &Value) -> Entry {
    let sealed = Vec::from_iter(items(&export["sealed"]["fields"]).map(shown));
    let mut rows = Vec::new();
    for name in &sealed {
        rows.push(Row { name: name.clone(), text: "[sealed]".to_owned() });
    }
    for (name, value) in export["fields"].as_object().into_iter().flatten() {
        if !sealed.contains(name) {
            let text = if name == "password" { HIDDEN.to_owned() } else { shown(value) };
            rows.push(Row { name: plain(name), text });
        }
    }
    for name in ["labels", "unreadable"] {
        rows.extend(export.get(name).map(|it| Row { name: name.to_owned(), text: shown(it) }));
    }
    rows.truncate(ROWS_MAX);

    let names = Vec::from_iter(items(&export["to"]).map(shown));
    let recipients = if let Some(labels) = export.get("to_labels") {
        format!("hosts with the labels {}", shown(labels))
    } else if export["to"].is_null() || names == ["*"] {
        "all hosts".to_owned()
    } else if names.is_empty() {
        "nobody".to_owned()
    } else {
        plain(&names.join(", "))
    };
    Entry { title: id(export), summary: format!("offered to {recipients}"), rows }
}

fn file(file: &Value) -> Entry {
    let text = if file["content"].is_null() { HIDDEN.to_owned() } else { shown(&file["content"]) };
    let rows = vec![Row { name: "content".to_owned(), text }];
    Entry { title: shown(&file["path"]), summary: "made from exports".to_owned(), rows }
}

fn decision(decision: &Value) -> Entry {
    let result = shown(&decision["result"]);
    let summary = match decision["state"].as_str() {
        Some("claimed") => format!("collected as {result}"),
        Some("held") => format!("not applied: {result}"),
        _ => format!("not collected: {result}"),
    };
    let row = |step: &Value| Row { name: shown(&step[0]), text: shown(&step[1]) };
    let rows = items(&decision["steps"]).take(ROWS_MAX).map(row).collect();
    Entry { title: format!("{} from {}", id(decision), shown(&decision["from"])), summary, rows }
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn id(export: &Value) -> String {
    format!("{}[{}]", shown(&export["kind"]), shown(&export["name"]))
}

pub(in crate::view) fn without_secrets(text: &str) -> Cow<'_, str> {
    SECRETS.replace_all(text, HIDDEN)
}

/// Secrets are hidden before the text is shortened, so that no part of one remains.
fn shown(value: &Value) -> String {
    let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let text = without_secrets(&text);

    let mut characters = text.chars();
    let mut start: String = characters.by_ref().take(VALUE_MAX).collect();
    start.extend(characters.next().map(|_| '…'));
    Vec::from_iter(start.lines().map(plain)).join("\n")
}

fn shown_log(lines: &[String]) -> Vec<String> {
    let text = lines[lines.len().saturating_sub(LOG_LINES_MAX)..].join("\n");
    without_secrets(&text).lines().map(plain).collect()
}
