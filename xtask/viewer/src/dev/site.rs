//! Has the agent's program check and pack the user's site.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;

use anyhow::Context as _;
use lab::paths::Exit;
use serde::Deserialize;

use super::Args;
use crate::trial;

/// A version of the site that has passed the check.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Site {
    pub(super) plan: Plan,
    pub(super) archive: Vec<u8>,
}

#[derive(Clone, PartialEq, Eq, Deserialize)]
pub(super) struct Plan {
    /// The labels of each host.
    pub(super) hosts: BTreeMap<String, BTreeMap<String, String>>,
    /// Each package, with the file and the line that name it.
    pub(super) package_places: BTreeMap<String, String>,
    /// The kinds that cannot run in a container.
    pub(super) untested_kinds: Vec<String>,
    /// One line for each host name that is probably misspelt.
    #[serde(default)]
    pub(super) warnings: Vec<String>,
}

pub(super) struct Mistake {
    pub(super) text: String,
    /// Whether the command line is to blame, and not a file.
    pub(super) is_usage: bool,
}

impl Site {
    pub(super) fn read(agent: &Path, args: &Args) -> anyhow::Result<Result<Site, Mistake>> {
        let mut command = Command::new(agent);
        command.args(["dev", "--pack", "--allow-systemd"]);
        for (flag, values) in [
            ("host", args.host.as_slice()),
            ("hosts", args.hosts.as_slice()),
            ("secret", args.secret.as_slice()),
            ("foreign-package", args.foreign_package.as_slice()),
        ] {
            command.args(values.iter().map(|value| format!("--{flag}={value}")));
        }
        command.arg("--").args(&args.site);

        // In a group of its own, the check gets no Ctrl-C, which would look like a mistake.
        let output = command.process_group(0).output();
        let output = output.with_context(|| format!("cannot start {}", agent.display()))?;
        if !output.status.success() {
            let text = String::from_utf8_lossy(&output.stderr).trim_end().to_owned();
            let is_usage = output.status.code() == Some(Exit::USAGE.into());
            return Ok(Err(Mistake { text, is_usage }));
        }

        let (plan, archive) = trial::read_bundle(&output.stdout)?;
        Ok(Ok(Site { plan, archive: archive.to_vec() }))
    }

    /// Whether a file of the site has one of these names. The files of an editor are no part of it.
    pub(super) fn has_any_file(&self, names: &BTreeSet<OsString>) -> bool {
        let mut archive = tar::Archive::new(self.archive.as_slice());
        let mut entries = archive.entries().into_iter().flatten().flatten();
        entries.any(|entry| {
            let path = entry.path().unwrap_or_default();
            path.file_name().is_some_and(|name| names.contains(name))
        })
    }
}
