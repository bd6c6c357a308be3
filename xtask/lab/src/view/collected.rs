//! The files that a host has made from exports, as far as the dashboard shows them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use regex::Regex;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::details::without_secrets;
use super::observation::{is_default, plain};
use quorate_protocol::snapshot::FileReport;

/// Prints what [`Collected::read`] expects. The arguments select the agent. The empty line shows
/// that the command has started.
pub(super) const QUESTION: &str = r#"echo; timeout -s KILL 10 quorate graph --json "$@""#;

/// How many files of one host the dashboard has.
pub(super) const FILES_MAX: usize = 6;
/// How many lines of a file it shows, and how many characters of a line.
const LINES_MAX: usize = 6;
const LINE_MAX: usize = 120;
/// Stands for what is left out.
const MORE: &str = "…";

static ADDRESS: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"\b\d+\.\d+\.\d+\.\d+\b").expect("a constant that compiles"));

/// What one host collects.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Collected {
    /// The exports that it uses, by exporting host. Only recordings of 0.10 have this, and they
    /// have no list of the store's exports.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) exports: BTreeMap<String, Vec<String>>,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) files: Vec<FileExcerpt>,
}

/// A part of a collected file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct FileExcerpt {
    pub(super) id: String,
    pub(super) path: String,
    /// Whether it comes from one export. Otherwise a rule gathers it.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) is_single: bool,
    /// `None` if the content is private or unknown.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) lines: Option<Vec<String>>,
    /// If the content is unknown: the first hosts that have entries in the file.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) from: Vec<String>,
    /// The number of further such hosts.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) others: usize,
}

impl FileExcerpt {
    /// A file of a real host.
    pub(super) fn of_report(report: &FileReport) -> FileExcerpt {
        FileExcerpt {
            id: plain(&report.id),
            path: plain(&report.path),
            from: report.from.iter().map(|host| plain(host)).collect(),
            others: report.hosts.saturating_sub(report.from.len()),
            ..FileExcerpt::default()
        }
    }

    /// The last part of the path.
    pub(super) fn name(&self) -> &str {
        self.path.rsplit('/').next().unwrap_or_default()
    }
}

impl Collected {
    /// Reads the output of [`QUESTION`]. `None` unless it is complete.
    pub(super) fn read(output: &[u8]) -> Option<Collected> {
        let graph: Value = serde_json::from_slice(output).ok()?;
        let items = |key: &str| graph[key].as_array().into_iter().flatten();
        let text = |value: &Value| plain(value.as_str().unwrap_or_default());

        let mut files = Vec::new();
        for file in items("gathered").chain(items("collected")).take(FILES_MAX) {
            let resource = items("resources").find(|resource| resource["id"] == file["id"]);
            let exporters = resource.and_then(|resource| resource["from"].as_array());
            let exporters = exporters.into_iter().flatten().filter_map(Value::as_str).collect();
            files.push(FileExcerpt {
                id: text(&file["id"]),
                path: text(&file["path"]),
                is_single: items("collected").any(|single| single["id"] == file["id"]),
                lines: file["content"].as_str().map(|content| excerpt(content, &exporters)),
                ..FileExcerpt::default()
            });
        }
        Some(Collected { files, ..Collected::default() })
    }
}

/// Selects the lines that come from the exports. Such a line usually names an exporting host or an
/// address. If none does, the end of the file is the best guess.
fn excerpt(content: &str, exporters: &BTreeSet<&str>) -> Vec<String> {
    let content = without_secrets(content);
    let lines = Vec::from_iter(content.lines().map(str::trim).filter(|line| !line.is_empty()));
    let names_exporter = |line: &&str| {
        let mut words = line.split(|c: char| !c.is_alphanumeric() && !"-_.".contains(c));
        words.any(|word| exporters.contains(word))
    };
    let first = lines.iter().position(names_exporter);
    let first = first.or_else(|| lines.iter().position(|line| ADDRESS.is_match(line)));
    let start = first.unwrap_or(lines.len().saturating_sub(LINES_MAX));

    let mut shown = Vec::from_iter(lines[start..].iter().take(LINES_MAX).map(|it| shortened(it)));
    if start + LINES_MAX < lines.len() {
        let left_out = lines.len() - start - (LINES_MAX - 1);
        shown[LINES_MAX - 1] = format!("{MORE} {left_out} more lines");
    }
    shown
}

/// One line of limited length.
pub(super) fn shortened(text: &str) -> String {
    plain(&String::from_iter(text.chars().take(LINE_MAX)))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn read(content: Value) -> Collected {
        let graph = json!({
            "resources": [{"id": "file[page]", "from": ["h2"]}],
            "gathered": [{"id": "file[page]", "path": "/page", "content": content}],
        });
        Collected::read(format!("\n{graph:#}\n").as_bytes()).unwrap()
    }

    #[test]
    fn excerpt_begins_at_the_first_collected_line() {
        for (content, lines) in [
            ("a\nb\n\n  server h2\nc\n", vec!["server h2", "c"]),
            ("a\n1.0.0.2\n1\n2\n3\n4\n5\n6", vec!["1.0.0.2", "1", "2", "3", "4", "… 2 more lines"]),
            ("h22\n0\n1\n2\n3\n4\n\u{1b}\n", vec!["0", "1", "2", "3", "4", "\u{fffd}"]),
            ("h2 AGE-SECRET-KEY-1ABC\n", vec!["h2 [hidden]"]),
            ("", vec![]),
        ] {
            assert_eq!(read(content.into()).files[0].lines.as_deref().unwrap(), lines);
        }
    }

    #[test]
    fn incomplete_answer_is_ignored() {
        assert_eq!(Collected::read(b"\n{\"resources\": ["), None);
    }
}
