//! Finds the deployed commits that a deploy would revert.

use std::collections::BTreeMap;

use super::{Change, Checked, Switch};
use crate::fleet::deploy::source::{self, Source};
use crate::fleet::known::Known;
use quorate_base::ident::{HostName, shown};
use quorate_resources::gate::Risk;

impl Checked {
    /// Notes each host that runs a commit which the checkout of the `new` deploy lacks.
    pub(super) fn note_reverted_commits(
        &mut self,
        known: &Known,
        new: &Source,
        change: &Change<'_>,
        switches: &BTreeMap<&HostName, Switch>,
    ) {
        let mut moves: BTreeMap<(u64, Option<u64>), Vec<&HostName>> = BTreeMap::new();
        for (host, switch) in switches.iter().filter(|(_, switch)| switch.is_target) {
            if let Some(before) = switch.before {
                moves.entry((before, switch.after)).or_default().push(host);
            }
        }

        for ((id, next), hosts) in moves {
            let Some(record) = known.deploys.get(id) else { continue };
            let Some(deployed) = &record.git else { continue };
            let next = next.and_then(|next| change.after.get(next));
            if next.is_some_and(|next| next.has_files_of(record)) {
                continue;
            }
            let is_reverted = new.checkout.as_ref().is_some_and(|own| {
                own.commit != deployed.commit && source::lacks(&new.path, &deployed.commit)
            });
            if !is_reverted {
                continue;
            }

            self.warnings += &format!(
                "warning: {} created deploy {id} from commit {:.10}, which is not in your Git \
                 checkout; to keep its changes, run `git pull` first\n",
                shown(&record.by),
                shown(&deployed.commit)
            );
            for host in hosts {
                self.add_harm(
                    host,
                    Risk::RevertsCommit,
                    format!("commit {}", deployed.title()),
                    false,
                );
            }
        }
    }
}
