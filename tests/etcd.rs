//! Tests clusters with real etcd servers. The agents run inside the test process, and each etcd is
//! a child process that listens on loopback.
//!
//! The tests fail if the etcd program is missing. They look for it in `QUORATE_ETCD`, then on PATH,
//! then in the target directory.

use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_base::store::Store;
use quorate_cluster::etcd_store::{Endpoints, EtcdStore};
use quorate_cluster::runtime::{ClusterHandle, Config, StopMode, start};
use quorate_cluster::{ClusterStatus, StartError};
use quorate_protocol::status::Role;
use support::host::{Host, etcds};
use support::in_process::{healthy, put, started, stop, stop_all, until};
use support::process::Process;
use support::{DEADLINE, wait_for};

use crate::store::store_contract;

/// The settings of an agent in a cluster of three.
fn settings(site: &Host, seeds: &[&Host]) -> Config {
    let urls: Vec<String> = seeds.iter().map(|seed| seed.client_url()).collect();
    site.config(&urls.iter().map(String::as_str).collect::<Vec<_>>())
}

async fn begin(site: &Host, seeds: &[&Host]) -> ClusterHandle {
    started(settings(site, seeds)).await
}

async fn get(store: &Arc<dyn Store>, key: &str) -> Option<String> {
    let snapshot = store.range(key).await.ok()?;
    let entry = snapshot.entries.into_iter().find(|e| e.key == key)?;
    String::from_utf8(entry.value).ok()
}

/// Three hosts that have formed a cluster of three voters.
async fn three() -> ([Host; 3], [ClusterHandle; 3]) {
    let sites = [Host::new("h1"), Host::new("h2"), Host::new("h3")];
    let [s1, s2, s3] = &sites;
    let seeds = [s1];
    let handles = tokio::join!(begin(s1, &[]), begin(s2, &seeds), begin(s3, &seeds));
    let handles = [handles.0, handles.1, handles.2];
    healthy(&handles.each_ref(), 3).await;
    (sites, handles)
}

fn refusal(result: Result<ClusterHandle, StartError>) -> (u8, String) {
    match result {
        Ok(_) => panic!("the start was not refused"),
        Err(error) => (error.exit_code(), error.to_string()),
    }
}

// tier: quick
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd"]
async fn three_agents_form_a_cluster() {
    let (sites, handles) = three().await;
    let view = handles[2].status.borrow().cluster.clone().unwrap();
    let names: Vec<_> = view.members.iter().map(|m| m.host.as_str()).collect();
    assert_eq!((names, view.desired), (vec!["h1", "h2", "h3"], Some(3)));
    assert!(put(&handles[1].store, "/quorate/1/kv/a", "1").await);
    assert_eq!(get(&handles[2].store, "/quorate/1/kv/a").await.as_deref(), Some("1"));
    store_contract(handles[0].store.as_ref(), "/contract/").await.unwrap();
    stop_all(handles).await;
    for site in &sites {
        assert_eq!(etcds(&site.path("state")), [0; 0], "{} left an etcd", site.name);
    }
}

// tier: quick
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd"]
async fn restarted_cluster_keeps_members_and_data() {
    let (sites, handles) = three().await;
    let ids = |s: &ClusterStatus| -> Vec<String> {
        s.cluster.iter().flat_map(|c| &c.members).map(|m| m.id.clone()).collect()
    };
    let before = ids(&handles[0].status.borrow());
    assert!(put(&handles[0].store, "/quorate/1/kv/a", "kept").await);
    stop_all(handles).await;
    let [s1, s2, s3] = &sites;
    let seeds = [s1];
    let third = begin(s3, &seeds).await;
    let second = begin(s2, &seeds).await;
    healthy(&[&third], 2).await;
    let first = begin(s1, &[]).await;
    healthy(&[&first, &second, &third], 3).await;
    assert_eq!(ids(&first.status.borrow()), before);
    assert_eq!(get(&first.store, "/quorate/1/kv/a").await.as_deref(), Some("kept"));
    stop_all([first, second, third]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd"]
async fn all_writes_succeed_with_one_dead_endpoint() {
    let (sites, handles) = three().await;
    let urls: Vec<String> = sites.iter().map(Host::client_url).collect();
    let client: Arc<dyn Store> = Arc::new(EtcdStore::new(Endpoints::new(urls, None, true)));
    assert!(put(&client, "/quorate/1/kv/0", "").await);
    let [first, second, third] = handles;
    // The first host is usually the leader, so stopping it causes an election.
    stop(first, StopMode::Now).await;
    let mut good = 0;
    for n in 0..100 {
        good += usize::from(put(&client, &format!("/quorate/1/kv/{n}"), "x").await);
    }
    assert_eq!(good, 100);
    stop_all([second, third]).await;
}

/// Such a leader still renews leases. That must not count as a sign of health.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd, needs strace"]
async fn client_leaves_a_leader_whose_disk_hangs() {
    if Command::new("strace").arg("-V").output().is_err() {
        return support::skip("some tests need strace");
    }
    let (mut sites, handles) = three().await;
    let leader = handles[0].status.borrow().cluster.clone().unwrap().leader.unwrap();
    sites.sort_by_key(|site| site.name != leader);
    let endpoints = Endpoints::new(vec![sites[0].client_url()], None, true);
    let client: Arc<dyn Store> = Arc::new(EtcdStore::new(endpoints));
    let lease = client.grant(Duration::from_secs(600)).await.unwrap();
    let renewing = tokio::spawn({
        let client = client.clone();
        async move {
            loop {
                drop(client.refresh(lease).await);
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
    });

    let mut strace = Command::new("strace");
    strace.args(["-f", "-q", "-o", "/dev/null", "-e", "trace=fdatasync"]);
    strace.args(["-e", "inject=fdatasync:delay_enter=600s", "-p"]);
    let hang = Process::start(strace.arg(sites[0].etcds()[0].to_string()));
    let other = handles.iter().position(|handle| {
        handle.status.borrow().instance != sites[0].identity("instance").as_str().unwrap()
    });
    let has_new_leader = || {
        let view = handles[other.unwrap()].status.borrow().cluster.clone();
        view.and_then(|view| view.leader).is_some_and(|now| now != leader)
    };
    let writes =
        async { while !put(&client, "/quorate/1/kv/a", "1").await || !has_new_leader() {} };
    assert!(tokio::time::timeout(DEADLINE, writes).await.is_ok(), "no write reaches a new leader");
    renewing.abort();
    drop(hang);
    stop_all(handles).await;
}

// tier: quick
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd"]
async fn spare_waits_at_desired_size_and_replaces_leaving_voter() {
    let (sites, handles) = three().await;
    let fourth = Host::new("h4");
    let spare = begin(&fourth, &[&sites[0]]).await;
    until(&spare, "volunteer", |s| s.role == Role::Volunteer && s.reason.is_none()).await;
    healthy(&[&spare], 3).await;
    assert_eq!(etcds(&fourth.path("state")), [0; 0]);
    assert!(put(&spare.store, "/quorate/1/kv/a", "1").await, "a spare can write");
    let [first, second, third] = handles;
    stop(first, StopMode::Leave).await;
    until(&spare, "voter", |s| s.role == Role::Voter).await;
    healthy(&[&spare, &second, &third], 3).await;
    assert_eq!(get(&spare.store, "/quorate/1/kv/a").await.as_deref(), Some("1"));
    // Restart the departed host with its old command. It returns as a spare of the same cluster.
    let first = begin(&sites[0], &[]).await;
    until(&first, "volunteer", |s| s.role == Role::Volunteer && s.reason.is_none()).await;
    healthy(&[&first], 3).await;
    stop_all([first, second, third, spare]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd"]
async fn spare_replaces_dead_voter() {
    let (sites, handles) = three().await;
    let fourth = Host::new("h4");
    let spare = begin(&fourth, &[&sites[0]]).await;
    until(&spare, "volunteer", |s| s.role == Role::Volunteer && s.reason.is_none()).await;
    assert!(put(&spare.store, "/quorate/1/kv/a", "1").await);
    let [first, second, third] = handles;
    // `StopMode::Now` kills the etcd of h3. The lease that reserves the name h3 then expires.
    stop(third, StopMode::Now).await;
    until(&spare, "voter", |s| s.role == Role::Voter).await;
    healthy(&[&spare, &first, &second], 3).await;
    for handle in [&spare, &first, &second] {
        until(handle, "three members", |s| {
            s.cluster
                .as_ref()
                .is_some_and(|c| c.members.len() == 3 && c.members.iter().all(|m| m.host != "h3"))
        })
        .await;
    }
    assert_eq!(get(&spare.store, "/quorate/1/kv/a").await.as_deref(), Some("1"));
    // The third host's old etcd member was removed. The host archives its data and returns as a
    // spare.
    let third = begin(&sites[2], &[&sites[0]]).await;
    until(&third, "volunteer", |s| s.role == Role::Volunteer && s.reason.is_none()).await;
    stop_all([first, second, third, spare]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd"]
async fn wiped_seed_creates_a_separate_cluster() {
    let (sites, handles) = three().await;
    let uuid = |h: &ClusterHandle| h.status.borrow().cluster.as_ref().map(|c| c.uuid.clone());
    let old = uuid(&handles[1]);
    let [first, second, third] = handles;
    assert!(put(&second.store, "/quorate/1/kv/a", "old").await);
    stop(first, StopMode::Now).await;
    std::fs::remove_dir_all(sites[0].path("state")).unwrap();
    let first = begin(&sites[0], &[]).await;
    healthy(&[&first], 1).await;
    assert_ne!(uuid(&first), old);
    assert_eq!(get(&first.store, "/quorate/1/kv/a").await, None);
    // Both clusters keep working. The new cluster has one voter, and the old cluster has two of its
    // three voters.
    assert!(put(&first.store, "/quorate/1/kv/a", "new").await);
    for _ in 0..20 {
        assert!(put(&second.store, "/quorate/1/kv/b", "old").await);
        assert_eq!(get(&third.store, "/quorate/1/kv/a").await.as_deref(), Some("old"));
    }
    healthy(&[&second, &third], 2).await;
    assert_eq!(uuid(&second), old);
    assert_eq!(get(&first.store, "/quorate/1/kv/b").await, None);
    // Restart the second host with the first host as its seed. It must return to the old cluster,
    // although the seed now belongs to the new cluster.
    stop(second, StopMode::Stay).await;
    let second = begin(&sites[1], &[&sites[0]]).await;
    healthy(&[&second, &third], 2).await;
    assert_eq!(uuid(&second), old);
    stop_all([first, second, third]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd"]
async fn start_with_conflicting_directory_name_or_port_is_rejected() {
    let site = Host::new("h1");
    let handle = begin(&site, &[]).await;
    healthy(&[&handle], 1).await;

    let same_folder = refusal(start(settings(&site, &[])).await);
    assert_eq!(same_folder.0, 3);
    assert!(same_folder.1.contains("is in use by h1 (pid "), "{}", same_folder.1);

    let twin = Host::new("h1");
    let same_name = refusal(start(settings(&twin, &[&site])).await);
    assert_eq!(same_name.0, 3);
    assert!(
        same_name.1.starts_with("host name h1 is already used by another agent (instance"),
        "{same_name:?}"
    );

    let other = Host::new("h2");
    let mut config = settings(&other, &[&site]);
    config.flags.server_urls = vec![site.peer_url()];
    let port = refusal(start(config).await);
    assert_eq!(port.0, 3);
    assert!(
        port.1.contains(&format!("port {} on 127.0.0.1 is taken", site.client + 1)),
        "{port:?}"
    );

    let mut config = settings(&other, &[]);
    config.flags.seeds = vec![site.peer_url()];
    let peer = refusal(start(config).await);
    assert_eq!(peer.0, 3);
    let advice =
        format!("is the peer port of h1; use its client URL: --seeds {}", site.client_url());
    assert!(peer.1.contains(&advice), "{peer:?}");
    let mut config = settings(&other, &[]);
    config.flags.seeds = vec![format!("http://localhost:{}", site.client + 1)];
    let named = refusal(start(config).await);
    assert!(named.1.contains(&advice), "a name for the same address: {named:?}");

    assert!(put(&handle.store, "/quorate/1/kv/a", "1").await, "the first is undisturbed");
    stop_all([handle]).await;
}

/// This test kills an agent, so the agent must run in a separate process. The test therefore starts
/// a copy of itself as a child process, with `QUORATE_TEST_AGENT` set. The child only runs the
/// agent.
#[test]
#[ignore = "needs etcd"]
fn killed_agent_leaves_no_etcd_and_rejoins() {
    const NAME: &str = "etcd::killed_agent_leaves_no_etcd_and_rejoins";
    const VARIABLE: &str = "QUORATE_TEST_AGENT";
    let runtime = tokio::runtime::Runtime::new().unwrap();
    if let Some(spec) = std::env::var_os(VARIABLE) {
        // The agent must not outlive the test.
        nix::sys::prctl::set_pdeathsig(nix::sys::signal::Signal::SIGKILL).unwrap();
        let spec = spec.into_string().unwrap();
        let parts: Vec<&str> = spec.split('|').collect();
        let mut config = settings(&Host::new("h2"), &[]);
        config.state_dir = parts[0].into();
        config.flags.seeds = vec![parts[1].into()];
        config.flags.client_urls = vec![parts[2].into()];
        config.flags.server_urls = vec![parts[3].into()];
        runtime.block_on(async {
            let _agent = start(config).await.unwrap();
            std::future::pending::<()>().await;
        });
    }
    runtime.block_on(async {
        let (sites, handles) = three().await;
        let [first, second, third] = handles;
        stop(second, StopMode::Stay).await;
        healthy(&[&first, &third], 2).await;
        let spec = format!(
            "{}|{}|{}|{}",
            sites[1].path("state").display(),
            sites[0].client_url(),
            sites[1].client_url(),
            sites[1].peer_url()
        );
        let mut agent = std::process::Command::new(std::env::current_exe().unwrap())
            .args(["--exact", NAME, "--include-ignored", "--nocapture"])
            .env(VARIABLE, spec)
            .spawn()
            .unwrap();
        healthy(&[&first, &third], 3).await;
        assert!(!etcds(&sites[1].path("state")).is_empty());
        agent.kill().unwrap();
        agent.wait().unwrap();
        wait_for("its etcd ends", || etcds(&sites[1].state()).is_empty().then_some(()));
        // The killed agent's lease on its host name has not expired yet. The new agent has the same
        // state directory, so it may take over that lease immediately.
        let second = begin(&sites[1], &[&sites[0]]).await;
        until(&second, "voter", |s| s.role == Role::Voter).await;
        healthy(&[&first, &second, &third], 3).await;
        stop_all([first, second, third]).await;
    });
}

/// [`EtcdStore::read_many`] reads all prefixes in one transaction. If etcd's database is full, etcd
/// can reject this transaction. `read_many` then reads the prefixes one by one. Both ways must
/// return the same entries.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd"]
async fn sequential_and_batched_reads_return_same_entries() {
    let site = Host::new("h1");
    let handle = begin(&site, &[]).await;
    healthy(&[&handle], 1).await;
    let text = "x".repeat(20_000);
    for n in 0..300 {
        assert!(put(&handle.store, &format!("/test/many/{n}"), &text).await, "{n}");
    }
    assert!(put(&handle.store, "/test/one/a", "1").await);
    let store = EtcdStore::new(Endpoints::new(vec![site.client_url()], None, true));
    let prefixes = ["/test/one/", "/test/none/", "/test/many/"].map(str::to_owned);
    let (once, revision) = store.read_many(&prefixes).await.unwrap();
    assert_eq!(once.iter().map(Vec::len).collect::<Vec<_>>(), [1, 0, 300]);
    let (in_turn, later) = store.read_one_by_one(&prefixes).await.unwrap();
    assert!(in_turn == once, "the entries differ");
    assert!(later >= revision, "{later} {revision}");
    let paged = store.ranges(&prefixes).await.unwrap();
    assert!(paged.iter().map(|one| &one.entries).eq(&once), "the paged entries differ");
    stop_all([handle]).await;
}

/// Fills the store of three voters until it rejects a write. Returns the time until it accepts
/// writes again. `afterwards` is how long to wait before checking the hosts' leases.
async fn fill_store(afterwards: Duration) -> Duration {
    let sites = [Host::new("h1"), Host::new("h2"), Host::new("h3")];
    let config = |site: &Host, seeds: &[&Host]| {
        let mut config = settings(site, seeds);
        config.flags.quota_bytes = Some(4 << 20);
        config
    };
    let [s1, s2, s3] = &sites;
    let founder = start(config(s1, &[])).await.expect("a founder");
    let second = start(config(s2, &[s1])).await.expect("a second host");
    let third = start(config(s3, &[s1])).await.expect("a third host");
    healthy(&[&founder, &second, &third], 3).await;
    let store = Arc::clone(&second.store);
    let names = async || {
        let hosts = store.range("/quorate/1/host/").await.expect("the hosts").entries;
        hosts.into_iter().map(|e| (e.key, e.lease, e.revision)).collect::<Vec<_>>()
    };
    let before = names().await;
    assert_eq!(before.len(), 3);

    // Fill most of the store. Every host must then show a warning in its status.
    // Each commit of etcd copies the last few values. With large ones, the copies would fill the
    // rest of the store on a slow machine.
    let text = "x".repeat(20_000);
    for n in 0..170 {
        assert!(put(&store, &format!("/quorate/1/kv/large{n}"), &text).await, "{n}");
    }
    for host in [&founder, &second, &third] {
        let says = |s: &ClusterStatus| {
            let note = s.cluster.as_ref().and_then(|c| c.note.as_deref()).unwrap_or_default();
            note.starts_with("the store uses more than ") && note.contains("of its 4 MiB")
        };
        until(host, "the warning", says).await;
    }

    let mut puts = 0;
    while put(&store, "/quorate/1/kv/a", &text).await {
        puts += 1;
        assert!(puts < 1_000, "the quota is not kept");
    }
    let full = Instant::now();
    while !put(&store, "/quorate/1/kv/a", "after").await {
        assert!(full.elapsed() < DEADLINE, "nothing is written any more");
    }
    let took = full.elapsed();
    tokio::time::sleep(afterwards).await;
    assert_eq!(names().await, before);
    assert_eq!(get(&store, "/quorate/1/kv/a").await.as_deref(), Some("after"));
    stop_all([founder, second, third]).await;
    took
}

/// The leases that reserve the host names would expire within 11 s without a refresh.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd"]
async fn full_store_accepts_writes_again_and_keeps_leases() {
    fill_store(Duration::from_secs(11)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd"]
async fn endpoint_list_follows_the_voters() {
    let (sites, handles) = three().await;
    let listed = async |store: &Arc<dyn Store>| {
        let text = get(store, "/quorate/1/endpoints").await.unwrap_or_default();
        sites.iter().filter(|site| text.contains(&site.client_url())).count()
    };
    let deadline = Instant::now() + DEADLINE;
    while listed(&handles[1].store).await != 3 {
        assert!(Instant::now() < deadline, "not all voters are listed");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    let [first, second, third] = handles;
    stop(first, StopMode::Leave).await;
    while listed(&second.store).await != 2 {
        assert!(Instant::now() < deadline, "a host that left is still listed");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    stop_all([second, third]).await;
}

mod timing {
    use support::assert_within;

    use super::*;

    /// `cargo xtask bench cluster` measures this precisely.
    // tier: long
    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "needs etcd"]
    async fn three_agents_form_a_cluster_within_5_seconds() {
        let started = Instant::now();
        let (_sites, handles) = three().await;
        assert_within(5, "three voters", started.elapsed());
        stop_all(handles).await;
    }

    // tier: long
    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "needs etcd"]
    async fn full_store_accepts_writes_again_within_5_seconds() {
        assert_within(5, "writable again", fill_store(Duration::ZERO).await);
    }
}
