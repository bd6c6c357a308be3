//! Tests deploys and jobs in a cluster whose agents are of different generations.

use quorate::ident::HostName;
use quorate_base::store::Store as _;
use quorate_cluster::records::keys::PerHost;
use quorate_exchange::deploys::{self, DeployRecord};
use quorate_exchange::exports::convergence::ConvergenceRecord;
use quorate_exchange::exports::records::keys;
use quorate_exchange::generation::GENERATION;
use support::{PROGRAM, Said};

use crate::deploy::cluster::{Cluster, put, records};

/// Stops h3, and leaves the report that an agent of the previous generation would have written.
fn with_old_offline_host() -> Cluster {
    let mut cluster = Cluster::before_second_deploy();
    cluster.stop("h3");
    cluster.with_store(|store| async move {
        let key = keys::convergence(&HostName::parse("h3").expect("a name"));
        let stored = store.get(&key).await.expect("etcd answers").expect("the key");
        let mut report = ConvergenceRecord::decode(&stored.value).expect("a report");
        report.agent_generation = GENERATION - 1;
        put(&store, vec![(key, report.encode())]).await;
    });
    cluster
}

/// Lets h3 appear online again, by copying the claim of h2.
fn bring_online(cluster: &Cluster) {
    cluster.with_store(|store| async move {
        let claim =
            store.get(&PerHost::Host.of("h2")).await.expect("etcd answers").expect("the key");
        put(&store, vec![(PerHost::Host.of("h3"), claim.value)]).await;
    });
}

// tier: quick
#[test]
#[ignore = "needs etcd"]
fn deploy_and_job_refuse_an_online_host_that_is_behind() {
    let cluster = with_old_offline_host();
    bring_online(&cluster);

    cluster.deploy(&[]).exits(1).says("the agent on h3 is too old").says("quorate host upgrade");
    assert_eq!(cluster.stored()[0], [1]);

    let mut exec = PROGRAM.command();
    exec.args(["exec", "--on", "all", "--prefix"]).arg(cluster.hosts[0].state());
    exec.args(["--", "touch"]).arg(cluster.path("h1", "ran"));
    Said::run(&mut exec).exits(1).says("its agent is too old; run `quorate host upgrade`");
    assert_eq!(cluster.file("h1", "ran"), None);

    cluster.deploy(&["--on", "h1"]).exits(0);
    cluster.gets("h1", "motd", "two");
    cluster.ask(&["rollback"]).exits(0);
    cluster.gets("h1", "motd", "one");
}

#[test]
#[ignore = "needs etcd"]
fn deploy_only_warns_of_an_offline_host_that_is_behind() {
    let cluster = with_old_offline_host();
    cluster.deploy(&[]).exits(0).says("warning: the agent on h3 is offline and too old");
    cluster.gets("h2", "motd", "two");

    bring_online(&cluster);
    assert_eq!(cluster.states()["h3"], "too-old");
}

#[test]
#[ignore = "needs etcd"]
fn agent_keeps_its_deploy_if_the_next_is_too_new() {
    let cluster = Cluster::before_second_deploy();
    let site =
        |host| format!("graph: g\nresources: {{file: [{{name: OUT/{host}/motd, content: new}}]}}");
    let mut entries = records(2, &[("site.yaml", &cluster.fill(&site("h2")))]);
    let mut later = DeployRecord::decode(&entries[1].1).unwrap();
    later.v = GENERATION + 1;
    entries[1].1 = later.encode();
    cluster.with_store(|store| async move { put(&store, entries).await });

    // A later deploy that h3 can read shows that the agents have had the time to react.
    let mut entries = records(3, &[("site.yaml", &cluster.fill(&site("h3")))]);
    let mut for_h3 = DeployRecord::decode(&entries[1].1).unwrap();
    for_h3.on = Some(vec!["h3".to_owned()]);
    entries[1] = (deploys::key(3), for_h3.encode());
    cluster.with_store(|store| async move { put(&store, entries).await });
    cluster.gets("h3", "motd", "new");

    std::fs::remove_file(cluster.path("h2", "motd")).unwrap();
    cluster.gets("h2", "motd", "one");
}
