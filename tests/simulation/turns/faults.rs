//! What goes wrong, and what the operator does, until the faults end.

use super::Shop;
use super::backend::{Quality, Release};
use quorate::locks::waiting_key;
use quorate::store::{Op, Txn};

/// After this many seconds without a sign of life, a host is offline.
pub(super) const CLAIM_LEASE: u64 = 10;

impl Shop {
    pub(super) fn suffer(&mut self) {
        let Shop { dice, cluster, backends, operator, balancer, .. } = self;
        let at = dice.index(backends.len());
        let backend = &mut backends[at];
        let what = match dice.below(300) {
            0..12 => {
                use Quality::{Bad, Good, Rejected, Slow};
                let quality = [Good, Good, Bad, Bad, Slow, Rejected][dice.index(6)];
                let release = operator.new_release(quality);
                return operator.deploy(release, dice, cluster);
            }
            12 => return operator.deploy_other_change(dice, cluster),
            13..16 => return operator.roll_back(dice, cluster),
            16 => {
                cluster.is_database_down = true;
                "the database fails"
            }
            17..19 => {
                cluster.is_stalled = true;
                "the store stalls"
            }
            19..21 => {
                backend.lose_power();
                "it loses power"
            }
            21..24 => {
                backend.kill_agent();
                "its agent is killed"
            }
            24..26 => {
                backend.is_hung = true;
                "its service hangs until a restart"
            }
            26 => {
                backend.is_damaged = true;
                "its machine breaks"
            }
            27..29 => {
                backend.is_in_maintenance = true;
                "maintenance begins"
            }
            29..31 => {
                backend.owes_restart |= backend.is_powered();
                "drift is repaired"
            }
            31 => {
                balancer.stalled_until = cluster.now + dice.below(20);
                "the balancer stalls"
            }
            32..62 if cluster.is_stalled || cluster.is_database_down => {
                cluster.is_stalled = false;
                cluster.is_database_down = false;
                "the store and the database work"
            }
            62..130 if backend.mend(cluster) => "it is mended",
            _ => return,
        };
        cluster.note(format_args!("-- {}: {what}", backend.name));
    }

    /// Ends all faults, and deploys a good release. A hung service stays hung.
    pub(super) fn recover(&mut self) -> Release {
        self.cluster.note(format_args!("-- the faults end"));
        self.cluster.is_stalled = false;
        self.cluster.is_database_down = false;
        self.balancer.stalled_until = 0;
        for backend in &mut self.backends {
            backend.mend(&self.cluster);
        }
        let release = self.operator.new_release(Quality::Good);
        self.operator.deploy(release, &mut self.dice, &mut self.cluster);
        release
    }

    pub(super) fn expire_leases(&mut self) {
        let cluster = &mut self.cluster;
        if cluster.is_stalled {
            return;
        }
        let now = cluster.now;
        for (name, _) in cluster.claims.extract_if(.., |_, heard| *heard + CLAIM_LEASE < now) {
            let then = vec![Op::Delete { key: waiting_key(&name) }];
            cluster.store.txn(Txn { when: Vec::new(), then });
            cluster.exports.remove(&name);
        }
    }
}
