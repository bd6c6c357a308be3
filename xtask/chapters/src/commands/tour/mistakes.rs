//! Lets the node's own `quorate check` judge a file that the reader has edited.

use std::path::Path;

use serde::Deserialize;

use super::protocol::Mistake;
use lab::project::AGENT;

/// The page shows at most so many findings.
const FINDINGS_MAX: usize = 50;

#[derive(Deserialize)]
struct Checked {
    findings: Vec<Finding>,
}

#[derive(Deserialize)]
struct Finding {
    file: String,
    severity: Severity,
    message: String,
    line: usize,
    help: Option<String>,
}

#[derive(Deserialize, PartialEq)]
#[serde(rename_all = "snake_case")]
enum Severity {
    Error,
    Warning,
}

/// A script that checks the file at `path`, which the book gives the text `original`. A role or a
/// template is checked with the site above it.
pub(super) fn script(path: &str, original: &str) -> String {
    let file = lab::quoted(path);
    if path.ends_with(".mcl") || original.lines().any(|line| line.starts_with("graph:")) {
        return format!("{AGENT} check --json {file}");
    }
    format!(
        "d={file}; while [ \"${{d%/*}}\" != \"$d\" ]; do d=${{d%/*}}; \
         if [ -f \"$d/site.yaml\" ]; then {AGENT} check --json \"$d\"; break; fi; done"
    )
}

/// Reads the output of [`script`].
pub(super) fn in_output(path: &str, output: &[String]) -> Vec<Mistake> {
    let checked = output.iter().find_map(|line| serde_json::from_str::<Checked>(line).ok());
    let mut mistakes = Vec::new();
    for finding in checked.into_iter().flat_map(|it| it.findings).take(FINDINGS_MAX) {
        let mut text = finding.message;
        if let Some(help) = finding.help {
            text = format!("{text}; {help}");
        }
        let mut line = Some(finding.line.max(1));
        if !Path::new(path).ends_with(&finding.file) {
            text = format!("{}:{}: {text}", finding.file, finding.line);
            line = None;
        }
        mistakes.push(Mistake { line, is_error: finding.severity == Severity::Error, text });
    }
    mistakes
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn only_findings_in_the_edited_file_get_a_line() {
        let output = serde_json::json!({"findings": [
            {"file": "roles/a/role.yaml", "severity": "error", "message": "m", "line": 3,
             "help": "h"},
            {"file": "/shop/site.yaml", "severity": "warning", "message": "w", "line": 7},
        ]});
        let wanted = [
            Mistake { line: Some(3), is_error: true, text: "m; h".into() },
            Mistake { line: None, is_error: false, text: "/shop/site.yaml:7: w".into() },
        ];
        assert_eq!(in_output("/shop/roles/a/role.yaml", &[output.to_string()]), wanted);
    }
}
