//! Finds the installed tools that the agent is compared with. For each tool, prepares a command
//! that applies the workload once.

use std::ffi::OsString;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use anyhow::Context;

use super::site::BenchSite;
use super::workload;
use super::workload::Shape;

/// The language that a tool reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Language {
    Quorate,
    /// The format of mgmt, which quorate reads too.
    Mgmt,
    Cfengine,
    Puppet,
    Salt,
}

/// A configuration management tool whose speed is measured: quorate or one of its competitors.
#[derive(Clone, Debug)]
pub(super) struct Tool {
    /// The tool's name in the result tables.
    pub(super) name: &'static str,
    pub(super) language: Language,
    pub(super) program: PathBuf,
    /// The maximum number of files for this tool. On larger workloads, the tool would take minutes,
    /// so the benchmark skips it. The flag `--all-peers` lifts this limit for all tools.
    pub(super) most: usize,
}

/// The tools that quorate is compared with. Each entry has the tool's name, its configuration
/// language, its executable, the package to install, and a file limit. By default, the benchmark
/// skips a tool if the number of files in the workload exceeds the tool's limit.
const PEERS: [(&str, Language, &str, &str, usize); 3] = [
    ("cfengine", Language::Cfengine, "cf-agent", "Debian package cfengine3", 100_000),
    ("puppet", Language::Puppet, "puppet", "Debian package puppet-agent", 1000),
    ("salt", Language::Salt, "salt-call", "PyPI package salt", 1000),
];

/// The installed tools, and a message for each missing one.
pub(super) fn peers() -> (Vec<Tool>, Vec<String>) {
    let (mut found, mut missing) = (Vec::new(), Vec::new());
    for (name, language, program, package, most) in PEERS {
        match on_path(program) {
            Some(program) => found.push(Tool { name, language, program, most }),
            None => {
                missing.push(format!("{name} is skipped: `{program}` is not installed ({package})"))
            }
        }
    }
    (found, missing)
}

/// Finds a program in `PATH`.
pub(super) fn on_path(program: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH")?;
    std::env::split_paths(&path).map(|folder| folder.join(program)).find(|it| it.is_file())
}

impl Tool {
    /// Describes quorate as one of the tools to benchmark. `program` is the path of the agent.
    pub(super) fn quorate(program: &Path) -> Tool {
        let program = program.to_owned();
        Tool { name: "quorate", language: Language::Quorate, program, most: usize::MAX }
    }

    /// Writes the workload into `folder`. Returns the command that applies it to `target`.
    pub(super) fn prepare(
        &self,
        shape: Shape,
        n: usize,
        folder: &Path,
        target: &Path,
    ) -> anyhow::Result<Vec<OsString>> {
        let (file, text) = match self.language {
            Language::Quorate => {
                return self.command(&BenchSite { shape, n, target }.write(folder, "")?, folder);
            }
            Language::Mgmt => ("site.yaml", workload::mgmt(n, target)),
            Language::Cfengine => ("main.cf", workload::cfengine(shape, n, target)),
            Language::Puppet => ("main.pp", workload::puppet(shape, n, target)),
            Language::Salt => ("states/work.sls", workload::salt(shape, n, target)),
        };
        let file = folder.join(file);
        fs::create_dir_all(file.parent().unwrap_or(folder)).context("cannot make a folder")?;
        fs::write(&file, text).context("cannot write the workload")?;
        // cf-agent rejects policies that other users can write.
        fs::set_permissions(&file, Permissions::from_mode(0o600))?;
        self.command(&file, folder)
    }

    fn command(&self, file: &Path, folder: &Path) -> anyhow::Result<Vec<OsString>> {
        let mut command = vec![self.program.clone().into_os_string()];
        command.extend(self.arguments(file, folder)?);
        Ok(command)
    }

    fn arguments(&self, file: &Path, folder: &Path) -> anyhow::Result<Vec<OsString>> {
        let text = |words: &[&str]| words.iter().map(OsString::from).collect::<Vec<_>>();
        let mut arguments = match self.language {
            Language::Quorate | Language::Mgmt => once(folder),
            Language::Cfengine => text(&["-K", "-f"]),
            Language::Puppet => {
                let mut all = text(&["apply", "--color=false"]);
                for part in ["var", "conf", "run", "log"] {
                    all.push(format!("--{part}dir={}/{part}", folder.display()).into());
                }
                all
            }
            Language::Salt => {
                let conf = folder.join("conf");
                fs::create_dir_all(&conf).context("cannot make a folder")?;
                let at = folder.display();
                let minion = format!(
                    "file_client: local\nid: bench\nroot_dir: {at}/root\nlog_level: \
                     warning\nstate_output: terse\nstate_verbose: false\nfile_roots:\n  base:\n    \
                     - {at}/states\n"
                );
                fs::write(conf.join("minion"), minion)?;
                let mut all = text(&["--local", "-c"]);
                all.push(conf.into());
                all.extend(text(&["--retcode-passthrough", "state.apply", "work"]));
                return Ok(all);
            }
        };
        arguments.push(file.into());
        Ok(arguments)
    }
}

/// Arguments for an agent that exits once it has converged. The caller appends the path of the
/// graph file.
fn once(folder: &Path) -> Vec<OsString> {
    let mut all: Vec<OsString> = vec!["run".into(), "--prefix".into()];
    all.push(folder.join("state").into());
    let rest = ["--no-watch", "--converged-timeout", "0", "yaml"];
    all.extend(rest.map(OsString::from));
    all
}
