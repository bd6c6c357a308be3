//! Keeps `purge` from deleting collected files after the agent has lost track of them.
//!
//! `purge` cleans a directory by removing every file that is not in the graph. But the graph may
//! lack resources that this host collected earlier. This can happen if the state directory was
//! lost, or if the agent restarts without `--collect`.
//!
//! To detect these cases, this module records in the state directory whether the host has collected
//! exports. While the graph may be incomplete, `purge` spares old files. A file is old if it
//! existed at the first run of `purge`. Newer files are still removed.

use std::path::Path;

use quorate_base::ident::HostName;
use quorate_base::state_file::{Survives, write_from_task};
use quorate_resources::graph::Collected;

/// The file in the state directory that records whether this host has ever collected exports.
const FILE: &str = "heard";
/// [`FILE`] contains this line if this host has collected exports of other hosts.
const OTHERS: &str = "others";
/// [`FILE`] contains this line if this host has collected an export while running with `--collect`.
const RULES: &str = "--collect";

/// Records whether this host has ever collected an export from another host. Also records whether
/// any export was collected while the `--collect` option was set. Both facts cover the time since
/// the state directory was created.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct CollectedBefore {
    /// Whether this host has collected exports of other hosts.
    others: bool,
    /// Whether any export was ever collected while the `--collect` option was set.
    by_option: bool,
    /// Whether the agent now runs without `--collect`.
    without_option: bool,
}

impl CollectedBefore {
    /// Loads the record that earlier runs of the agent saved in the state directory. The parameter
    /// `rules` says whether the agent now runs with `--collect`.
    pub(crate) fn recall(state_dir: &Path, rules: bool) -> Self {
        let found = std::fs::read_to_string(state_dir.join(FILE)).unwrap_or_default();
        let says = |wanted: &str| found.lines().any(|line| line == wanted);
        CollectedBefore { others: says(OTHERS), by_option: says(RULES), without_option: !rules }
    }

    fn render(self) -> String {
        let lines = [(self.others, OTHERS), (self.by_option, RULES)];
        lines.iter().filter(|(said, _)| *said).map(|(_, line)| format!("{line}\n")).collect()
    }

    /// Whether `purge` can safely remove every file that is not in the graph.
    ///
    /// Purging is unsafe if previously collected files may be missing from the graph. So this
    /// method returns false in either of these cases:
    /// - The agent used the `--collect` option to get exports in the past, but now runs without it.
    /// - The host has collect rules (`collects` is true), but has no record of any export from
    ///   another host. The state directory may have been lost, along with all such records.
    pub(crate) fn is_sure(self, collects: bool) -> bool {
        let lost_option = self.by_option && self.without_option;
        !lost_option && (self.others || !collects)
    }
}

/// Records that this host has collected the given resources. The parameter `before` is updated with
/// two facts:
/// - whether the host has ever collected from another host,
/// - whether the host has ever collected while running with `--collect`.
///
/// Changes are also saved in the state directory, unless `noop` is set.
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
    if let Err(error) = write_from_task(&path, now.render().into(), Survives::PowerFailure).await {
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
