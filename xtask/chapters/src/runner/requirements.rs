//! The features of this machine, as `cargo xtask doctor` reports them.

use std::time::Duration;

use serde::Deserialize;

use super::stage;
use crate::chapter::header::Need;
use lab::paths;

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

/// Runs the checks of `cargo xtask doctor`.
pub(crate) fn ask() -> anyhow::Result<Machine> {
    let words = ["doctor", "--json"].map(str::to_owned);
    let output = stage::run_self(&words, "none", paths::root(), &[], LIMIT)?;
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
