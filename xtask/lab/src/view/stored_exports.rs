//! The exports in the store of a test cluster.

use serde_json::Value;

use super::collected::shortened;
use super::details::without_secrets;
use super::observation::plain;
use quorate_protocol::snapshot::{EXPORTS_MAX, ExportReport};

/// Prints what [`read`] expects. The arguments select the agent. Only the list of one channel has
/// the lifetimes, so the list of all exports just supplies the channels.
pub(super) const QUESTION: &str = r#"echo; set -f
ask() { timeout -s KILL 10 quorate exports list --json "$@"; }
all=$(ask "$@") || exit
for channel in $(printf %s "$all" | grep -o '"channel":"[^"]*"' | cut -d '"' -f 4 | sort -u); do
    ask --channel="$channel" "$@" || exit
done
echo true"#;

/// Reads the output of [`QUESTION`]. `None` unless it is complete.
pub(super) fn read(output: &[u8]) -> Option<Vec<ExportReport>> {
    let mut exports = Vec::new();
    for document in serde_json::Deserializer::from_slice(output).into_iter::<Value>() {
        let document = document.ok()?;
        if document == true {
            return Some(exports.iter().take(EXPORTS_MAX).map(as_shown).collect());
        }
        let rows = document["exports"]["rows"].as_array()?;
        exports.extend(rows.iter().filter_map(ExportReport::of_row));
    }
    None
}

/// Makes the texts of an export safe to show.
pub(super) fn as_shown(export: &ExportReport) -> ExportReport {
    ExportReport {
        from: plain(&export.from),
        id: plain(&export.id),
        value: export.value.as_deref().map(|value| shortened(&without_secrets(value))),
        lifetime: export.lifetime,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_complete_list_of_live_exports_counts() {
        let row = |state| {
            json!({"from": "h1", "kind": "value", "name": "a", "life": "10s", "state": state,
                "fields": {"any": "key AGE-SECRET-KEY-1ABC"}})
        };
        let list = json!({"exports": {"rows": [row("live"), row("gone")]}});
        assert_eq!(read(format!("\n{list}\n").as_bytes()), None);

        let exports = read(format!("\n{list}\ntrue\n").as_bytes());
        let wanted =
            json!({"from": "h1", "id": "value[a]", "value": "key [hidden]", "lifetime": 10});
        assert_eq!(json!(exports), json!([wanted]));
    }
}
