//! `quorate check FILE` lists all mistakes in a graph file.

use std::io::{IsTerminal, Write as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use serde_json::json;

use crate::agent::tell;
use crate::diag::{self, Diagnostic, Severity};
use crate::graph::Program;
use crate::ident::counted;

/// Arguments of `check`.
#[derive(clap::Args)]
pub(super) struct Args {
    /// Graph file
    file: PathBuf,
    /// File with additional collect rules, in the same format as for `quorate run --collect`
    #[arg(long, value_name = "FILE")]
    collect: Option<PathBuf>,
    /// Print the findings as one JSON document
    #[arg(long)]
    json: bool,
}

/// Prints the findings. The exit code is 1 if there are errors.
pub(super) fn run(args: &Args) -> ExitCode {
    let name = args.file.display().to_string();
    let (text, findings) = match load(&args.file) {
        Ok(Checked { text, findings, .. }) => (text, findings),
        Err(failure) => {
            super::print_error(failure);
            return ExitCode::from(super::EXIT_FAILED);
        }
    };
    let side = args.collect.as_deref().map(|rules| load_rules(rules, &text)).transpose();
    let side = match side {
        Ok(side) => side,
        Err(failure) => {
            super::print_error(failure);
            return ExitCode::from(super::EXIT_FAILED);
        }
    };
    let mut out = String::new();
    let errors = if args.json {
        let more = side
            .iter()
            .flat_map(|(name, _, found)| found.iter().map(|one| finding_json(name, one)));
        let errors = count(&findings) + side.as_ref().map_or(0, |(.., found)| count(found));
        let all: Vec<_> = findings.iter().map(|one| finding_json(&name, one)).chain(more).collect();
        let document = json!({"v": 1, "file": name, "errors": errors, "findings": all});
        out = format!("{document}\n");
        errors
    } else {
        let mut errors = print(&name, &text, &findings);
        if errors == 0 {
            out.push_str(&format!("{name}: ok\n"));
        }
        if let Some((name, text, findings)) = &side {
            let wrong = print(name, text, findings);
            if wrong == 0 {
                out.push_str(&format!("{name}: ok\n"));
            }
            errors += wrong;
        }
        errors
    };
    let written = super::exit_after(std::io::stdout().write_all(out.as_bytes()));
    if errors == 0 { written } else { ExitCode::from(super::EXIT_FAILED) }
}

/// The result of checking a graph file. `program` is the parsed file, or `None` if the file has
/// mistakes.
pub(super) struct Checked {
    pub(super) text: String,
    pub(super) program: Option<Program>,
    pub(super) findings: Vec<Diagnostic>,
}

/// Reads a graph file and checks it.
pub(super) fn load(file: &Path) -> Result<Checked, String> {
    let text = crate::agent::graph_file::read::read(file)?;
    let (program, findings) = crate::agent::graph_file::read::check(file, &text);
    Ok(Checked { text, program, findings })
}

/// Reads and checks a file with collect rules. Returns its name, its text and the findings.
fn load_rules(file: &Path, graph: &str) -> Result<(String, String, Vec<Diagnostic>), String> {
    let text = crate::agent::graph_file::read::read(file)?;
    let mut findings = crate::yaml::rules(&text).1;
    findings.extend(crate::agent::graph_file::read::clash(graph, &text));
    Ok((file.display().to_string(), text, findings))
}

/// Prints the findings and returns the number of errors.
pub(super) fn print(name: &str, text: &str, findings: &[Diagnostic]) -> usize {
    let errors = count(findings);
    let colour = std::io::stderr().is_terminal() && std::env::var_os("NO_COLOR").is_none();
    tell(diag::render(name, text, findings, colour));
    if errors > 0 {
        tell(format_args!("{name}: {}\n", counted(errors, "error")));
    }
    errors
}

fn count(findings: &[Diagnostic]) -> usize {
    findings.iter().filter(|one| one.severity == Severity::Error).count()
}

fn finding_json(file: &str, one: &Diagnostic) -> serde_json::Value {
    let severity = match one.severity {
        Severity::Error => "error",
        Severity::Warning => "warning",
    };
    json!({
        "file": file, "severity": severity,
        "message": one.message, "line": one.span.line, "column": one.span.column, "help": one.help,
    })
}
