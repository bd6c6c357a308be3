//! `quorate check` lists the mistakes in a site or a graph file.

mod deadlocks;
mod layout;

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde_json::json;

use super::flags::{self, Flag, Shared as _};
use super::inventory::{self, Listed};
use super::outcome::{CommandResult, Completed};
use quorate_agent::graph_file::directory::{AskedPaths, read_mcl, read_site};
use quorate_agent::graph_file::read;
use quorate_base::diag::{self, Diagnostic, Severity, Sources};
use quorate_base::facts::Facts;
use quorate_base::ident::{HostName, counted};
use quorate_base::secrets::age::SecretFlaw;
use quorate_base::stderr::tell;
use quorate_engine::graph::{self, Program};
use quorate_exchange::deploys::SITE_FILE;
use quorate_fleet::CommandError;
use quorate_fleet::findings::{Finding, Findings, diagnostics, has_colour, template_of};
use quorate_fleet::plan::idle_rules;
use quorate_kinds::builtin::file::template;
use quorate_kinds::shared::validate::set_of;
use quorate_site::expand::{self, Memo, Roles};
use quorate_site::yaml;
use quorate_template::matching::ThisHost;

const HELP: &str = "\
Examples:
  quorate check                       check the site in this directory
  quorate check site/                 check another site, or one graph file
  quorate host list --json > hosts.json
  quorate check --hosts hosts.json    check the site for your real hosts

The command needs no cluster. It works out the resources for each host, group and host selector \
(such as a label) that the site mentions, and looks for mistakes such as cycles and conflicts. If \
a mistake would only affect a host that is in two groups at once, you get a warning. To find \
mistakes that depend on the facts and labels of your real hosts, pass --hosts or run \
`quorate plan`.

The command treats a .mcl file, or a directory with main.mcl or metadata.yaml, as a program in \
mcl, the language of mgmt. It evaluates the program for this machine, without running the commands \
that the program reads values from.

The command treats a .pp file, or a directory with manifests/, as Puppet code, and lets Puppet \
compile it for this machine. Compiling applies nothing, but does run Puppet's facts and functions.

Exit codes:
  0  there are no errors, although there may be warnings
  1  the site has an error, or cannot be read
  2  invalid command line, or no site in the current directory";

/// Arguments of `check`.
#[derive(clap::Args)]
#[command(after_help = HELP)]
pub(super) struct Args {
    /// The directory of a site, or a graph file [default: the current directory]
    #[arg(value_name = "SITE")]
    file: Option<PathBuf>,
    /// Also check this file of rules for collecting other hosts' exports, as used by
    /// `quorate run --collect`
    #[arg(long, value_name = "FILE")]
    collect: Option<PathBuf>,
    /// Check the site for the hosts in this file, which contains the output of `quorate host list
    /// --json`
    #[arg(long, value_name = "FILE")]
    hosts: Option<PathBuf>,
    /// Print the findings as JSON
    #[arg(shared = Flag::Json)]
    json: bool,
    #[command(flatten)]
    puppet: super::puppet::Flags,
}

/// Prints the findings. The exit code is 1 if there are errors.
pub(super) fn run(args: &Args) -> CommandResult {
    let file = subject(args.file.as_deref())?;
    let checked = check_all(args, &file).map_err(CommandError::failed)?;
    let (mut out, mut errors) = (String::new(), 0);
    for (name, findings) in &checked {
        let wrong = findings.iter().filter(|finding| finding.diagnostic.is_error()).count();
        errors += wrong;
        if args.json {
            continue;
        }
        tell(findings.report(|_| true).1);
        match wrong {
            0 => out.push_str(&format!("{name}: ok\n")),
            _ => tell(format_args!("{name}: {}\n", counted(wrong, "error"))),
        }
    }
    if args.json {
        let all: Vec<_> = checked.iter().flat_map(|(_, it)| it.iter()).map(finding_json).collect();
        let name = file.display().to_string();
        out = format!("{}\n", json!({"v": 1, "file": name, "errors": errors, "findings": all}));
    }
    Ok(Completed::text(out).failed_if(errors > 0))
}

/// The path to check. For a part of a role, that is its whole site.
fn subject(given: Option<&Path>) -> Result<PathBuf, CommandError> {
    let path = flags::site(given)?;
    if super::puppet::is_code(&path) || quorate_fleet::paths::is_program(&path) {
        return Ok(path);
    }
    Ok(layout::site_around(&path).map_err(CommandError::failed)?.unwrap_or(path))
}

/// Returns the name and the findings of the file or directory, and those of the rules.
fn check_all(args: &Args, file: &Path) -> Result<Vec<(String, Findings)>, String> {
    let hosts = args.hosts.as_deref().map(inventory::of_file).transpose()?.unwrap_or_default();
    let (mut findings, mut graph) = (Findings::default(), String::new());
    let is_puppet = super::puppet::is_code(file);
    if is_puppet {
        findings = args.puppet.compile(file)?.1;
    }
    let is_mcl = !is_puppet && quorate_fleet::paths::is_program(file);
    if is_mcl {
        check_mcl(file, &hosts, &mut findings)?;
    }
    for path in graph_files(file).into_iter().filter(|_| !is_puppet && !is_mcl) {
        graph = read_graph(&path)?;
        if expand::is_site(&graph) {
            let own = |host: &&Listed| graph_file(file, Some(&host.me.host)) == path;
            check_site(&path, graph.clone(), hosts.iter().filter(own), &mut findings);
            continue;
        }
        let (program, mut found) = read::locate_beside(&path, yaml::parse_strictly(&graph));
        found.extend(program.iter().flat_map(|program| templates(program, &path)));
        found.extend(misordered_sets(
            program.as_ref().filter(|_| !found.iter().any(Diagnostic::is_error)),
            &any_host(),
        ));
        found.extend(program.iter().flat_map(|program| deadlocks::of_graph(program, &any_host())));
        diag::sort(&mut found);
        findings.add(
            None,
            &Arc::new(Sources::of(&path.display().to_string(), graph.clone())),
            &found,
        );
    }
    if file.is_dir() && !is_puppet && !is_mcl {
        layout::check_size(file, &hosts, &mut findings);
    }
    findings.refuse_mistakes();
    let mut all = vec![(file.display().to_string(), findings)];
    if let Some(path) = &args.collect {
        let (name, text, mut findings) =
            (path.display().to_string(), read::read(path)?, Findings::default());
        let mut found = yaml::rules_strictly(&text).1;
        found.extend(read::clash(&graph, &text));
        findings.add(None, &Arc::new(Sources::of(&name, text)), &found);
        all.push((name, findings));
    }
    Ok(all)
}

/// Makes a preview for each of `hosts`, or else for this machine.
fn check_mcl(path: &Path, hosts: &[Listed], findings: &mut Findings) -> Result<(), String> {
    let reading = read_mcl(path, AskedPaths::default())?;
    findings.add(None, &reading.sources, &reading.findings);
    let Some(source) = reading.source else { return Ok(()) };
    let name = || HostName::parse(nix::unistd::gethostname().ok()?.to_str()?).ok();
    let own =
        hosts.is_empty().then(|| Listed::like_this_machine(name().unwrap_or(any_host().host)));
    let memo = &mut Memo::default();
    for host in hosts.iter().chain(&own) {
        findings.add(
            own.is_none().then_some(&host.me.host),
            &reading.sources,
            &on_host(&source, host, memo),
        );
    }
    Ok(())
}

fn on_host(source: &expand::Source, host: &Listed, memo: &mut Memo) -> Vec<Diagnostic> {
    let expansion = source.for_host(host.host(), memo);
    [expansion.findings, misordered_sets(expansion.program.as_deref(), &host.me)].concat()
}

fn check_site<'h>(
    path: &Path,
    text: String,
    hosts: impl Iterator<Item = &'h Listed>,
    findings: &mut Findings,
) {
    // A role that this file does not use may belong to the graph file of another host.
    let is_alone = path.parent().is_some_and(|folder| graph_files(&folder.join(".")).len() == 1);
    let roles = if is_alone { Roles::All } else { Roles::Reviewed };
    let reading = read_site(path, text, roles, AskedPaths::default());
    findings.add(None, &reading.sources, &reading.findings);
    let (Some(source), memo) = (reading.source, &mut Memo::default()) else { return };
    if !source.export_mistakes().is_empty() {
        return findings.add(None, &reading.sources, source.export_mistakes());
    }
    let empty = source.secret_mistakes(&|secret| SecretFlaw::of_encrypted(&secret.encrypted));
    findings.add(None, &reading.sources, &empty);
    let hosts: Vec<&Listed> = hosts.collect();
    if source.has_rule() {
        findings.add(None, &reading.sources, &deadlocks::of_site(&source, &hosts, is_alone));
    }
    // With several graph files, each may export what another collects.
    if source.has_rule() && is_alone {
        let hosts = Vec::from_iter(hosts.iter().map(|host| host.host()));
        idle_rules::of_site(&source, &hosts, &quorate_agent::facts::read(), findings);
    }
    if is_alone {
        layout::check_unread_files(path, &source, findings);
    }
    if hosts.is_empty() {
        check_imagined_hosts(path, &source, &reading.findings, findings);
        let host = expand::Host { me: &any_host(), facts: &Facts::default(), private: None };
        let program = source.for_host(host, memo).program;
        findings.add(None, &reading.sources, &misordered_sets(program.as_deref(), host.me));
    }
    for host in hosts {
        findings.add(Some(&host.me.host), &reading.sources, &on_host(&source, host, memo));
    }
}

/// Expands a site for the hosts that it describes. `known` has the findings that need no host.
fn check_imagined_hosts(
    path: &Path,
    source: &expand::Source,
    known: &[Diagnostic],
    findings: &mut Findings,
) {
    let has_own_graph = |host: &HostName| {
        let own = path.with_file_name(format!("{host}.yaml"));
        own != path && own.is_file()
    };
    for expand::SurveyFinding { diagnostic, hosts } in source.survey(&has_own_graph) {
        if !diagnostic.is_error() && known.iter().any(|it| it.span == diagnostic.span) {
            continue;
        }
        findings.add(None, source.sources(), [&diagnostic]);
        for host in &hosts {
            findings.add(Some(host), source.sources(), [&diagnostic]);
        }
    }
}

/// A host that gets only what all hosts get.
fn any_host() -> ThisHost {
    ThisHost::new(HostName::parse("any-host").expect("the name is valid"))
}

/// Finds the resources between two members of a `validate` set. Only the whole graph shows them.
fn misordered_sets(program: Option<&Program>, host: &ThisHost) -> Vec<Diagnostic> {
    let has_set = |it: &&Program| it.resources.iter().any(|it| set_of(&it.fields).is_some());
    let errors =
        program.filter(has_set).and_then(|it| graph::compile(&it.on_host(host), &[]).err());
    errors.unwrap_or_default()
}

/// The graph file that a host takes from a directory. Any other path is itself the graph file.
pub(super) fn graph_file(path: &Path, host: Option<&HostName>) -> PathBuf {
    let own = host.map(|host| path.join(format!("{host}.yaml"))).filter(|own| own.is_file());
    let shared = || Some(path.join(SITE_FILE)).filter(|shared| shared.exists());
    own.or_else(shared).unwrap_or_else(|| path.to_owned())
}

/// Reads the file that [`graph_file`] has chosen. A directory is one that has no graph file.
pub(super) fn read_graph(path: &Path) -> Result<String, String> {
    if path.is_dir() {
        let next = layout::help_for_directory(path);
        return Err(format!("{} is a directory without {SITE_FILE}; {next}", path.display()));
    }
    read::read(path)
}

/// All graph files of a directory. Any other path is itself the graph file.
pub(super) fn graph_files(path: &Path) -> BTreeSet<PathBuf> {
    let is_graph = |path: &PathBuf| {
        let is_yaml = path.extension().is_some_and(|extension| extension == "yaml");
        path.ends_with(SITE_FILE) || (is_yaml && layout::has_graph_name(path))
    };
    let entries = std::fs::read_dir(path).into_iter().flatten().flatten();
    let found: BTreeSet<PathBuf> = entries.map(|entry| entry.path()).filter(is_graph).collect();
    if found.is_empty() { BTreeSet::from([path.to_owned()]) } else { found }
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

/// Reads a graph file, and prints its findings. A site is expanded for `host`. The error has no
/// sentence if the findings say what is wrong.
pub(super) fn program(
    path: &Path,
    host: impl FnOnce() -> Result<Listed, String>,
) -> Result<(Program, Arc<Sources>), CommandError> {
    read_program(path, host, |_| {})
}

/// Like [`program`], but a mistake is an error.
pub(super) fn program_to_apply(
    path: &Path,
    host: impl FnOnce() -> Result<Listed, String>,
) -> Result<(Program, Arc<Sources>), CommandError> {
    read_program(path, host, |findings| {
        diag::refuse_mistakes(findings);
    })
}

fn read_program(
    path: &Path,
    host: impl FnOnce() -> Result<Listed, String>,
    judge: fn(&mut [Diagnostic]),
) -> Result<(Program, Arc<Sources>), CommandError> {
    let path = &graph_file(path, None);
    let name = path.display().to_string();
    let text = if quorate_fleet::paths::is_program(path) {
        None
    } else {
        Some(read_graph(path).map_err(CommandError::failed)?)
    };
    let (program, mut findings, sources) = if text.as_deref().is_none_or(expand::is_site) {
        let mut reading = read_source(path, text).map_err(CommandError::failed)?;
        let mut program = None;
        if let Some(source) = &reading.source {
            let expansion =
                source.for_host(host().map_err(CommandError::failed)?.host(), &mut Memo::default());
            reading.findings.extend(expansion.findings);
            program = expansion.program.map(Arc::unwrap_or_clone);
        }
        (program, reading.findings, reading.sources)
    } else {
        let text = text.unwrap_or_default();
        let (program, findings) = read::check(path, &text);
        (program, findings, Arc::new(Sources::of(&name, text)))
    };
    judge(&mut findings);
    let errors = print_in(&name, &sources, &findings);
    program
        .filter(|_| errors == 0)
        .map(|program| (program, sources))
        .ok_or_else(CommandError::already_printed)
}

/// Compiles the site whose graph file has this text. Without one, `path` is a program in mcl.
pub(super) fn read_source(path: &Path, text: Option<String>) -> Result<expand::Reading, String> {
    match text {
        Some(text) => Ok(read_site(path, text, Roles::Reviewed, AskedPaths::default())),
        None => read_mcl(path, AskedPaths::default()),
    }
}

/// Prints the findings and returns the number of errors.
pub(super) fn print(name: &str, text: &str, findings: &[Diagnostic]) -> usize {
    print_in(name, &Sources::of(name, text.to_owned()), findings)
}

/// Like [`print`], for findings about several files.
pub(super) fn print_in(name: &str, sources: &Sources, findings: &[Diagnostic]) -> usize {
    let errors = findings.iter().filter(|one| one.is_error()).count();
    tell(sources.render(findings, has_colour()));
    if errors > 0 {
        tell(format_args!("{name}: {}\n", counted(errors, "error")));
    }
    errors
}

fn finding_json(finding: &Finding) -> serde_json::Value {
    let one = finding.shown();
    let severity = match one.severity {
        Severity::Error => "error",
        Severity::Mistake | Severity::Warning => "warning",
    };
    let mut json = json!({
        "file": finding.file(), "severity": severity,
        "message": one.message, "line": one.span.line, "column": one.span.column, "help": one.help,
    });
    if !finding.hosts.is_empty() {
        json["hosts"] = json!(finding.hosts);
    }
    json
}
