//! Tests with members whose data is missing, truncated, overwritten, or copied from another member.

use std::fs::{self, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use support::host::{Host, healthy, kill, three};
use support::writer::Writer;
use support::{Role, wait_for, wait_with};

fn log_of(host: &Host) -> PathBuf {
    let folder = fs::read_dir(host.state().join("etcd/member/wal")).expect("a test's own file");
    let mut logs: Vec<PathBuf> = folder.flatten().map(|entry| entry.path()).collect();
    logs.retain(|log| log.extension().is_some_and(|end| end == "wal"));
    logs.sort();
    logs.remove(0)
}

/// Inverts every `step`th byte of a file, from the offset `from` to the offset `end`.
fn flip(file: &Path, from: u64, step: u64, end: u64) {
    let opened = OpenOptions::new().read(true).write(true).open(file).expect("a test's own file");
    let end = end.min(opened.metadata().expect("a test's own file").len());
    let mut at = from;
    while at < end {
        let mut byte = [0];
        opened.read_exact_at(&mut byte, at).expect("a test's own file");
        opened.write_all_at(&[!byte[0]], at).expect("a test's own file");
        at += step;
    }
}

/// Kills the third of three voters, damages its state directory, and restarts the host. The host
/// must archive the damaged data and become a voter with a new member ID. No write may be lost.
/// Returns the time from the restart until the host is a voter.
fn comes_back_after(what: &str, damage: impl FnOnce(&[Host; 3])) -> Duration {
    let (hosts, [first, second, mut third]) = three();
    let writer = Writer::start(&[&hosts[0], &hosts[1]]);
    let old = hosts[2].identity("member");
    // The damage must hit entries in etcd's log, not the unused space behind them.
    writer.goes_on(50);
    kill(&hosts[2], &mut third);
    damage(&hosts);
    let began = Instant::now();
    let third = hosts[2].start(&[&hosts[0]]);
    third.until(|s| s.role == Role::Voter && hosts[2].identity("member") != old);
    let took = began.elapsed();
    healthy(&[&first, &second, &third], 3);
    writer.end();
    let archived = hosts[2].archived();
    let had_data = what != "deleted";
    assert_eq!(archived.contains(&"disk-lost".to_owned()), had_data, "{what}: {archived:?}");
    took
}

// tier: quick
#[test]
#[ignore = "needs etcd"]
fn member_rejoins_after_its_data_was_deleted() {
    comes_back_after("deleted", |hosts| {
        fs::remove_dir_all(hosts[2].state().join("etcd")).expect("a test's own file");
    });
}

/// Deletes the etcd data of a running member. The host must rejoin as a new member. If the host
/// kept its old member ID, the cluster would assume that the host still has the deleted data.
#[test]
#[ignore = "needs etcd"]
fn member_rejoins_after_data_loss_while_running() {
    let (hosts, agents) = three();
    let old = hosts[2].identity("member");
    fs::remove_dir_all(hosts[2].state().join("etcd")).expect("a test's own file");
    hosts[2].signal_etcd(Signal::SIGKILL);
    agents[2].until(|s| s.role == Role::Voter && hosts[2].identity("member") != old);
    let said = agents[2].log();
    let wanted =
        "will try to rejoin as a new member, because the etcd data on this host is missing";
    assert!(said.contains(wanted), "{said}");
    healthy(&agents.each_ref(), 3);
}

#[test]
#[ignore = "needs etcd"]
fn member_rejoins_after_its_log_was_truncated() {
    comes_back_after("cut", |hosts| {
        let log =
            OpenOptions::new().write(true).open(log_of(&hosts[2])).expect("a test's own file");
        log.set_len(200).expect("a test's own file");
    });
}

// tier: long
#[test]
#[ignore = "needs etcd"]
fn member_rejoins_after_its_log_was_overwritten() {
    rejoin_with_overwritten_log();
}

pub(crate) fn rejoin_with_overwritten_log() -> Duration {
    comes_back_after("log overwritten", |hosts| flip(&log_of(&hosts[2]), 300, 97, 4_000))
}

// tier: long
#[test]
#[ignore = "needs etcd"]
fn member_rejoins_after_its_database_was_overwritten() {
    comes_back_after("database overwritten", |hosts| {
        flip(&hosts[2].state().join("etcd/member/snap/db"), 0, 13, u64::MAX);
    });
}

/// Copies the etcd data from h2 to h3. The host h3 must rejoin as a new member. Otherwise, two etcd
/// processes would vote with the same member ID.
// tier: long
#[test]
#[ignore = "needs etcd"]
fn member_rejoins_if_it_has_data_of_another() {
    comes_back_after("exchanged", |hosts| {
        let [_, second, third] = hosts;
        let data = third.state().join("etcd");
        fs::remove_dir_all(&data).expect("a test's own file");
        copy(&second.state().join("etcd"), &data);
    });
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir(to).expect("a test's own file");
    for entry in fs::read_dir(from).expect("a test's own file").flatten() {
        let target = to.join(entry.file_name());
        if entry.file_type().expect("a test's own file").is_dir() {
            copy(&entry.path(), &target);
        } else {
            fs::copy(entry.path(), target).expect("a test's own file");
        }
    }
}

#[test]
#[ignore = "needs etcd"]
fn host_rejoins_after_its_state_directory_was_deleted() {
    rejoin_without_state();
}

/// Without its state directory, the restarted h3 looks like a different agent that wants the same
/// host name. The start is rejected until the killed agent's lease on that name has expired.
/// Returns the time until h3 is a voter again.
pub(crate) fn rejoin_without_state() -> Duration {
    let (hosts, [first, second, mut third]) = three();
    let writer = Writer::start(&[&hosts[0], &hosts[1]]);
    kill(&hosts[2], &mut third);
    fs::remove_dir_all(hosts[2].state()).expect("a test's own file");
    let began = Instant::now();
    let taken = "host name h3 is already used by another agent (instance *, pid *, at *); choose \
        another name with `--hostname`";
    let third = wait_for("the host name is free", || {
        let mut third = hosts[2].start(&[&hosts[0]]);
        let answers = wait_with(
            || third.log(),
            || {
                let refused = third.log().contains("error: ");
                refused.then_some(false).or_else(|| third.try_status().map(|_| true))
            },
        );
        if answers {
            return Some(third);
        }
        third.refused(3, taken);
        assert!(!hosts[2].state().exists(), "a refused start made a folder");
        None
    });
    third.role(Role::Voter);
    healthy(&[&first, &second, &third], 3);
    let took = began.elapsed();
    writer.end();
    took
}

/// Damages the etcd log of the only member. The agent must leave the damaged data in place, because
/// no other host has a copy.
#[test]
#[ignore = "needs etcd"]
fn only_member_keeps_its_damaged_data() {
    let host = Host::new("h1");
    let mut agent = host.start(&[]);
    healthy(&[&agent], 1);
    // etcd takes damage in the last records of its log for an interrupted write, and repairs it.
    // So append enough records behind the damaged ones.
    Writer::start(&[&host]).end();
    kill(&host, &mut agent);
    // Damage only the content of a record. Newer versions take a wrong length for such a write too.
    let log = fs::read(log_of(&host)).expect("a test's own file");
    let key = log.windows(9).position(|bytes| bytes == b"/quorate/").expect("a key") as u64;
    flip(&log_of(&host), key, 1, key + 9);
    let damaged = fs::read(log_of(&host)).expect("a test's own file");
    let agent = host.start(&[]);
    let reason = format!(
        "etcd ended (*) with the message \"*\". etcd has failed 5 times. The etcd data is \
         unchanged, but probably damaged; see {}. Start the other voters, or run `quorate cluster \
         snapshot restore FILE`.",
        host.state().canonicalize().expect("a test's own file").join("etcd.log").display()
    );
    agent.blocked(&reason);
    assert_eq!(fs::read(log_of(&host)).expect("a test's own file"), damaged);
    assert!(host.archived().is_empty());
}

/// Simulates an agent that is killed while it creates the cluster. At that point, etcd has created
/// its log, but the log lists no voter yet. So etcd can never elect a leader. The agent must start
/// over with new data. That is safe, because no other host can have joined yet.
#[test]
#[ignore = "needs etcd"]
fn first_host_killed_at_creation_starts_with_new_data() {
    let host = Host::new("h1");
    let mut agent = host.start(&[]);
    healthy(&[&agent], 1);
    kill(&host, &mut agent);
    let uuid = host.identity("cluster_uuid");
    // Keep only the header of the log, and overwrite the rest with zeros. The header holds the
    // checksum, the IDs and the first snapshot marker.
    let log = OpenOptions::new().write(true).open(log_of(&host)).expect("a test's own file");
    log.write_all_at(&[0; 1 << 20], 0x50).expect("a test's own file");
    fs::remove_file(host.state().join("etcd/member/snap/db")).expect("a test's own file");
    let file = host.state().join("identity.json");
    let text = fs::read(&file).expect("a test's own file");
    let mut identity: serde_json::Value = serde_json::from_slice(&text).expect("an identity");
    identity["phase"] = "bootstrapping".into();
    identity["member"] = serde_json::Value::Null;
    identity["cluster_id"] = serde_json::Value::Null;
    fs::write(&file, identity.to_string()).expect("a test's own file");
    let agent = host.start(&[]);
    healthy(&[&agent], 1);
    assert_eq!(host.archived(), ["unfounded"]);
    assert_eq!(host.identity("cluster_uuid"), uuid);
}
