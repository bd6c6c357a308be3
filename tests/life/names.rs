//! Tests that two agents cannot share a state directory or a host name. Also tests hosts whose seed
//! address belongs to a different cluster.

use std::fs;

use nix::sys::signal::Signal;
use support::host::{Host, healthy, three};
use support::writer::Writer;
use support::{Agent, Role, Status, StatusExt, fits, wait_with};

#[test]
#[ignore = "needs etcd"]
fn second_agent_on_a_directory_leaves_first_undisturbed() {
    let host = Host::new("h1");
    let first = host.start(&[]);
    healthy(&[&first], 1);
    let writer = Writer::start(&[&host]);
    let folder = host.state().canonicalize().unwrap();
    let lock = fs::read(host.state().join("lock")).unwrap();
    let in_use = format!(
        "state directory {} is in use by h1 (pid {}, started *:* UTC); give this agent its own \
         --hostname or --prefix",
        folder.display(),
        first.pid()
    );
    for name in ["h1", "h2"] {
        let mut words = host.words(&[]);
        words[1] = name.into();
        host.start_with(&words).refused(3, &in_use);
    }
    assert_eq!(fs::read(host.state().join("lock")).unwrap(), lock);
    let written = writer.end();
    assert_eq!(written.failed, 0);
    host.untouched_by(&first, || {
        for name in ["h1", "h2"] {
            let mut words = host.words(&[]);
            words[1] = name.into();
            host.refused(&words, 3, &in_use);
        }
    });
    let mut first = first;
    assert_eq!(first.stop(Signal::SIGTERM), 0);
    let mut words = host.words(&[]);
    words[1] = "h2".into();
    let of_other = format!(
        "state directory {} belongs to host h1, not to h2; give this agent its own --prefix",
        folder.display()
    );
    host.refused(&words, 3, &of_other);
}

#[test]
#[ignore = "needs etcd"]
fn one_of_ten_agents_gets_a_contested_name() {
    let seed = Host::new("h1");
    let first = seed.start(&[]);
    healthy(&[&first], 1);
    let twins: Vec<Host> = (0..10).map(|_| Host::new("h2")).collect();
    let mut agents: Vec<_> = twins.iter().map(|twin| (twin, twin.start(&[&seed]))).collect();
    let taken = "host name h2 is already used by another agent (instance *, pid *, at \
        http://127.0.0.1:*); choose another name with `--hostname`";
    let winner = wait_with(
        || "one of them is a learner".into(),
        || agents.iter().position(|(_, a)| a.try_status().is_some_and(|s| s.role == Role::Learner)),
    );
    let winner = agents.remove(winner);
    for (twin, agent) in &mut agents {
        agent.refused(3, taken);
        assert!(!twin.state().exists(), "a refused start made a folder");
    }
    assert!(winner.1.try_status().is_some_and(|s| s.role == Role::Learner));
    healthy(&[&first], 1);
}

#[test]
#[ignore = "needs etcd"]
fn name_in_use_is_rejected_and_kept_after_a_kill() {
    let (seed, host, twin) = (Host::new("h1"), Host::new("h2"), Host::new("h2"));
    let first = seed.start(&[]);
    let mut second = host.start(&[&seed]);
    second.role(Role::Learner);
    let taken = format!(
        "host name h2 is already used by another agent (instance *, pid {}, at {}); choose \
         another name with `--hostname`",
        second.pid(),
        host.client_url()
    );
    twin.refused(&twin.words(&[&seed]), 3, &taken);
    second.kill();
    twin.refused(&twin.words(&[&seed]), 3, &taken);
    let second = host.start(&[&seed]);
    second.role(Role::Learner);
    healthy(&[&first], 1);
}

#[test]
#[ignore = "needs etcd"]
fn copied_state_directory_of_running_agent_is_rejected() {
    let (seed, host, mut copy) = (Host::new("h1"), Host::new("h2"), Host::new("h2"));
    let _first = seed.start(&[]);
    let second = host.start(&[&seed]);
    second.role(Role::Learner);
    fs::create_dir(copy.state()).unwrap();
    for name in ["lock", "identity.json", "endpoints.json"] {
        fs::copy(host.state().join(name), copy.state().join(name)).unwrap();
    }
    copy.name = "h2".into();
    let sentence = format!(
        "state directory {} is a copy from another machine (h2 at {}). Was this machine cloned? \
         Run `quorate state reset --new-identity`, then give this agent its own --hostname",
        copy.state().canonicalize().unwrap().display(),
        host.client_url()
    );
    copy.refused(&copy.words(&[&seed]), 3, &sentence);
    let status = second.try_status().expect("the first is undisturbed");
    assert_eq!(status.role, Role::Learner);
}

#[test]
#[ignore = "needs etcd"]
fn state_of_one_cluster_is_rejected_at_seed_of_another() {
    let (one, other, host) = (Host::new("h1"), Host::new("h9"), Host::new("h2"));
    let first = one.start(&[]);
    let _stranger = other.start(&[]);
    let mut second = host.start(&[&one]);
    second.role(Role::Learner);
    assert_eq!(second.stop(Signal::SIGTERM), 0);
    fs::remove_dir_all(host.state().join("etcd")).unwrap();
    // Kill h1, so that no host of the original cluster answers.
    drop(first);
    let sentence = format!(
        "seed {} is in cluster *, but this host belongs to cluster {}; correct `--seeds`, or run \
         `quorate cluster rejoin` to join the seed's cluster",
        other.client_url(),
        host.identity("cluster_id").as_str().unwrap()
    );
    healthy(&[&_stranger], 1);
    host.refused(&host.words(&[&other]), 3, &sentence);
}

mod timing {
    use support::{assert_within, timed};

    use super::*;

    /// h2 and h3 join a cluster with h1 as their seed. Then h1 loses its state directory, and
    /// creates a new cluster at the same address.
    #[test]
    #[ignore = "needs etcd"]
    fn wiped_seed_is_reported_within_4_seconds() {
        let (hosts, [mut first, second, third]) = three();
        let [h1, h2, h3] = &hosts;
        let writer = Writer::start(&[h2, h3]);
        let uuid = |agent: &Agent| agent.status().cluster.expect("a cluster").uuid;
        let old = uuid(&second);
        first.kill();
        fs::remove_dir_all(h1.state()).unwrap();
        let first = h1.start(&[]);
        healthy(&[&first], 1);
        let is_reported = |status: &Status| {
            let note = status.cluster.as_ref().and_then(|cluster| cluster.note.as_deref());
            let want = format!("ignoring {}: it belongs to another cluster (*)", h1.client_url());
            note.is_some_and(|note| fits(note, &want))
        };
        assert_within(4, "the report", timed(|| second.until(is_reported)).1);
        assert_ne!(uuid(&first), old);
        assert_eq!((uuid(&second), uuid(&third)), (old.clone(), old));
        let members = |agent: &Agent| {
            let status = agent.status();
            let all = status.members();
            all.iter().map(|m| m.id.clone()).collect::<Vec<_>>()
        };
        let new = members(&first);
        assert!(
            members(&second).iter().all(|id| !new.contains(id)),
            "the two clusters share a member"
        );
        writer.end();
    }

    #[test]
    #[ignore = "needs etcd"]
    fn conflicts_are_rejected_soon_and_delay_no_write() {
        let (seed, host, twin) = (Host::new("h1"), Host::new("h2"), Host::new("h2"));
        let _first = seed.start(&[]);
        let mut second = host.start(&[&seed]);
        second.role(Role::Learner);
        let writer = Writer::start(&[&seed]);
        let (_, took) = timed(|| seed.start(&[]).refused(3, "state directory * is in use by h1 *"));
        assert_within(1, "the directory in use", took);
        let (_, took) = timed(|| twin.start(&[&seed]).refused(3, "host name h2 is already used *"));
        assert_within(2, "the name in use", took);
        assert_within(2, "the longest pause between writes", writer.end().gap);
        second.kill();
        assert_within(2, "the start after a kill", timed(|| host.start(&[&seed]).status()).1);
    }
}
