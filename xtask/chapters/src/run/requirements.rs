//! What a chapter needs before it runs: the right program, permission, an image, and the features
//! of this machine that `cargo xtask doctor` reports.

use std::time::Duration;

use serde::Deserialize;

use super::cluster;
use crate::document::{Chapter, Need};
use crate::project::{Project, inputs};
use lab::paths::{self, Exit};
use lab::ui::Ui;
use lab::{Packages, Software, surroundings};

/// Time limit for `cargo xtask doctor`. That command starts one or two containers to test the
/// kernel's features.
const LIMIT: Duration = Duration::from_secs(60);

/// The results of `cargo xtask doctor`.
#[derive(Clone, Debug, Default, Deserialize)]
pub(crate) struct Machine {
    findings: Vec<Finding>,
}

#[derive(Clone, Debug, Deserialize)]
struct Finding {
    what: String,
    fine: bool,
    text: String,
}

/// Fails if this program cannot run the chapter, or if the user has not allowed that.
pub(crate) fn check_allowed(project: &Project, chapter: &Chapter) -> anyhow::Result<()> {
    let (header, at) = (&chapter.header, chapter.source.at(0));
    if header.needs_toolkit() && surroundings::get().toolkit.is_none() {
        let text = format!(
            "{at}: the nodes of this chapter run quorate; run `cargo xtask book` in a clone of \
             quorate, or remove the keys for the agent from its header"
        );
        return Err(Exit::error(Exit::MISSING, text));
    }
    for path in header.machines.iter().flat_map(|machines| &machines.programs) {
        if !inputs::locate(project, chapter, path).is_file() {
            let text = format!("{at}: the program {path} is missing; build it first");
            return Err(Exit::error(Exit::MISSING, crate::document::problem::printable(&text)));
        }
    }
    let directory = header.machines.as_ref().and_then(|machines| machines.directory.as_ref());
    if let Some(path) = directory.filter(|path| !inputs::locate(project, chapter, path).is_dir()) {
        let full = inputs::locate(project, chapter, path);
        let text = format!("{at}: header key `directory`: {} is no directory", full.display());
        return Err(Exit::error(Exit::ABSENT, crate::document::problem::printable(&text)));
    }

    let mut risks = Vec::new();
    let mut flags = Vec::new();
    if header.has_systemd() && !project.allows_systemd {
        risks.push(
            "nodes with systemd get the capability SYS_ADMIN, with which their commands could \
             control this machine",
        );
        flags.push("--allow-systemd");
    }
    if header.has_net_admin() && !project.allows_net_admin {
        risks.push(
            "nodes with `net_admin` get the capability NET_ADMIN, which opens more of this \
             machine's kernel to their commands",
        );
        flags.push("--allow-net-admin");
    }
    if !flags.is_empty() {
        let text =
            format!("{at}: {}; if you trust the book, pass {}", risks.join("; "), flags.join(" "));
        return Err(Exit::error(Exit::USAGE, text));
    }
    Ok(())
}

/// Identifies the image of a chapter's nodes. Builds it if that is needed. An error about its
/// software names the line of the header.
pub(crate) fn image(project: &Project, chapter: &Chapter, ui: Ui) -> anyhow::Result<String> {
    let Some(machines) = &chapter.header.machines else { return lab::image_key() };
    let mut names = machines.packages.clone();
    names.retain(|name| !machines.offered.contains(name));
    if machines.ssh {
        names.extend(lab::SSH_PACKAGES.map(str::to_owned));
    }

    let software = match &machines.image {
        Some(name) => Software::Image(name.clone()),
        None => Software::Debian(Packages {
            names: names.into_iter().collect(),
            offered: machines.offered.clone(),
            files: machines
                .package_files
                .iter()
                .map(|path| inputs::locate(project, chapter, path))
                .collect(),
        }),
    };
    lab::machine_image(&software, ui).map_err(|error| error.context(chapter.source.at(0)))
}

/// Runs the checks of `cargo xtask doctor`.
pub(crate) fn probe_machine() -> anyhow::Result<Machine> {
    let words = ["doctor", "--json"].map(str::to_owned);
    let output = cluster::run_self(&words, "none", paths::root(), &[], LIMIT, &|_| {})?;
    let line = output.lines.iter().find(|line| line.starts_with('{'));
    let text = line.ok_or_else(|| anyhow::anyhow!("doctor: {}", output.lines.join(" ")))?;
    Ok(serde_json::from_str(text)?)
}

impl Machine {
    /// Why this machine does not meet a requirement. `None` if it does.
    pub(crate) fn lacks(&self, need: Need) -> Option<String> {
        let what = need.name();
        match self.findings.iter().find(|one| one.what == what) {
            Some(one) if one.fine => None,
            Some(one) => Some(one.text.clone()),
            None => Some(format!("cargo xtask doctor does not report `{what}`")),
        }
    }

    /// Versions of the container engine, of its API, and of the kernel that nodes run on.
    pub(crate) fn engine(&self) -> Option<&str> {
        let found = self.findings.iter().find(|one| one.what == "engine" && one.fine);
        found.map(|one| one.text.as_str())
    }

    /// The faults that this machine can inject. Each entry names a fault and how it is injected.
    pub(crate) fn faults(&self) -> Vec<String> {
        let known = |one: &&Finding| {
            Need::ALL.iter().any(|(name, need)| *need != Need::Engine && one.what == *name)
        };
        let had = self.findings.iter().filter(known).filter(|one| one.fine);
        had.map(|one| format!("{} {}", one.what, one.text)).collect()
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn unmet_requirement_is_reported_with_its_reason() {
        let text = r#"{"schema": 1, "findings": [
            {"what": "engine", "fine": true, "needed": true, "text": "20.10, API 1.41, amd64"},
            {"what": "delay", "fine": false, "needed": false, "text": "no delay: no netem"},
            {"what": "partition", "fine": true, "needed": false, "text": "by routes"}]}"#;
        let machine: Machine = serde_json::from_str(text).expect("reads");
        assert_eq!(machine.lacks(Need::Partition), None);
        assert_eq!(machine.lacks(Need::Delay).as_deref(), Some("no delay: no netem"));
        assert!(machine.lacks(Need::Rate).is_some_and(|why| why.contains("`rate`")));
        assert_eq!(machine.engine(), Some("20.10, API 1.41, amd64"));
        assert_eq!(machine.faults(), ["partition by routes"]);
    }
}
