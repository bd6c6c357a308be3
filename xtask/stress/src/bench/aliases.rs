//! The former names of the benchmark rows, such as `S7`. Scripts may still use them, on the command
//! line and to find a row in the JSON output.

/// Each alias, and the name of its row.
const ALIASES: [(&str, &str); 29] = [
    ("S1", "apply"),
    ("S2", "no-op"),
    ("S3", "chain"),
    ("S4", "fan"),
    ("S5", "random"),
    ("S6", "start"),
    ("S7", "repair"),
    ("S8", "busy"),
    ("S9", "idle"),
    ("S11", "export"),
    ("S12", "many-exports"),
    ("G14", "one-change"),
    ("A1", "form"),
    ("A1-crowd", "form-crowd"),
    ("A1-random", "form-random"),
    ("A2", "second-agent"),
    ("A6", "joiner-hangs"),
    ("A7", "leader-fails"),
    ("A7-disk", "disk-stalls"),
    ("A8", "resize"),
    ("A10", "stop"),
    ("A11", "rolling-restart"),
    ("A12", "cold-restart"),
    ("A22", "agent-killed"),
    ("A25", "many-agents"),
    ("A26", "soak"),
    ("A27", "deploy"),
    ("A28", "deploy-memory"),
    ("G16", "short-timeouts"),
];

/// Returns the name of the row that `name` selects. `name` may be an alias.
pub(super) fn resolve(name: &str) -> &str {
    ALIASES.iter().find(|(alias, _)| *alias == name).map_or(name, |(_, row)| row)
}

/// Returns the value of the JSON key `scenario` for a line of the table: `S7 p50` for `repair p50`.
pub(super) fn scenario(label: &str) -> String {
    let (name, detail) = label.split_at(label.find([' ', '/']).unwrap_or(label.len()));
    let Some((alias, _)) = ALIASES.iter().find(|(_, row)| *row == name) else {
        return label.to_owned();
    };
    if detail.is_empty() || ["chain", "fan", "random"].contains(&name) {
        format!("{alias} {label}")
    } else {
        format!("{alias}{detail}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scenario_in_json_keeps_its_former_value() {
        for (label, former) in [
            ("apply", "S1 apply"),
            ("apply durable", "S1 durable"),
            ("no-op", "S2 no-op"),
            ("no-op calls", "S2 calls"),
            ("chain", "S3 chain"),
            ("fan again", "S4 fan again"),
            ("random/flat", "S5 random/flat"),
            ("busy export p50", "S8 export p50"),
            ("export last p50", "S11 last p50"),
            ("one-change idle", "G14 idle"),
            ("containers p50", "containers p50"),
            ("instructions", "instructions"),
        ] {
            assert_eq!(scenario(label), former);
        }
    }
}
