//! Records in the state directory whether this host has ever collected exports of other hosts.
//!
//! A directory with `purge` removes everything that the graph does not name. If the state directory
//! is lost or `--collect` is omitted, the graph may lack the resources of other hosts. The files
//! collected earlier then look unmanaged. So, until the host collects exports again, the purge
//! keeps all files that existed at its first run.

use std::path::Path;

use crate::graph::Collected;
use crate::ident::HostName;
use crate::state_file::{Survives, write_from_task};

/// The name of the record file in the state directory.
const FILE: &str = "heard";
/// The file contains this line if this host has collected exports of other hosts.
const OTHERS: &str = "others";
/// The file contains this line if this host has collected exports while `--collect` was set.
const RULES: &str = "--collect";

/// The sources that this host has collected from since its state directory was created.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct CollectedBefore {
    /// Whether this host has collected exports of other hosts.
    others: bool,
    /// Whether rules of `--collect` have selected any exports.
    by_option: bool,
    /// Whether the agent now runs without `--collect`.
    without_option: bool,
}

impl CollectedBefore {
    /// Reads the record that earlier agents left in the state directory. `rules` says whether this
    /// agent was started with `--collect`.
    pub(crate) fn recall(state_dir: &Path, rules: bool) -> Self {
        let found = std::fs::read_to_string(state_dir.join(FILE)).unwrap_or_default();
        let says = |wanted: &str| found.lines().any(|line| line == wanted);
        CollectedBefore { others: says(OTHERS), by_option: says(RULES), without_option: !rules }
    }

    fn render(self) -> String {
        let lines = [(self.others, OTHERS), (self.by_option, RULES)];
        lines.iter().filter(|(said, _)| *said).map(|(_, line)| format!("{line}\n")).collect()
    }

    /// Whether a file that is not in the graph is certainly unmanaged. The answer is false if the
    /// file could have been collected earlier, from an export that is now missing.
    pub(crate) fn is_sure(self, collects: bool) -> bool {
        let lost_option = self.by_option && self.without_option;
        !lost_option && (self.others || !collects)
    }
}

/// Updates the record when this host first collects an export of another host, or first collects an
/// export while `--collect` is set. With `noop`, nothing is written to the state directory.
pub(in crate::agent) async fn note(
    before: &mut CollectedBefore,
    collected: &[Collected],
    me: &HostName,
    state_dir: &Path,
    noop: bool,
) {
    let foreign = |one: &Collected| one.from.iter().any(|host| host != me);
    let now = CollectedBefore {
        others: before.others || collected.iter().any(foreign),
        by_option: before.by_option || (!before.without_option && !collected.is_empty()),
        ..*before
    };
    if now == *before {
        return;
    }
    *before = now;
    if noop {
        return;
    }
    let path = state_dir.join(FILE);
    if let Err(error) = write_from_task(&path, now.render().into(), Survives::Restart).await {
        tracing::warn!(path = %path.display(), %error, "cannot update a state file");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn purge_is_sure_once_exports_were_collected_by_the_same_rules() {
        let dir = tempfile::tempdir().unwrap();
        let recall = |rules| CollectedBefore::recall(dir.path(), rules);
        assert!(recall(false).is_sure(false), "there are no rules");
        assert!(!recall(false).is_sure(true), "the state may be lost");
        let all = CollectedBefore { others: true, ..recall(false) };
        std::fs::write(dir.path().join(FILE), all.render()).unwrap();
        assert_eq!(recall(false), all);
        assert!(all.is_sure(true));
        let all = CollectedBefore { by_option: true, ..all };
        std::fs::write(dir.path().join(FILE), all.render()).unwrap();
        assert!(recall(true).is_sure(true));
        assert!(!recall(false).is_sure(false), "--collect is missing");
    }
}
