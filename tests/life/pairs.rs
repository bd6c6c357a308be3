//! Kills both a joining host and the controller. The joining host can be killed at one of nine
//! steps, and the controller at one of seven. Each test case is a pair: one step of the joining
//! host and one step of the controller.
//!
//! By default, the test tries seven pairs, one for each step of the controller.
//! `QUORATE_PAIRS=0..63` selects all pairs, and `QUORATE_PAIRS=17` selects only pair 17. A pair
//! takes about 5 seconds.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;
use std::time::{Duration, Instant};

use quorate_base::store::Store;
use quorate_cluster::etcd_store::{Endpoints, EtcdStore};
use serde_json::Value;
use support::host::{Host, healthy, insist, numbers};
use support::{Agent, PROGRAM, Status, StatusExt, wait_with};

const JOINER: [&str; 9] = [
    "claimed",
    "volunteered",
    "nominated",
    "archived",
    "joining",
    "spawned",
    "ready",
    "member",
    "voter",
];
const DECIDER: [&str; 7] = [
    "claims",
    "add-opened",
    "add-made",
    "add-closed",
    "promote-opened",
    "promote-made",
    "promote-closed",
];

/// Returns the IDs of the test cases to run. Each ID selects one step of [`JOINER`] and one step of
/// [`DECIDER`].
fn wanted() -> Vec<usize> {
    // By default, pair each entry of `DECIDER` with a different entry of `JOINER`. Only a long run
    // takes all these pairs.
    let pairs = (0..DECIDER.len()).map(|n| (n + 2) * DECIDER.len() + n);
    let usual = || pairs.skip(support::scaled(2, 0)).step_by(support::scaled(3, 1)).collect();
    numbers("QUORATE_PAIRS", usual)
}

/// Starts an agent for a cluster of five. If `fault` is set, the agent dies at the step with that
/// name.
fn start(host: &Host, seed: Option<&Host>, fault: Option<String>) -> Agent {
    let mut words = host.words(&seed.into_iter().collect::<Vec<_>>());
    let size = words.iter().position(|word| word == "--ideal-cluster-size").expect("a size");
    words[size + 1] = "5".into();
    host.start_with_fault(&words, fault.as_deref())
}

/// Returns an error if the store has leftover records of a membership change.
fn left_over(hosts: &[Host]) -> Result<(), String> {
    let urls = hosts.iter().map(Host::client_url).collect();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.expect("a runtime").block_on(async {
        let store = EtcdStore::new(Endpoints::new(urls, None, true));
        let all = store.range("/quorate/1/").await.map_err(|error| error.to_string())?;
        let ids: Vec<Value> = hosts.iter().map(|host| host.identity("member")).collect();
        for entry in all.entries {
            let key = entry.key.trim_start_matches("/quorate/1/");
            if key == "change" || key.starts_with("leave/") || key.starts_with("quarantine/") {
                return Err(format!("{key}: {}", String::from_utf8_lossy(&entry.value)));
            }
            let value: Value = serde_json::from_slice(&entry.value).unwrap_or_default();
            if key.starts_with("nominate/") && !ids.contains(&value["member"]) {
                return Err(format!("{key} names {}, none of {ids:?}", value["member"]));
            }
        }
        Ok(())
    })
}

/// Runs one test case. The parameter `joiner` is the step at which a joining host dies. The
/// parameter `decider` is the step at which the controller dies. Returns how long the cluster takes
/// to recover after the last kill. A recovered cluster has five voters, and no leftover records in
/// the store.
pub(crate) fn play(joiner: &str, decider: &str) -> Duration {
    let hosts = ["h1", "h2", "h3", "h4", "h5"].map(Host::new);
    let armed = hosts[0].folder().join("armed");
    let fault = || Some(format!("{decider}@{}", armed.display()));
    let seed = |n: usize| (n > 0).then_some(&hosts[0]);
    let mut agents: Vec<Agent> = (0..3).map(|n| start(&hosts[n], seed(n), fault())).collect();
    healthy(&agents.iter().collect::<Vec<_>>(), 3);
    fs::write(&armed, "").expect("a test's own file");
    if decider == "claims" {
        let status = agents[0].until(|s| s.leader().is_some());
        let heir = ["h1", "h2"].into_iter().find(|host| status.leader() != Some(host));
        let mut command = Command::new(PROGRAM);
        command.args(["cluster", "move-leader", heir.expect("one of two"), "--prefix"]);
        // Ignore the result, because the command may get no answer. In this test case, the agent on
        // the new leader's host becomes the controller and dies immediately.
        command.arg(hosts[2].state()).output().expect("the program runs");
    }
    agents.push(start(&hosts[3], seed(3), Some(joiner.to_owned())));
    agents.push(start(&hosts[4], seed(4), None));
    let (mut dead, mut last) = (BTreeSet::new(), Instant::now());
    while dead.len() < 2 {
        let what = || {
            let logs: String = agents.iter().map(Agent::log).collect();
            format!("{joiner} and {decider}: dead {dead:?}\n{logs}")
        };
        let mut found = None;
        wait_with(what, || {
            // `is_gone` does not reap the process, so its exit code can still be read below.
            found = agents.iter().position(Agent::is_gone);
            found
        });
        last = Instant::now();
        let n = found.expect("one of them");
        let code = agents[n].exit_code();
        assert_eq!(code, 137, "{joiner} and {decider}: {}", agents[n].log());
        assert!(dead.insert(n), "{joiner} and {decider}: h{} died twice", n + 1);
        agents[n] = insist(|| start(&hosts[n], seed(n), None));
    }
    assert!(dead.contains(&3), "{joiner} and {decider}: {dead:?}");
    let whole = |s: &Status| {
        let members = s.members().len();
        members == 5 && s.voters() == 5 && s.has_quorum()
    };
    let what = || {
        let logs =
            agents.iter().map(|agent| format!("{}\n{:?}\n", agent.log(), agent.try_status()));
        format!("{joiner} and {decider}:\n{}", logs.collect::<String>())
    };
    wait_with(what, || {
        let all = |agent: &Agent| agent.try_status().is_some_and(|status| whole(&status));
        agents.iter().all(all).then_some(())
    });
    let what = || format!("{joiner} and {decider}: {:?}", left_over(&hosts));
    wait_with(what, || left_over(&hosts).ok());
    last.elapsed()
}

// tier: repeat with QUORATE_LONG=1
#[test]
#[ignore = "needs etcd"]
fn join_completes_after_both_sides_were_killed() {
    for n in wanted() {
        let (joiner, decider) = (JOINER[n / DECIDER.len()], DECIDER[n % DECIDER.len()]);
        let took = play(joiner, decider);
        println!("pair {n}: joiner {joiner}, decider {decider}: {took:?}");
    }
}
