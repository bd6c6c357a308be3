//! Reads the fields of a `line`, and reports those that contradict each other.

use std::sync::Arc;

use super::plan::{Position, Search, Wanted};
use crate::kind::fields::Reader;
use crate::kind::line_pattern::{LinePattern, LineTemplate};

/// Stands for `BEGIN` and `END` in `marker`.
const MARK: &str = "{mark}";

pub(super) fn read(reader: &mut Reader<'_>) -> Wanted {
    let mut present = reader.present();
    let content = reader.raw("content").unwrap_or_default();
    let mut lines = read_lines(reader, &content, present);
    reader.at_most_one(&["regexp", "marker"]);

    let mut search = read_pattern_search(reader, &lines, present);
    if let Some(marker) = reader.text("marker") {
        // As in Ansible, a template that gives no text removes its block.
        if content.is_empty() {
            present = false;
            lines.clear();
        }
        add_markers(reader, marker, &mut lines);
        search = Search::Markers;
    }

    Wanted {
        lines,
        present,
        trim: reader.flag("trim"),
        search,
        position: read_position(reader),
        first_match: reader.flag("firstmatch"),
        blocks_in_file: Arc::default(),
    }
}

fn read_lines(reader: &mut Reader<'_>, content: &str, present: bool) -> Vec<String> {
    let has_search = reader.text("regexp").or(reader.text("marker")).is_some();
    if !reader.has("content") && (present || !has_search) {
        let message = "a `line` resource needs `content`".to_owned();
        reader.refuse("content", message, "add the line, for instance `content: a=b`");
    }

    let mut lines = Vec::from_iter(content.lines().map(str::to_owned));
    if lines.is_empty() {
        lines.push(String::new());
    }
    if lines.iter().any(|line| line.contains('\r')) {
        let message = "`content` has a carriage return inside a line".to_owned();
        reader.refuse("content", message, "remove it");
    }
    lines
}

fn read_pattern_search(reader: &mut Reader<'_>, lines: &[String], present: bool) -> Search {
    if reader.flag("backrefs") {
        reader.need(&["backrefs"], "regexp");
    }
    let Some(pattern) = read_pattern(reader, "regexp") else { return Search::Content };
    if lines.len() > 1 {
        let message = "`content` has several lines, so `regexp` would add them again in every run";
        reader.refuse("content", message.to_owned(), "use `marker` instead of `regexp`");
    }
    if !present || !reader.flag("backrefs") {
        return Search::Pattern(pattern);
    }

    match LineTemplate::parse(&lines[0], &pattern) {
        Ok(template) => Search::Rewrite(pattern, template),
        Err(error) => {
            let help = r"write `\1` or `\g<1>` for the first group, and `\\` for a backslash";
            reader.refuse("content", error.to_string(), help);
            Search::Pattern(pattern)
        }
    }
}

fn read_pattern(reader: &mut Reader<'_>, field: &'static str) -> Option<LinePattern> {
    let refuse = |error, reader: &mut Reader<'_>| {
        let help = "use plain groups, and put a backslash before a sign that stands for itself";
        reader.refuse(field, format!("`{field}` is not a usable pattern: {error}"), help);
    };
    LinePattern::parse(reader.text(field)?).map_err(|error| refuse(error, reader)).ok()
}

fn add_markers(reader: &mut Reader<'_>, marker: &str, lines: &mut Vec<String>) {
    let marker = marker.trim_end_matches(['\r', '\n']);
    if !marker.contains(MARK) || marker.contains(['\r', '\n']) {
        let message = format!("`marker` must be one line that contains `{MARK}`");
        reader.refuse("marker", message, "write a comment in quotes, such as \"# {mark} backup\"");
    }

    let [begin, end] = ["BEGIN", "END"].map(|word| marker.replace(MARK, word));
    if lines.iter().any(|line| [begin.trim_ascii(), end.trim_ascii()].contains(&line.trim_ascii()))
    {
        let message = "`content` contains a marker of its own block".to_owned();
        reader.refuse("content", message, "remove that line; the agent adds the markers");
    }
    lines.insert(0, begin);
    lines.push(end);
}

fn read_position(reader: &mut Reader<'_>) -> Position {
    reader.at_most_one(&["insertafter", "insertbefore"]);
    let position = match [reader.text("insertafter"), reader.text("insertbefore")] {
        [Some("BOF"), _] | [_, Some("BOF")] => Some(Position::Start),
        [Some("EOF"), _] | [None, None] => None,
        [Some(_), _] => read_pattern(reader, "insertafter").map(Position::After),
        [_, Some(_)] => read_pattern(reader, "insertbefore").map(Position::Before),
    };
    position.unwrap_or(Position::End)
}
