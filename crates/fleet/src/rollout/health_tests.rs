//! Tests which deploy a rollback blames for a broken service.

use super::next_deploy;
use quorate_base::ident::HostName;
use quorate_exchange::deploys::health::{BrokenTarget, DeployMemory, findings};
use quorate_exchange::deploys::progress::{KnownHost, KnownHosts};
use quorate_exchange::deploys::{DeployRecord, Deploys};
use quorate_exchange::exports::convergence::ConvergenceRecord;
use quorate_protocol::status::DeployStatus;

/// Tells a story of one host. `+` is a deploy, and `restart` restarts the agent. The other
/// words are reports on the newest deploy: `ok`, `busy`, or the kind of a failed resource.
/// Returns the broken target of a rollback at the end, and the last working deploy.
fn broken_target(story: &str) -> Option<(u64, Option<u64>)> {
    let name = HostName::parse("w1").unwrap();
    let mut deploys = Deploys::default();
    let mut hosts = KnownHosts::new();
    let mut memory = DeployMemory::default();
    for word in ["ok"].into_iter().chain(story.split(' ')) {
        if word == "+" {
            let new = next_deploy(DeployRecord::new("", 0, 0, "ann", 0), &deploys, &hosts);
            deploys = deploys.with(findings(&deploys, &hosts, None)).with([new]);
            continue;
        }
        if word == "restart" {
            memory = DeployMemory::default();
            continue;
        }
        let id = deploys.newest().map(|(id, _)| id);
        let mut status = DeployStatus { follows: true, id, ..DeployStatus::default() };
        if !matches!(word, "ok" | "busy") {
            status.failed = vec![format!("{word}[a]")];
            status.failures = 1;
        }
        let mut record = ConvergenceRecord::new(1, "", word != "busy");
        record.has_worked = memory.observe(&status, record.converged);
        let record = Some(record.with_deploy(status));
        hosts.insert(name.clone(), KnownHost { online: true, record });
    }
    let target = BrokenTarget::of(&[deploys.newest()?.0], &deploys, &hosts)?;
    Some((target.id, target.last_working))
}

#[test]
fn deploy_is_blamed_only_for_a_service_that_it_broke() {
    for (story, wanted) in [
        ("+ ok + probe + ok", Some((2, Some(1)))),
        ("+ ok + svc + svc + ok", Some((3, Some(1)))),
        ("+ file + probe + ok", Some((2, Some(1)))),
        ("+ probe + ok", Some((1, None))),
        ("+ ok + file + ok", None),
        ("+ ok + busy + probe", None),
        ("+ ok + probe ok + probe", None),
        ("+ ok + ok probe + probe", None),
        ("+ ok + ok restart probe + probe", None),
        ("+ ok probe + probe + probe", None),
    ] {
        assert_eq!(broken_target(story), wanted, "{story}");
    }
}
