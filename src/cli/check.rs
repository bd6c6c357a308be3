//! `quorate check FILE` lists all mistakes in a graph file.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, IsTerminal, Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use serde_json::json;

use crate::agent::graph_file::read;
use crate::agent::tell;
use crate::diag::{self, Diagnostic, Severity};
use crate::graph::{Program, ResourceSpec};
use crate::ident::counted;
use crate::kind::file::template::{self, Review};
use crate::spec::Value;
use crate::yaml;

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
    let (text, findings) = match read::read(&args.file) {
        Ok(text) => {
            let parsed = yaml::parse_strictly(&text);
            let (program, mut findings) = read::locate_beside(&args.file, parsed);
            findings.extend(program.iter().flat_map(|program| templates(program, &args.file)));
            diag::sort(&mut findings);
            (text, findings)
        }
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

/// Reads and checks the template files of a graph file. Each template is reported once.
fn templates(program: &Program, graph_file: &Path) -> Vec<Diagnostic> {
    let folder = std::path::absolute(graph_file).unwrap_or_default();
    let folder = folder.parent().unwrap_or(Path::new("/"));
    let (mut seen, mut found) = (BTreeSet::new(), Vec::new());
    for resource in &program.resources {
        // A path is still relative if the file is missing, which is already reported.
        let path = template_of(resource).filter(|path| path.starts_with('/') && seen.insert(*path));
        let Some(path) = path.map(Path::new) else { continue };
        let name = path.strip_prefix(folder).unwrap_or(path).display().to_string();
        match read_template(path) {
            Ok(text) => found.extend(diagnostics(resource, &name, template::review(&text, None))),
            // The file may exist only on the hosts, or another resource may create it.
            Err(why) => found.push(Diagnostic::warning(
                resource.place(Some("template")),
                format!("{}: the template {name} was not checked: {why}", resource.id),
            )),
        }
    }
    found
}

fn read_template(path: &Path) -> io::Result<Vec<u8>> {
    // Opening a pipe would block.
    if !path.metadata()?.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    let mut text = Vec::new();
    File::open(path)?.take(template::TEXT_BYTES_MAX as u64 + 1).read_to_end(&mut text)?;
    Ok(text)
}

/// The path of the template file that a resource renders on its own host.
pub(super) fn template_of(resource: &ResourceSpec) -> Option<&str> {
    let is_hidden = resource.export.as_ref().is_some_and(|export| export.hidden);
    match resource.fields.get("template") {
        Some(Value::Str(path)) if !is_hidden => Some(path),
        _ => None,
    }
}

/// Reports the mistakes in the template file `name` at the resource that uses it.
pub(super) fn diagnostics(resource: &ResourceSpec, name: &str, review: Review) -> Vec<Diagnostic> {
    let (id, place) = (&resource.id, resource.place(Some("template")));
    let error =
        |why| Diagnostic::error(place, format!("{id}: cannot render the template {name}: {why}"));
    let warning = |why| Diagnostic::warning(place, format!("{id}: in the template {name}, {why}"));
    review.errors.into_iter().map(error).chain(review.warnings.into_iter().map(warning)).collect()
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
    let text = read::read(file)?;
    let (program, findings) = read::check(file, &text);
    Ok(Checked { text, program, findings })
}

/// Reads and checks a file with collect rules. Returns its name, its text and the findings.
fn load_rules(file: &Path, graph: &str) -> Result<(String, String, Vec<Diagnostic>), String> {
    let text = read::read(file)?;
    let mut findings = yaml::rules_strictly(&text).1;
    findings.extend(read::clash(graph, &text));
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
