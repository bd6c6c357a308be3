//! Situations in which the agent must not start. The tests check the full message and the exit
//! code. They also check that the state directory is unchanged.

use std::fs;
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;

use nix::sys::signal::Signal;
use support::host::{Host, healthy};

/// Replaces the value of a flag.
fn with(mut words: Vec<String>, flag: &str, value: &str) -> Vec<String> {
    match words.iter().position(|word| word == flag) {
        Some(at) => words[at + 1] = value.into(),
        None => words.splice(0..0, [flag.to_owned(), value.to_owned()]).for_each(drop),
    }
    words
}

// tier: quick
#[test]
#[ignore = "needs etcd"]
fn impossible_flags_are_rejected() {
    let host = Host::new("h1");
    for (flag, value, code, sentence) in [
        (
            "--seeds",
            "http://10.255.0.7:2379",
            3,
            format!(
                "this agent would advertise {}, which other hosts cannot reach; pass --client-urls \
                 http://ADDRESS:{}",
                host.client_url(),
                host.client
            ),
        ),
        (
            "--client-urls",
            "http://10.255.0.8:2379",
            3,
            "http://10.255.0.8:2379 would let anyone on the network read and change the store; \
             use https://, or pass `--insecure-network` to allow this"
                .into(),
        ),
        (
            "--server-urls",
            &host.client_url(),
            2,
            format!(
                "--server-urls {}: the client URL and the peer URL need different ports",
                host.client_url()
            ),
        ),
        (
            "--client-urls",
            "ftp://127.0.0.1:1",
            2,
            "--client-urls ftp://127.0.0.1:1: only http and https are supported".into(),
        ),
        (
            "--advertise-client-urls",
            "http://0.0.0.0:2379",
            2,
            "--advertise-client-urls http://0.0.0.0:2379: a wildcard address cannot be \
             advertised; use an address that other hosts can reach"
                .into(),
        ),
    ] {
        host.refused(&with(host.words(&[]), flag, value), code, &sentence);
    }
    assert!(!host.state().exists());
}

/// An agent can only listen on addresses of its own host.
#[test]
#[ignore = "needs etcd"]
fn addresses_of_other_hosts_are_rejected() {
    let host = Host::new("h1");
    for (url, sentence) in [
        (
            "http://nobody.invalid:2379",
            "etcd cannot listen on nobody.invalid: the name does not resolve on this host; use an \
             IP address, or add the name to DNS or /etc/hosts",
        ),
        (
            // An address that is reserved for documentation.
            "http://192.0.2.1:2379",
            "cannot listen on 192.0.2.1 port 2379: Cannot assign requested address (os error \
             99); use one of this host's addresses in `--client-urls`",
        ),
    ] {
        let mut words = with(host.words(&[]), "--client-urls", url);
        words.insert(0, "--insecure-network".into());
        host.refused(&words, 3, sentence);
    }
    assert!(!host.state().exists());
}

#[test]
#[ignore = "needs etcd"]
fn contradicting_and_incomplete_flags_are_rejected() {
    let host = Host::new("h1");
    let mixed = format!(
        "https://127.0.0.1:1 needs TLS, but {} does not use it; use https:// in all URLs",
        host.client_url()
    );
    for (flag, value, code, sentence) in [
        ("--seeds", "https://127.0.0.1:1", 2, mixed.as_str()),
        ("--user", "ann", 2, "--user needs --password-file"),
        (
            "--prometheus-listen",
            "0.0.0.0:9",
            3,
            "http://0.0.0.0:9/metrics would let anyone on the network read the metrics; pass \
             `--public-metrics` to allow this",
        ),
    ] {
        host.refused(&with(host.words(&[]), flag, value), code, sentence);
    }
    let mut words = host.words(&[]);
    words.insert(0, "--no-server".into());
    // The command-line parser rejects these arguments because a required flag is missing. Check
    // only the first line of the error. The second line names the flag.
    host.refused(&words, 2, "the following required arguments were not provided:");
    assert!(!host.state().exists());
}

#[test]
#[ignore = "needs etcd"]
fn port_in_use_is_rejected_with_its_owner() {
    let host = Host::new("h1");
    let other = TcpListener::bind(("127.0.0.1", host.client)).unwrap();
    let name = fs::read_to_string("/proc/self/comm").unwrap();
    let sentence = format!(
        "port {} on 127.0.0.1 is taken by {} (pid {}); free it, or choose another port with \
         --client-urls",
        host.client,
        name.trim(),
        std::process::id()
    );
    host.refused(&host.words(&[]), 3, &sentence);
    drop(other);
    let mut agent = host.start(&[]);
    healthy(&[&agent], 1);
    let second = Host::new("h2");
    let words = with(second.words(&[&host]), "--server-urls", &host.peer_url());
    let sentence = format!(
        "port {} on 127.0.0.1 is taken by etcd (pid {}, member h1-*); free it, or choose another \
         port with --server-urls",
        host.peer,
        host.etcds()[0]
    );
    second.refused(&words, 3, &sentence);
    let seed = with(second.words(&[]), "--seeds", &host.peer_url());
    let sentence = format!(
        "{} is the peer port of h1; use its client URL: --seeds {}",
        host.peer_url(),
        host.client_url()
    );
    second.refused(&seed, 3, &sentence);
    assert_eq!(agent.stop(Signal::SIGTERM), 0);
}

/// The agent must not start if its metrics port is in use. The test checks this on a new host, and
/// again after the host has become a member.
#[test]
#[ignore = "needs etcd"]
fn metrics_port_in_use_is_rejected_before_state_changes() {
    let host = Host::new("h1");
    let other = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = other.local_addr().unwrap().to_string();
    let words = with(host.words(&[]), "--prometheus-listen", &address);
    let sentence = format!(
        "metrics cannot be served on {address}: *; choose another address with --prometheus-listen"
    );
    host.refused(&words, 3, &sentence);
    assert!(!host.state().exists());
    let mut agent = host.start(&[]);
    healthy(&[&agent], 1);
    assert_eq!(agent.stop(Signal::SIGTERM), 0);
    host.refused(&words, 3, &sentence);
}

#[test]
#[ignore = "needs etcd"]
fn state_without_valid_identity_is_rejected() {
    let host = Host::new("h1");
    let mut agent = host.start(&[]);
    healthy(&[&agent], 1);
    assert_eq!(agent.stop(Signal::SIGTERM), 0);
    let folder = host.state().canonicalize().unwrap();
    let file = folder.join("identity.json");
    let good = fs::read(&file).unwrap();
    let mut flipped = good.clone();
    flipped[0] ^= 0x80;
    for bad in [&[][..], &good[..good.len() / 2], &flipped, b"{\"v\": 2}"] {
        fs::write(&file, bad).unwrap();
        let sentence = format!(
            "cannot use {} (*); rename the state directory and restart the agent, which then joins \
             as a new member",
            file.display()
        );
        host.refused(&host.words(&[]), 3, &sentence);
    }
    fs::remove_file(&file).unwrap();
    let sentence = format!(
        "{} contains etcd data that quorate did not create (identity.json is missing); give this \
         agent its own --prefix",
        folder.display()
    );
    host.refused(&host.words(&[]), 3, &sentence);
    fs::write(&file, &good).unwrap();
    let etcd = folder.join("etcd");
    fs::rename(&etcd, folder.join("elsewhere")).unwrap();
    let sentence = format!(
        "the etcd data in {} is missing. Start the rest of the cluster, so that this host can \
         fetch a fresh copy",
        folder.display()
    );
    host.refused(&host.words(&[]), 3, &sentence);
    fs::rename(folder.join("elsewhere"), &etcd).unwrap();
    let agent = host.start(&[]);
    healthy(&[&agent], 1);
}

/// An agent must not start with another host's data. The test first swaps the etcd data of h1 and
/// h2. Then it gives h1 the whole state directory of h2.
#[test]
#[ignore = "needs etcd"]
fn data_of_another_member_is_rejected_without_a_quorum() {
    let hosts = ["h1", "h2"].map(Host::new);
    for host in &hosts {
        let mut agent = host.start(&[]);
        healthy(&[&agent], 1);
        assert_eq!(agent.stop(Signal::SIGTERM), 0);
    }
    let [one, two] = &hosts;
    let [mine, theirs] = hosts.each_ref().map(|h| h.state().canonicalize().unwrap());
    let away = theirs.join("etcd.mine");
    fs::rename(mine.join("etcd"), &away).unwrap();
    fs::rename(theirs.join("etcd"), mine.join("etcd")).unwrap();
    fs::rename(&away, theirs.join("etcd")).unwrap();
    for (host, folder) in [(one, &mine), (two, &theirs)] {
        let sentence = format!(
            "the etcd data in {} belongs to another member. Start the rest of the cluster, so \
             that this host can fetch a fresh copy",
            folder.display()
        );
        host.refused(&host.words(&[]), 3, &sentence);
    }
    // Give h1 the whole state directory of h2, which also records h2's host name.
    fs::rename(&mine, one.folder().join("mine")).unwrap();
    fs::rename(&theirs, &mine).unwrap();
    let sentence = format!(
        "state directory {} belongs to host h2, not to h1; give this agent its own --prefix",
        mine.display()
    );
    one.refused(&one.words(&[]), 3, &sentence);
}

#[test]
#[ignore = "needs etcd"]
fn cluster_state_is_rejected_without_cluster_options() {
    let host = Host::new("h1");
    let mut agent = host.start(&[]);
    healthy(&[&agent], 1);
    agent.stop(Signal::SIGTERM);
    let prefix = host.state().display().to_string();
    let alone = ["--hostname", "h1", "--prefix", &prefix, "empty"].map(str::to_owned);
    let sentence = format!(
        "state directory * belongs to a cluster, but this agent was started without cluster \
         options; use the same options as last time (--client-urls {} --server-urls {} \
         --ideal-cluster-size 3 --dead-after 3); to run this host standalone, run `quorate state \
         reset` first",
        host.client_url(),
        host.peer_url()
    );
    host.refused(&alone, 3, &sentence);
}

#[test]
#[ignore = "needs etcd"]
fn directory_in_other_use_is_rejected_as_state() {
    let host = Host::new("h1");
    fs::create_dir(host.state()).expect("a directory");
    fs::write(host.state().join("letter.txt"), "dear").expect("a file");
    let sentence =
        "* cannot be a state directory: it contains letter.txt; set --prefix to an empty directory";
    host.refused(&host.words(&[]), 3, sentence);
    let shared = tempfile::tempdir().expect("a directory");
    let mode = fs::Permissions::from_mode(0o1777);
    fs::set_permissions(shared.path(), mode.clone()).expect("its mode");
    let words = with(host.words(&[]), "--prefix", &shared.path().display().to_string());
    let mut command = host.command(&words);
    command.env("TMPDIR", shared.path());
    let sentence = "* cannot be a state directory: all users of this machine share it; set \
        --prefix to an empty directory";
    host.refused_as(command, 3, sentence);
    let now = fs::metadata(shared.path()).expect("it is there").permissions();
    assert_eq!(now.mode() & 0o7777, mode.mode());
}
