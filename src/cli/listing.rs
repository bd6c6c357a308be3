//! The table of resources for `quorate status`, and the filter for its rows.

use std::time::{SystemTime, UNIX_EPOCH};

use serde::Deserialize;
use serde_json::Value;

use super::request::table;
use quorate_base::colour::{Palette, Tone};
use quorate_protocol::status::{ResourceStatus, State, Status};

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

    /// Removes the resources that do not match the filter from a status. Works on the document, so
    /// that keys which this version does not know are kept.
    pub(super) fn apply(&self, document: &mut Value) {
        if self.is_set()
            && let Some(Value::Array(resources)) = document.get_mut("resources")
        {
            resources
                .retain(|entry| self.shows(&Deserialize::deserialize(entry).unwrap_or_default()));
        }
    }

    fn shows(&self, resource: &ResourceStatus) -> bool {
        let id = &resource.id;
        let fits = self.pattern.as_deref().is_none_or(|pattern| matches_pattern(pattern, id));
        fits && (!self.failed || resource.is_failed_or_blocked())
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
pub(super) fn render(status: &Status, filter: &Filter, now_ms: u64) -> String {
    let mut rows = vec![["STATE", "SINCE", "RETRY", "FROM", "RESOURCE", ""].map(str::to_owned)];
    for resource in status.resources.iter().filter(|resource| filter.shows(resource)) {
        let ago = resource.since_ms.map(|then| span(now_ms.saturating_sub(then)));
        let retry = resource.next_retry_ms.map(|then| span(then.saturating_sub(now_ms)));
        let from = names(&resource.from);
        let waits = names(&resource.blocked_by);
        let waits = (!waits.is_empty()).then(|| format!("waits for {waits}"));
        let message = [&resource.error, &resource.note, &resource.warning, &resource.outcome];
        let message =
            message.into_iter().find_map(Option::as_deref).map(replace_control_characters);
        let state = replace_control_characters(&or_dash(&resource.state));
        rows.push([
            Palette::stdout().paint(resource.state.known().map_or(Tone::Changed, tone), state),
            ago.unwrap_or_else(|| "-".to_owned()),
            retry.unwrap_or_else(|| "-".to_owned()),
            if from.is_empty() { "local".to_owned() } else { from },
            replace_control_characters(&or_dash(&resource.id)),
            message.or(waits).unwrap_or_default(),
        ]);
    }
    format!("\n{}", table(&rows))
}

pub(super) fn tone(state: State) -> Tone {
    match state {
        State::Ok => Tone::Good,
        State::Failed | State::Blocked => Tone::Bad,
        _ => Tone::Changed,
    }
}

/// Formats a value of the status. Returns `-` if the agent did not send the value.
pub(super) fn or_dash(value: &impl ToString) -> String {
    let text = value.to_string();
    if text.is_empty() { "-".to_owned() } else { text }
}

fn names(names: &[String]) -> String {
    replace_control_characters(&names.join(", "))
}

/// Replaces control characters. Otherwise, text from another host could send escape sequences to
/// the terminal or insert line breaks.
pub(super) fn replace_control_characters(text: &str) -> String {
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
        let table = render(&Status::from_json(&status), &Filter::default(), 0);
        let row = table.lines().last().unwrap();
        assert!(row.starts_with("would-change") && row.ends_with("content written"), "{table}");
    }

    #[test]
    fn resource_row_shows_state_age_retry_origin_and_error() {
        let status = json!({"resources": [
            {"id": "file[/a]", "state": "failed", "error": "no \u{1b}space", "from": ["h2", "h3"],
             "since_ms": 10_000, "next_retry_ms": 75_000},
            {"id": "noop[n]", "state": "ok", "error": null, "from": [], "since_ms": 14_999,
             "next_retry_ms": null, "outcome": "done"}]});
        assert_eq!(
            render(&Status::from_json(&status), &Filter::default(), 15_000),
            "\nSTATE   SINCE  RETRY  FROM    RESOURCE\n\
             failed  5s     1m     h2, h3  file[/a]  no \u{fffd}space\n\
             ok      0s     -      local   noop[n]   done\n"
        );
        let failed = Filter { failed: true, ..Filter::default() };
        assert!(!render(&Status::from_json(&status), &failed, 0).contains("noop"));
    }
}
