//! Claims the controller role by writing the key `controller`. An agent keeps the role until
//! another agent overwrites that key.

use std::time::{Duration, Instant};

use crate::etcd_store::EtcdStore;
use crate::leader::writes::{self, LeaderClaim};
use crate::records::keys::{self, ControllerRecord};
use crate::runtime::{Context, fault};
use crate::topology::Topology;
use quorate_base::store::{Store, StoreError};

/// A host does not become the controller if its own etcd takes longer than this for a read.
const MAX_READ_TIME: Duration = Duration::from_secs(1);

/// Tries to make this agent the controller. Returns `None` if it has not reserved its host name, if
/// another agent was faster, or if reading `topology` took too long.
pub(super) async fn claim_role(
    agent: &Context,
    store: &EtcdStore,
    topology: &Topology,
    read_at: Instant,
) -> Result<Option<LeaderClaim>, StoreError> {
    let Some(name_claim) = *agent.signals.claim.borrow() else { return Ok(None) };
    let lease = name_claim.lease;
    let wanted = ControllerRecord {
        v: keys::VERSION,
        host: agent.host.clone(),
        instance: agent.instance.clone(),
        member: topology.local_member.member,
        term: topology.local_member.term,
    };

    let current = topology.records.controller.as_ref();
    if let Some(current) = current
        && current.record == wanted
        && current.lease == Some(lease)
    {
        return Ok(Some(LeaderClaim { revision: current.revision }));
    }
    if read_at.elapsed() > MAX_READ_TIME {
        return Ok(None);
    }

    let current_revision = current.map(|current| current.revision);
    let committed = store.txn(writes::control(&wanted, current_revision, lease)).await?;
    if committed.applied {
        tracing::info!(term = wanted.term, "this host now controls the cluster's membership");
        fault::point("claims");
        return Ok(Some(LeaderClaim { revision: committed.revision }));
    }
    if !committed.repeated {
        return Ok(None);
    }

    // Perhaps an earlier attempt succeeded, but the store's answer was lost.
    let stored = store.range(&keys::controller()).await?;
    let own_entry = stored.entries.iter().find(|entry| {
        let has_wanted_record =
            entry.key == keys::controller() && entry.value == keys::write(&wanted);
        has_wanted_record && entry.lease == Some(lease)
    });
    Ok(own_entry.map(|entry| LeaderClaim { revision: entry.revision }))
}
