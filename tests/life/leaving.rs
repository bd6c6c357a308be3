//! The first host leaves its cluster in one of three ways: through `cluster leave`, SIGINT or
//! SIGTERM. The other hosts keep the data.
//!
//! The test uses clusters of one to five hosts. By default, it picks one way of leaving for each
//! cluster size. With `QUORATE_LEAVES=20`, each way of leaving is tested 20 times for each cluster
//! size.

use std::time::Instant;

use nix::sys::signal::Signal;
use quorate_base::store::Store;
use quorate_cluster::etcd_store::{Endpoints, EtcdStore};
use support::host::Host;
use support::writer::{WRITES, Writer};
use support::{Agent, Role, StatusExt, wait_with};

#[derive(Clone, Copy, Debug)]
enum Way {
    Command,
    Interrupt,
    Terminate,
}

const WAYS: [Way; 3] = [Way::Command, Way::Interrupt, Way::Terminate];

fn quorate(host: &Host, words: &[&str]) -> String {
    let said = host.ask(words);
    said.out + &said.err
}

/// Waits until the cluster has a quorum and the expected number of members.
fn formed(agents: &[Agent]) {
    // With four hosts, only three become members. A fourth voter would not increase the failure
    // tolerance.
    let size = if agents.len() == 4 { 3 } else { agents.len() };
    for agent in agents {
        agent.until(|status| {
            let members = status.members().len();
            members == size && status.has_quorum() && status.role != Role::Starting
        });
    }
}

fn leaves(size: usize, way: Way) {
    let hosts: Vec<Host> = (1..=size).map(|n| Host::new(&format!("h{n}"))).collect();
    let start = |host: &Host| {
        let seeds: Vec<&Host> = hosts.iter().take(usize::from(host.name != "h1")).collect();
        let mut words = host.words(&seeds);
        let at = words.iter().position(|word| word == "--ideal-cluster-size").expect("a size");
        words[at + 1] = "5".into();
        words.splice(0..0, ["--on-term".to_owned(), "leave".to_owned()]);
        host.start_with(&words)
    };
    let mut agents: Vec<Agent> = hosts.iter().map(start).collect();
    formed(&agents);
    let writer = Writer::start(&hosts.iter().collect::<Vec<_>>());
    writer.goes_on(20);
    let began = Instant::now();
    let said = match way {
        Way::Command => quorate(&hosts[0], &["cluster", "leave", "--no-wait"]),
        Way::Interrupt => String::new(),
        Way::Terminate => String::new(),
    };
    if size == 1 {
        // The last host cannot hand its data to another host, so it keeps the data. The output of
        // `cluster leave` says that the host is the only voter.
        assert!(said.is_empty() || said.contains("h1 is the only voter"), "{said}");
        writer.end();
        assert_eq!(agents[0].stop(Signal::SIGINT), 0, "{}", agents[0].log());
        assert_eq!(hosts[0].identity("phase"), "member");
        return;
    }
    match way {
        Way::Command => {}
        Way::Interrupt => agents[0].signal(Signal::SIGINT),
        Way::Terminate => agents[0].signal(Signal::SIGTERM),
    }
    let code = agents[0].exit_code();
    let took = began.elapsed();
    assert_eq!(code, 0, "{size} {way:?}: {said}{}", agents[0].log());
    assert_eq!(hosts[0].identity("phase"), "none", "{size} {way:?}: {}", agents[0].log());
    for agent in &agents[1..] {
        agent.until(|status| status.has_quorum() && status.leader().is_some());
    }
    let written = writer.end();
    println!("{size} hosts, {way:?}: left after {took:?}, {written:?}");
}

// tier: repeat with QUORATE_LONG=1
#[test]
#[ignore = "needs etcd"]
fn cluster_keeps_data_after_first_host_leaves() {
    let times = std::env::var("QUORATE_LEAVES").ok().map(|text| {
        text.parse::<usize>().unwrap_or_else(|_| panic!("QUORATE_LEAVES is a number, not {text}"))
    });
    for size in 1..=support::scaled(3, 5) {
        match times {
            None => leaves(size, WAYS[size % WAYS.len()]),
            Some(times) => WAYS.iter().for_each(|way| (0..times).for_each(|_| leaves(size, *way))),
        }
    }
}

/// The only voter is lost permanently. The learner has a copy of all data, so it can recover the
/// cluster.
#[test]
#[ignore = "needs etcd"]
fn learner_recovers_cluster_after_only_voter_is_lost() {
    let hosts = ["h1", "h2"].map(Host::new);
    let mut agents = [hosts[0].start(&[]), hosts[1].start(&[&hosts[0]])];
    formed(&agents);
    agents[1].role(Role::Learner);
    let writer = Writer::start(&hosts.each_ref());
    writer.goes_on(50);
    let written = writer.end().good;
    agents[0].kill();
    wait_with(|| "its etcd ends".into(), || hosts[0].etcds().is_empty().then_some(()));
    agents[1].status_where("the loss is seen", StatusExt::lacks_quorum);
    let said = quorate(&hosts[1], &["cluster", "recover", "--lost-quorum"]);
    assert!(said.contains("recovered the cluster from the data of h2 (a learner)"), "{said}");
    agents[1].until(|status| status.role == Role::Voter && status.has_quorum());
    let store = EtcdStore::new(Endpoints::new(vec![hosts[1].client_url()], None, true));
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let there = runtime.block_on(async { store.keys(WRITES).await }).expect("an answer");
    assert_eq!(there.entries.len(), written, "everything that was written is there");
}
