//! What a host has made of the exports of others: the labels of its arrows, and its gathered files.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use regex::Regex;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::details::without_secrets;
use super::observation::plain;

/// Prints what [`Collected::read`] expects. The arguments select the agent. The empty line shows
/// that the command has started.
pub(super) const QUESTIONS: &str = r#"echo
timeout -s KILL 10 quorate collect explain --json "$@" &&
timeout -s KILL 10 quorate graph --json "$@""#;

/// How many exporting hosts get a label. With more, the picture has no arrow for each.
const EXPORTERS_MAX: usize = 12;
/// How many exports of one host a label can name.
const EXPORTS_MAX: usize = 3;
/// How many gathered files of one host the picture has.
const FILES_MAX: usize = 2;
/// How many lines of a file it shows, and how many characters of a line.
const LINES_MAX: usize = 5;
const LINE_MAX: usize = 120;
/// Stands for what is left out.
const MORE: &str = "…";

static ADDRESS: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"\b\d+\.\d+\.\d+\.\d+\b").expect("a constant that compiles"));

/// What one host collects.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Collected {
    /// The exports that it uses, by exporting host.
    pub(super) exports: BTreeMap<String, Vec<String>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) files: Vec<FileExcerpt>,
}

/// A part of a gathered file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct FileExcerpt {
    pub(super) id: String,
    path: String,
    /// `None` if the agent keeps the content to itself.
    lines: Option<Vec<String>>,
}

impl Collected {
    /// Reads the output of [`QUESTIONS`]. `None` unless it is complete.
    pub(super) fn read(output: &[u8]) -> Option<Collected> {
        let mut documents = serde_json::Deserializer::from_slice(output).into_iter::<Value>();
        let decisions = documents.next()?.ok()?;
        let graph = documents.next()?.ok()?;
        let text = |value: &Value| plain(value.as_str().unwrap_or_default());

        let mut exports: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for decision in decisions["exports"].as_array()? {
            if decision["state"] == "claimed" {
                let id = format!("{}[{}]", text(&decision["kind"]), text(&decision["name"]));
                exports.entry(text(&decision["from"])).or_default().push(id);
            }
        }
        for ids in exports.values_mut().filter(|ids| ids.len() > EXPORTS_MAX) {
            ids.truncate(EXPORTS_MAX);
            ids.push(MORE.to_owned());
        }

        let exporters = BTreeSet::from_iter(exports.keys().map(String::as_str));
        let mut files = Vec::new();
        for file in graph["gathered"].as_array().into_iter().flatten().take(FILES_MAX) {
            let lines = file["content"].as_str().map(|content| excerpt(content, &exporters));
            files.push(FileExcerpt { id: text(&file["id"]), path: text(&file["path"]), lines });
        }
        if exports.len() > EXPORTERS_MAX {
            exports.clear();
        }
        Some(Collected { exports, files })
    }
}

/// Selects the lines that come from the exports, and the line above them. Such a line usually names
/// an exporting host or an address. If none does, the end of the file is the best guess.
fn excerpt(content: &str, exporters: &BTreeSet<&str>) -> Vec<String> {
    let content = without_secrets(content);
    let lines = Vec::from_iter(content.lines().map(str::trim).filter(|line| !line.is_empty()));
    let names_exporter = |line: &&str| {
        let mut words = line.split(|c: char| !c.is_alphanumeric() && !"-_.".contains(c));
        words.any(|word| exporters.contains(word))
    };
    let first = lines.iter().position(names_exporter);
    let first = first.or_else(|| lines.iter().position(|line| ADDRESS.is_match(line)));
    let start = first.map_or(lines.len().saturating_sub(LINES_MAX), |at| at.saturating_sub(1));

    let mut shown = Vec::new();
    for line in lines.iter().skip(start).take(LINES_MAX) {
        shown.push(plain(&String::from_iter(line.chars().take(LINE_MAX))));
    }
    if start + LINES_MAX < lines.len() {
        shown[LINES_MAX - 1] = MORE.to_owned();
    }
    shown
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn read(content: Value) -> Collected {
        let export =
            |from, state| json!({"kind": "value", "name": "a", "from": from, "state": state});
        let decisions = json!({"exports": [export("h2", "claimed"), export("h3", "unmatched")]});
        let graph =
            json!({"gathered": [{"id": "file[page]", "path": "/page", "content": content}]});
        Collected::read(format!("\n{decisions}\n{graph:#}\n").as_bytes()).unwrap()
    }

    #[test]
    fn only_collected_exports_label_an_arrow() {
        assert_eq!(json!(read(Value::Null).exports), json!({"h2": ["value[a]"]}));
    }

    #[test]
    fn excerpt_begins_above_the_first_collected_line() {
        for (content, lines) in [
            ("a\nb\n\n  server h2\nc\n", vec!["b", "server h2", "c"]),
            ("a\nb\n10.0.0.2\n1\n2\n3\n4\n", vec!["b", "10.0.0.2", "1", "2", MORE]),
            ("h22\n1\n2\n3\n4\n\u{1b}\n", vec!["1", "2", "3", "4", "\u{fffd}"]),
            ("h2 AGE-SECRET-KEY-1ABC\n", vec!["h2 [hidden]"]),
            ("", vec![]),
        ] {
            assert_eq!(read(content.into()).files[0].lines.as_deref().unwrap(), lines);
        }
    }

    #[test]
    fn incomplete_answer_is_ignored() {
        assert_eq!(Collected::read(b"\n{\"exports\": []}\n"), None);
    }
}
