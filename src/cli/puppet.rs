//! The flags for Puppet, and the compilation that `check` and `graph` share.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_agent::puppet::program_at;
use quorate_base::diag::{Diagnostic, Severity, Sources, Span};
use quorate_engine::graph::Program;
use quorate_engine::graph::catalog::{self, Splice};
use quorate_fleet::ask::plain;
use quorate_fleet::connection::block_on;
use quorate_fleet::findings::Findings;
use quorate_kinds::builtin::puppet::Worker;
use quorate_kinds::builtin::puppet::catalog::{Installation, Problem, Setup};

#[derive(clap::Args)]
#[group(skip)]
pub(super) struct Flags {
    /// Path of `puppet` [default: search PATH and /opt/puppetlabs/bin]
    #[arg(
        long,
        global = true,
        env = "QUORATE_PUPPET",
        value_name = "PROGRAM",
        help_heading = "Puppet"
    )]
    puppet: Option<PathBuf>,
    /// Directories with Puppet modules, separated by `:`
    #[arg(
        long,
        global = true,
        env = "QUORATE_MODULEPATH",
        value_name = "DIRS",
        help_heading = "Puppet"
    )]
    modulepath: Option<String>,
}

/// Whether a path is a manifest or an environment. What was a graph file before stays one.
pub(super) fn is_code(path: &Path) -> bool {
    let is_manifest = !path.is_dir() && path.extension().is_some_and(|end| end == "pp");
    (is_manifest || path.join("manifests").is_dir()) && !quorate_fleet::paths::has_graph(path)
}

impl Flags {
    pub(super) fn installation(&self) -> Installation {
        Installation { program: self.puppet.clone(), modulepath: self.modulepath.clone() }
    }

    /// Compiles the code for this machine. There is no program after an error.
    pub(super) fn compile(&self, path: &Path) -> Result<(Option<Program>, Findings), String> {
        let declared = Arc::new(program_at(path)?);
        let host = nix::unistd::gethostname().unwrap_or_default().to_string_lossy().into_owned();
        let setup = Setup { installation: self.installation(), host, ..Setup::default() };
        let inputs = catalog::inputs(&declared, setup).unwrap_or_default();
        let splice = Splice {
            declared,
            inputs,
            worker: Worker::new(false),
            terms: Arc::default(),
            compilation: catalog::Compilation::Pending,
        };
        let compiled =
            block_on(async { Ok(splice.worker.compile(&splice.inputs, Arc::default()).await) });
        let mut findings = Findings::default();
        let program = compiled.map_err(|error| error.sentence)?.and_then(|holder| {
            holder
                .catalog
                .warnings
                .iter()
                .for_each(|it| add(&mut findings, Severity::Warning, it, path));
            splice.with(&holder.catalog).map_err(|found| Problem::new(found.message))
        });
        Ok((program.map_err(|it| add(&mut findings, Severity::Error, &it, path)).ok(), findings))
    }
}

fn add(findings: &mut Findings, severity: Severity, problem: &Problem, path: &Path) {
    let file = problem.file.as_ref().map_or(path, Path::new);
    let text = std::fs::read_to_string(file).unwrap_or_default();
    let span = problem.line.map_or_else(Span::default, |line| {
        let column = problem.column.unwrap_or(1).max(1);
        let above: usize =
            text.split_inclusive('\n').take(line.saturating_sub(1)).map(str::len).sum();
        let start =
            above + text[above..].chars().take(column - 1).map(char::len_utf8).sum::<usize>();
        Span { start, end: start, line, column }
    });
    let here = std::env::current_dir().unwrap_or_default();
    let sources = Sources::of(&file.strip_prefix(here).unwrap_or(file).display().to_string(), text);
    let found = Diagnostic { severity, ..Diagnostic::error(span, plain(&problem.message)) };
    findings.add(None, &Arc::new(sources), &[found]);
}
