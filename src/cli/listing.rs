//! The table of resources for `quorate status`, and the filter for its rows.

use std::fmt::Write;
use std::time::{SystemTime, UNIX_EPOCH};

use serde_json::Value;

use crate::agent::executor::outcome::planned;

/// A filter that limits which resources `quorate status` shows.
#[derive(Clone, Debug, Default)]
pub(super) struct Filter {
    /// Only resources whose id matches this pattern.
    pub(super) pattern: Option<String>,
    /// Only resources that failed or are blocked.
    pub(super) failed: bool,
}

impl Filter {
    /// Whether the filter hides anything.
    pub(super) fn is_set(&self) -> bool {
        self.failed || self.pattern.is_some()
    }

    /// Removes from `status` the resources that do not match the filter.
    pub(super) fn apply(&self, status: &mut Value) {
        if let Some(all) = status["resources"].as_array_mut() {
            all.retain(|one| self.shows(one));
        }
    }

    fn shows(&self, one: &Value) -> bool {
        let id = one["id"].as_str().unwrap_or_default();
        let fits = self.pattern.as_deref().is_none_or(|pattern| matches_pattern(pattern, id));
        fits && (!self.failed || matches!(one["state"].as_str(), Some("failed" | "blocked")))
    }
}

/// Whether the text matches the pattern. `*` matches any text.
fn matches_pattern(pattern: &str, text: &str) -> bool {
    let Some((first, rest)) = pattern.split_once('*') else { return pattern == text };
    let Some(mut text) = text.strip_prefix(first) else { return false };
    let mut parts: Vec<&str> = rest.split('*').collect();
    let last = parts.pop().unwrap_or_default();
    for part in parts {
        match text.find(part) {
            Some(at) => text = &text[at + part.len()..],
            None => return false,
        }
    }
    text.ends_with(last)
}

/// The current Unix time in milliseconds.
pub(super) fn now_ms() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(now.as_millis()).unwrap_or(u64::MAX)
}

/// Formats the resource table. The columns are state, time in that state, next retry, origin, id,
/// and an error or other note.
pub(super) fn render(status: &Value, filter: &Filter, now_ms: u64) -> String {
    let mut rows = vec![["STATE", "SINCE", "RETRY", "FROM", "RESOURCE"].map(str::to_owned)];
    let mut notes = vec![String::new()];
    let all = status["resources"].as_array().into_iter().flatten();
    for one in all.filter(|one| filter.shows(one)) {
        let ago = one["since_ms"].as_u64().map(|then| span(now_ms.saturating_sub(then)));
        let retry = one["next_retry_ms"].as_u64().map(|then| span(then.saturating_sub(now_ms)));
        let from = names(&one["from"]);
        rows.push([
            word(one, "state"),
            ago.unwrap_or_else(|| "-".to_owned()),
            retry.unwrap_or_else(|| "-".to_owned()),
            if from.is_empty() { "local".to_owned() } else { from },
            word(one, "id"),
        ]);
        let waits = names(&one["blocked_by"]);
        let waits = (!waits.is_empty()).then(|| format!("waits for {waits}"));
        let outcome = one["outcome"].as_str().map(|what| match one["state"].as_str() {
            Some("would-change") => planned(what),
            _ => what.to_owned(),
        });
        let message = one["error"].as_str().or(outcome.as_deref()).map(replace_control_characters);
        notes.push(message.or(waits).unwrap_or_default());
    }
    let width = |column: usize| rows.iter().map(|row| row[column].chars().count()).max();
    let widths: [usize; 5] = std::array::from_fn(|column| width(column).unwrap_or(0));
    let mut out = String::from("\n");
    for (row, note) in rows.iter().zip(notes) {
        let cells: Vec<String> =
            row.iter().zip(widths).map(|(cell, width)| format!("{cell:<width$}")).collect();
        // Writing to a string cannot fail.
        let _written = writeln!(out, "{}", format!("{}  {note}", cells.join("  ")).trim_end());
    }
    out
}

fn word(one: &Value, key: &str) -> String {
    replace_control_characters(one[key].as_str().unwrap_or("-"))
}

fn names(list: &Value) -> String {
    let names: Vec<&str> =
        list.as_array().into_iter().flatten().filter_map(Value::as_str).collect();
    replace_control_characters(&names.join(", "))
}

/// Replaces control characters. Otherwise, text from another host could send escape sequences to
/// the terminal or insert line breaks.
fn replace_control_characters(text: &str) -> String {
    text.replace(char::is_control, "\u{fffd}")
}

/// Formats milliseconds as whole seconds, minutes, hours or days. For example, 150 seconds become
/// `2m`.
pub(super) fn span(ms: u64) -> String {
    let seconds = ms / 1000;
    match seconds {
        0..60 => format!("{seconds}s"),
        60..3_600 => format!("{}m", seconds / 60),
        3_600..86_400 => format!("{}h", seconds / 3_600),
        _ => format!("{}d", seconds / 86_400),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_star_matches_any_text() {
        for (pattern, id, expected) in [
            ("file[/a]", "file[/a]", true),
            ("file[/a", "file[/a]", false),
            ("file[*", "file[/a]", true),
            ("*[/a]", "file[/a]", true),
            ("*", "", true),
            ("f*a*]", "file[/a/b]", true),
            ("f*b*b]", "file[/b]", false),
            ("file[/a*a]", "file[/a]", false),
            ("*.?", "a.b", false),
        ] {
            assert_eq!(matches_pattern(pattern, id), expected, "{pattern} {id}");
        }
    }

    #[test]
    fn planned_change_is_not_shown_as_done() {
        let status = json!({"resources": [
            {"id": "file[/a]", "state": "would-change", "outcome": "content written"}]});
        let table = render(&status, &Filter::default(), 0);
        assert!(table.ends_with("file[/a]  content would be written\n"), "{table}");
    }

    #[test]
    fn resource_row_shows_state_age_retry_origin_and_error() {
        let status = json!({"resources": [
            {"id": "file[/a]", "state": "failed", "error": "no \u{1b}space", "from": ["h2", "h3"],
             "since_ms": 10_000, "next_retry_ms": 75_000},
            {"id": "noop[n]", "state": "ok", "error": null, "from": [], "since_ms": 14_999,
             "next_retry_ms": null, "outcome": "done"}]});
        assert_eq!(
            render(&status, &Filter::default(), 15_000),
            "\nSTATE   SINCE  RETRY  FROM    RESOURCE\n\
             failed  5s     1m     h2, h3  file[/a]  no \u{fffd}space\n\
             ok      0s     -      local   noop[n]   done\n"
        );
        let failed = Filter { failed: true, ..Filter::default() };
        assert!(!render(&status, &failed, 0).contains("noop"));
    }
}
