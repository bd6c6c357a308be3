//! Prepares the commands with which the agent and CFEngine apply the workload once. CFEngine is the
//! fastest tool that does the same work.

use std::ffi::OsString;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use anyhow::Context;

use super::site::BenchSite;
use super::workload;

/// The language that a tool reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Language {
    Quorate,
    /// The format of mgmt, which quorate reads too.
    Mgmt,
    Cfengine,
}

/// A program whose speed is measured.
#[derive(Clone, Debug)]
pub(super) struct Tool {
    /// The tool's name in the result tables.
    pub(super) name: &'static str,
    pub(super) language: Language,
    pub(super) program: PathBuf,
}

impl Tool {
    pub(super) fn quorate(agent: &Path) -> Tool {
        Tool { name: "quorate", language: Language::Quorate, program: agent.to_owned() }
    }

    /// Finds CFEngine, or says that it is missing.
    pub(super) fn cfengine() -> Option<Tool> {
        let Ok(program) = which::which("cf-agent") else {
            eprintln!("skipped CFEngine, because `cf-agent` (Debian: cfengine3) is not in PATH");
            return None;
        };
        Some(Tool { name: "cfengine", language: Language::Cfengine, program })
    }

    /// Writes the workload into `folder`. Returns the command that applies it to `target`.
    pub(super) fn prepare(
        &self,
        n: usize,
        folder: &Path,
        target: &Path,
    ) -> anyhow::Result<Vec<OsString>> {
        let file = match self.language {
            Language::Quorate => BenchSite { n, target }.write(folder)?,
            Language::Mgmt => write(folder.join("site.yaml"), &workload::mgmt(n, target))?,
            Language::Cfengine => write(folder.join("main.cf"), &workload::cfengine(n, target))?,
        };

        let mut command = vec![self.program.clone().into_os_string()];
        if self.language == Language::Cfengine {
            command.extend(["-K", "-f"].map(OsString::from));
        } else {
            command.extend(["run".into(), "--prefix".into(), folder.join("state").into()]);
            command.extend(["--no-watch", "--converged-timeout", "0", "yaml"].map(OsString::from));
        }
        command.push(file.into());
        Ok(command)
    }
}

fn write(file: PathBuf, text: &str) -> anyhow::Result<PathBuf> {
    fs::write(&file, text).context("cannot write the workload")?;
    // cf-agent rejects policies that other users can write.
    fs::set_permissions(&file, Permissions::from_mode(0o600))?;
    Ok(file)
}
