//! Tests the commands of a machine that runs no agent. It uses a token or certificates.

use std::fs::{self, OpenOptions};
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use nix::sys::signal::Signal;
use quorate_base::store::{Change, Op, Store as _, Txn};
use quorate_cluster::etcd_store::{Access, Endpoints, EtcdStore};
use support::host::{Host, healthy};
use support::{Agent, PROGRAM, Role, Said, Site};

/// A cluster with TLS, and the files of a machine that is not part of it.
struct Secure {
    host: Host,
    folder: tempfile::TempDir,
}

impl Secure {
    fn start() -> (Secure, Agent) {
        let (host, folder) = (Host::new("h1"), tempfile::tempdir().expect("a temporary folder"));
        let words = host.words(&[]).into_iter().map(|word| word.replace("http://", "https://"));
        let agent = host.start_with(&words.collect::<Vec<_>>());
        healthy(&[&agent], 1);
        (Secure { host, folder }, agent)
    }

    fn url(&self) -> String {
        self.host.client_url().replace("http://", "https://")
    }

    fn run(&self, words: &[&str]) -> Said {
        Said::run(&mut self.command(words))
    }

    fn command(&self, words: &[&str]) -> Command {
        let mut command = Command::new(PROGRAM);
        for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("QUORATE_")) {
            command.env_remove(name);
        }
        command.args(words).env("XDG_STATE_HOME", self.folder.path().join("home"));
        command
    }

    /// Runs a command with a login from `cluster auth issue`, and with an empty home.
    fn with_login(&self, login: &str, words: &str) -> Said {
        let mut command = self.command(&words.split(' ').collect::<Vec<_>>());
        let home = tempfile::tempdir().expect("a temporary folder");
        Said::run(command.env("QUORATE_LOGIN", login).env("XDG_STATE_HOME", home.path()))
    }

    /// Returns the login that `cluster auth issue` prints on the host.
    fn issue(&self, words: &[&str]) -> String {
        self.on_host(&[&["cluster", "auth", "issue"], words].concat()).exits(0).out
    }

    /// Runs a command on the host.
    fn on_host(&self, words: &[&str]) -> Said {
        let state = self.host.state();
        self.run(&[words, &["--prefix", state.to_str().expect("a path in UTF-8")]].concat())
    }

    /// Writes a new token to a file that only its owner can read.
    fn token(&self, words: &[&str]) -> PathBuf {
        let made = self.on_host(&[&["cluster", "token"], words].concat()).exits(0);
        let path = self.folder.path().join("token");
        drop(fs::remove_file(&path));
        let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path);
        file.expect("a file").write_all(made.out.as_bytes()).expect("a file");
        path
    }

    /// Starts the host `h2` without a vote. `words` are flags for its token.
    fn client(&self, words: &[&str]) -> (Host, Agent) {
        let (token, host) = (self.token(words), Host::new("h2"));
        let words = ["--no-server", "--seeds", &self.url(), "--token-file", text(&token), "empty"];
        let state = host.state();
        let own = ["--hostname", "h2", "--prefix", text(&state)];
        let words: Vec<String> = own.iter().chain(&words).map(|word| (*word).to_owned()).collect();
        let agent = host.start_with(&words);
        agent.role(Role::Client);
        (host, agent)
    }

    /// Connects with the files `STEM.crt` and `STEM.key` in `folder`.
    fn store(&self, folder: &Path, stem: &str) -> EtcdStore {
        let read = |name: &str| fs::read_to_string(folder.join(name)).expect("a certificate");
        let (access, own) =
            (Access::new(None), ["crt", "key"].map(|it| read(&format!("{stem}.{it}"))));
        access.set_tls(&read("authority.crt"), Some((&own[0], &own[1])));
        EtcdStore::new(Endpoints::with_access(vec![self.url()], None, false, access))
    }

    /// The directory with the saved certificate of the machine outside.
    fn saved(&self) -> PathBuf {
        let mut all = fs::read_dir(self.folder.path().join("home/quorate/.deployer")).expect("one");
        all.next().expect("a certificate").expect("an entry").path()
    }

    /// Runs `quorate deploy` from outside the cluster. The deployed graph has one resource, whose
    /// name is the parameter `text`.
    fn deploy(&self, text: &str, words: &[&str]) -> Said {
        let site = self.folder.path().join("site");
        fs::create_dir_all(&site).expect("a folder");
        let graph = format!("graph: site\nresources:\n  noop:\n  - name: {text}\n");
        fs::write(site.join("site.yaml"), graph).expect("a file");
        let site = site.to_str().expect("a path in UTF-8");
        self.run(&[&["deploy", "--seeds", &self.url()], words, &[site]].concat())
    }
}

fn text(path: &Path) -> &str {
    path.to_str().expect("a path in UTF-8")
}

#[test]
#[ignore = "needs etcd"]
fn deployer_may_deploy_until_it_is_revoked() {
    let (cluster, _agent) = Secure::start();
    cluster.deploy("none", &[]).exits(1).says("quorate cluster token --deployer");
    let joining = cluster.token(&[]);
    let refused = cluster.deploy("none", &["--token-file", text(&joining)]);
    refused.exits(1).says("this token is for joining the cluster");
    let token = cluster.token(&["--deployer"]);
    cluster.deploy("one", &["--token-file", text(&token)]).exits(0).says("h1        converged");
    // This deploy needs no token, because the previous deploy saved a certificate.
    cluster.deploy("two", &[]).exits(0);
    // The certificate also works with a seed that it was never used with.
    let saved = fs::read_dir(cluster.folder.path().join("home/quorate/.deployer")).unwrap();
    for folder in saved {
        fs::write(folder.unwrap().path().join("urls"), "https://another-voter:2379\n").unwrap();
    }
    cluster.on_host(&["cluster", "auth", "enable"]).exits(0);
    cluster.deploy("three", &[]).exits(0);
    let status = cluster.on_host(&["cluster", "auth", "status", "--json"]).json();
    let name = status["deployers"][0].as_str().expect("a deployer").to_owned();
    cluster.on_host(&["cluster", "auth", "revoke", &name]).exits(0);
    cluster.deploy("four", &[]).exits(1).says("the certificate of this machine was revoked");
    cluster.deploy("four", &["--token-file", text(&token)]).exits(1);
}

/// The package starts such an agent on the operator's own machine.
#[test]
#[ignore = "needs etcd"]
fn standalone_agent_does_not_hide_a_login() {
    let (cluster, _agent) = Secure::start();
    let token = cluster.token(&["--deployer"]);
    cluster.deploy("one", &["--token-file", text(&token)]).exits(0);

    let laptop = Site::new();
    let graph = laptop.write("site.yaml", "graph: own\n");
    let standalone = laptop.agent(&["yaml", text(&graph)]);
    standalone.role(Role::Standalone);
    let run =
        |words: &[&str]| Said::run(cluster.command(words).env("STATE_DIRECTORY", laptop.state()));
    run(&["status"]).exits(0).says("standalone");
    run(&["deploy", "status"]).exits(0).says("h1");
    run(&["cluster", "status"]).exits(0).says("h1");
    run(&["deploy", "status", "--prefix", text(&laptop.state())]).exits(1).says("is standalone");
}

#[test]
#[ignore = "needs etcd"]
fn deployer_learns_that_the_ca_was_replaced() {
    let (cluster, _agent) = Secure::start();
    let token = cluster.token(&["--deployer", "--uses", "2"]);
    cluster.deploy("one", &["--token-file", text(&token)]).exits(0);
    cluster.on_host(&["cluster", "authority", "change", "--allow-gap", "--pause", "0"]).exits(0);
    cluster.deploy("two", &[]).exits(1).says("the CA was replaced");
    let status = cluster.on_host(&["cluster", "auth", "status", "--json"]).json();
    assert!(status["deployers"].is_null(), "{status}");
    // The hash of a CA is no secret, so an old token must not work with the new hash either.
    let old = fs::read_to_string(&token).unwrap();
    let new = fs::read_to_string(cluster.token(&["--deployer"])).unwrap();
    let (secret, hash) = (old.rsplit_once('.').unwrap().0, new.rsplit_once('.').unwrap().1);
    fs::write(&token, format!("{secret}.{hash}")).unwrap();
    cluster.deploy("two", &["--token-file", text(&token)]).exits(1).says("token is not valid");
    fs::write(&token, new).unwrap();
    cluster.deploy("two", &["--token-file", text(&token)]).exits(0);
}

#[test]
#[ignore = "needs etcd"]
fn host_certificate_may_not_deploy_once_etcd_checks_users() {
    let (cluster, _agent) = Secure::start();
    let (second, _client) = cluster.client(&[]);
    let tls = second.state().join("tls");
    let files = ["host.crt", "host.key", "authority.crt"].map(|name| tls.join(name));
    let flags = ["--cert-file", "--key-file", "--trusted-ca-file"];
    let flags: Vec<&str> =
        flags.iter().zip(&files).flat_map(|(flag, file)| [*flag, text(file)]).collect();
    cluster.deploy("one", &flags).exits(0);
    cluster.on_host(&["cluster", "auth", "enable"]).exits(0);
    cluster.deploy("two", &flags).exits(1).says("quorate cluster token --deployer");
}

fn block_on<T>(work: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.expect("a runtime").block_on(work)
}

#[test]
#[ignore = "needs etcd"]
fn machine_remembers_its_clusters() {
    let (cluster, _agent) = Secure::start();
    let (_second, _client) = cluster.client(&["--label", "role=web"]);
    let token = cluster.token(&["--deployer"]);
    cluster.deploy("one", &["--token-file", text(&token), "--cluster", "prod"]).exits(0);
    let run = |words: &[&str]| cluster.run(&[words, &["--cluster", "prod"]].concat());
    run(&["cluster", "status"]).exits(0).says("1 of 1 up");
    run(&["host", "list"]).exits(0).says("role=web");
    run(&["exports", "list"]).exits(0);
    run(&["collect", "explain", "--on", "h2"]).exits(0);
    assert_eq!(run(&["status", "--on", "role=web", "--json"]).json()["hosts"][0]["host"], "h2");
    cluster.on_host(&["host", "label", "h*", "env=prod"]).exits(0).says("h1 has").says("h2 has");

    let (other, _agent) = Secure::start();
    let (token, url) = (other.token(&["--deployer"]), other.url());
    let first =
        ["host", "list", "--seeds", &url, "--token-file", text(&token), "--cluster", "stage"];
    cluster.run(&first).exits(0);
    run(&["retry", "--on", "all"]).exits(0).says("cluster   prod");
    cluster.run(&["host", "list", "--cluster", "test"]).exits(1).says("prod and stage");
}

#[test]
#[ignore = "needs etcd"]
fn only_deployers_ask_and_read_answers_with_auth() {
    let (cluster, _agent) = Secure::start();
    let (second, _client) = cluster.client(&[]);
    cluster.on_host(&["cluster", "auth", "enable"]).exits(0);
    // The password is in the output of the command, but not in the deploy.
    let [secret, site] = ["secret", "site.yaml"].map(|name| cluster.folder.path().join(name));
    fs::write(&secret, "hunter2").unwrap();
    let cmd = format!("cat {}; false", text(&secret));
    let graph = format!("graph: g\nresources: {{exec: [{{name: e, shell: /bin/sh, cmd: {cmd}}}]}}");
    fs::write(&site, graph).unwrap();
    let (token, url) = (cluster.token(&["--deployer"]), cluster.url());
    let deploy = ["deploy", "--seeds", &url, "--token-file", text(&token), text(&site)];
    cluster.run(&deploy).exits(6).says("hunter2");
    for command in ["status", "events"] {
        cluster.run(&[command, "--on", "all", "--seeds", &url]).says("hunter2");
        let asked = cluster.run(&[command, "--on", "all", "--prefix", text(&second.state())]);
        asked.exits(1).says("only those who may deploy may ask");
    }
    // Every host can read the store and its history.
    let answers = block_on(async {
        let store = cluster.store(&second.state().join("tls"), "host");
        let put = Op::Put { key: "/quorate/1/kv/end".into(), value: Vec::new(), lease: None };
        let end = store.txn(Txn { when: Vec::new(), then: vec![put] }).await.unwrap().revision;
        let (mut history, mut answers) = (store.watch("/quorate/1/", 1).await.unwrap(), 0);
        loop {
            let batch = history.recv().await.unwrap().unwrap();
            for change in batch.changes {
                let Change::Put(entry) = change else { continue };
                assert!(
                    !String::from_utf8_lossy(&entry.value).contains("hunter2"),
                    "{}",
                    entry.key
                );
                answers += usize::from(entry.key.starts_with("/quorate/1/answer/"));
                if entry.revision == end {
                    return answers;
                }
            }
        }
    });
    // Each of two hosts answers the deploy about its failure and its rules, and both commands.
    assert_eq!(answers, 8);
}

/// Enables authentication. Returns whether the cluster's etcd enforces permissions.
fn enable_auth(cluster: &Secure) -> bool {
    cluster.on_host(&["cluster", "token", "--reader"]).exits(3).says("authentication is off");
    !cluster.on_host(&["cluster", "auth", "enable"]).exits(0).err.contains("CVE-2026-33343")
}

/// `cargo xtask test` gives this test and the next one the etcd that they need.
#[test]
#[ignore = "needs etcd of bookworm"]
fn reader_token_is_refused_if_etcd_lets_readers_write() {
    let (cluster, _agent) = Secure::start();
    if enable_auth(&cluster) {
        return support::skip("one test needs an etcd with CVE-2026-33343");
    }
    cluster.on_host(&["cluster", "token", "--reader"]).exits(3).says("CVE-2026-33343");
}

#[test]
#[ignore = "needs etcd of sid"]
fn reader_plans_but_changes_nothing_with_auth() {
    let (cluster, _agent) = Secure::start();
    if !enable_auth(&cluster) {
        return support::skip("one test needs an etcd without CVE-2026-33343");
    }
    let (token, url) = (cluster.token(&["--reader"]), cluster.url());
    cluster.deploy("one", &["--token-file", text(&token)]).exits(1).says("token --deployer");
    let site = cluster.folder.path().join("site");
    cluster.run(&["plan", "--seeds", &url, text(&site)]).exits(0).says("noop[one]");
    for words in [&["status", "--on", "all"][..], &["plan", "--live", text(&site)]] {
        cluster
            .run(&[words, &["--seeds", &url]].concat())
            .exits(1)
            .says("only those who may deploy");
    }
    for words in [&["cluster", "token"][..], &["host", "label", "h1", "role=db"]] {
        cluster
            .run(&[words, &["--seeds", &url]].concat())
            .exits(1)
            .says("only those who may deploy");
    }
    let login = cluster.issue(&["review", "--reader"]);
    cluster.with_login(&login, "host list").exits(0);
    for words in ["cluster size 3", "host decommission h1", "cluster auth issue more"] {
        cluster.with_login(&login, words).exits(1).says("only those who may deploy");
    }
    let exec = ["exec", "--seeds", &url, "--on", "all", "--", "true"];
    cluster.run(&exec).exits(1).says("only those who may deploy");
    for key in ["kv/a", "ask/a", "answer/h1/a", "deploy/1", "deployer", "h/h1"] {
        let put = Op::Put { key: format!("/quorate/1/{key}"), value: Vec::new(), lease: None };
        let write = async {
            let store = cluster.store(&cluster.saved(), "deployer");
            store.txn(Txn { when: Vec::new(), then: vec![put] }).await
        };
        assert!(block_on(write).unwrap_err().to_string().contains("permission denied"), "{key}");
    }
    // Without authentication, nothing would keep a reader from writing.
    cluster.on_host(&["cluster", "auth", "disable"]).exits(0);
    cluster.deploy("one", &[]).exits(1).says("revoked");
}

#[test]
#[ignore = "needs etcd"]
fn laptop_reaches_a_voter_when_its_seed_is_down() {
    let (cluster, _agent) = Secure::start();
    let token = cluster.token(&["--deployer"]);
    cluster.deploy("one", &["--token-file", text(&token)]).exits(0);
    cluster.run(&["deploy", "list", "--cluster", "shop", "--seeds", &cluster.url()]).exits(0);
    let down = Host::secured("h2").client_url();
    fs::write(cluster.saved().join("urls"), &down).unwrap();
    for flags in [["--cluster", "shop"], ["--seeds", &down]] {
        cluster.run(&[&["deploy", "status"][..], &flags].concat()).exits(0).says("h1");
    }
}

#[test]
#[ignore = "needs etcd"]
fn deployer_gets_tokens_labels_and_jobs_but_a_client_does_not() {
    let (cluster, _agent) = Secure::start();
    cluster.on_host(&["cluster", "auth", "enable"]).exits(0);
    let token = cluster.token(&["--deployer", "--with-seeds"]);
    cluster.run(&["login", "--cluster", "prod", "--token-file", text(&token)]).exits(0);
    let other = ["login", "--cluster", "staging", "--token-file", text(&token)];
    cluster.run(&other).exits(1).says("as the cluster prod");
    let laptop = |words: &[&str]| cluster.run(&[words, &["--cluster", "prod"]].concat());
    let exec = ["exec", "--cluster", "prod", "--on", "h1", "--", "echo", "a b"];
    support::wait_for("the key of h1", || cluster.run(&exec).out.contains("a b").then_some(()));
    laptop(&["host", "label", "h1", "role=db"]).exits(0).says("h1 has role=db");
    let asked = laptop(&["cluster", "token"]).exits(0).out;
    cluster.on_host(&["events"]).says("started: echo 'a b'").says("set labels").says("join token");

    let (client, _client_agent) = cluster.client(&[]);
    let state = client.state();
    cluster
        .run(&["exec", "--prefix", text(&state), "--on", "h1", "--", "true"])
        .exits(1)
        .says("only those who may deploy");

    let status = cluster.on_host(&["cluster", "auth", "status", "--json"]).json();
    let name = status["deployers"][0].as_str().expect("a name");
    cluster.on_host(&["cluster", "auth", "revoke", name]).exits(0);
    let invitation = format!("{}@{}", asked.trim(), cluster.url());
    cluster.run(&["login", &invitation]).exits(1).says("the token is not valid in this cluster");
}

#[test]
#[ignore = "needs etcd"]
fn deployer_manages_the_cluster_through_a_voter() {
    let (cluster, _agent) = Secure::start();
    let (second, mut client) = cluster.client(&[]);
    cluster.on_host(&["cluster", "auth", "enable"]).exits(0);
    let login = cluster.issue(&["ci"]);
    for words in ["cluster size 3", "cluster history", "cluster explain", "cluster auth status"] {
        cluster.with_login(&login, words).exits(0);
    }
    cluster.with_login(&login, "cluster snapshot list").says("run it on");
    cluster.on_host(&["events"]).says("asked to set the desired size to 3");

    // After `auth enable`, each agent publishes its key anew.
    let takes_jobs = || cluster.with_login(&login, "exec --on h2 -- true").code == 0;
    support::wait_for("the key of h2", || takes_jobs().then_some(()));
    cluster.with_login(&login, "host remove h2 --yes").exits(0).says("certificates are revoked");
    assert_eq!(client.exit_code(), 0);
    assert!(!second.state().join("tls/host.key").exists());
}

#[test]
#[ignore = "needs etcd"]
fn revoking_a_deployer_ends_the_logins_that_it_has_made() {
    let (cluster, _agent) = Secure::start();
    cluster.on_host(&["cluster", "auth", "enable"]).exits(0);
    let (ann, other) = (cluster.issue(&["ann"]), cluster.issue(&["other"]));
    let child = cluster.with_login(&ann, "cluster auth issue child").exits(0).out;
    let grandchild = cluster.with_login(&child, "cluster auth issue grandchild").exits(0).out;
    let unused = cluster.with_login(&child, "cluster token --deployer --with-seeds").exits(0).out;

    cluster.with_login(&other, "cluster auth revoke ann").exits(0);
    for login in [&ann, &child, &grandchild] {
        cluster.with_login(login, "host list").exits(1).says("revoked");
    }
    cluster.run(&["login", unused.trim()]).exits(1).says("not valid");
    cluster.with_login(&other, "host list").exits(0);
}

#[test]
#[ignore = "needs etcd"]
fn host_with_a_token_never_stays_alone_without_a_word() {
    let (cluster, _agent) = Secure::start();
    let (token, lone) = (cluster.token(&[]), Host::secured("h2"));
    let words = |flags: &[&str]| lone.words_for(&[], &[flags, &["empty"]].concat());
    let refusal = "this host has a join token, but no seed*";
    lone.refused(&words(&["--token-file", text(&token)]), 2, refusal);

    let mut agent = lone.start_with(&words(&[]));
    healthy(&[&agent], 1);
    assert_eq!(agent.stop(Signal::SIGTERM), 0);
    let authority = || fs::read(lone.state().join("tls/authority.crt")).unwrap();
    let own = authority();
    let mut agent =
        lone.start_with(&words(&["--seeds", &cluster.url(), "--token-file", text(&token)]));
    agent.refused(3, "seed * is in cluster *, but this host belongs to cluster *");
    assert_eq!(authority(), own);
}

// tier: long
#[test]
#[ignore = "needs etcd"]
fn deployer_gets_acknowledgements_with_auth() {
    let (cluster, _agent) = Secure::start();
    let (_second, _client) = cluster.client(&[]);
    cluster.on_host(&["cluster", "auth", "enable"]).exits(0);
    let token = cluster.token(&["--deployer"]);
    let url = cluster.url();
    let site = cluster.folder.path().join("site.yaml");
    let deploy = |value: &str, flags: &[&str]| {
        let export = format!("{{name: v, hosts: [h1], any: {value}, export: true}}");
        let rule = "{rule: r, hosts: [h2], kind: value}";
        let graph = format!("graph: g\nresources: {{value: [{export}]}}\ncollect: [{rule}]\n");
        fs::write(&site, graph).unwrap();
        cluster.run(&[&["deploy", "--seeds", &url, text(&site)], flags].concat()).exits(0)
    };
    deploy("one", &["--token-file", text(&token)]);
    deploy("two", &["--steps", "1,all"]).says("h2        applied the exports");
}

#[test]
#[ignore = "needs etcd"]
fn host_cannot_use_a_lock_in_the_name_of_another() {
    let (cluster, _voter) = Secure::start();
    let (second, client) = cluster.client(&[]);
    cluster.on_host(&["cluster", "auth", "enable"]).exits(0);
    let site = cluster.folder.path().join("site");
    fs::create_dir_all(&site).unwrap();
    let deploy = |command: &str, host: &str, wait: &str| {
        let graph = format!("graph: g\nresources: {{exec: [{{name: '{command}', lock: web}}]}}\n");
        fs::write(site.join("site.yaml"), graph).unwrap();
        cluster.on_host(&["deploy", text(&site), "--on", host, "--wait", wait]).exits(6);
    };
    deploy("sleep 600", "h1", "0");
    support::wait_for("the turn of h1", || {
        cluster.on_host(&["lock", "list"]).out.contains("web   h1").then_some(())
    });
    deploy("true", "h2", "0");
    client.until(|status| status.waits_for.iter().any(|why| why.contains("which h1 holds")));

    let release = cluster.run(&["lock", "release", "h1", "--prefix", text(&second.state())]);
    release.exits(3).says("only a voter");
    for key in ["s/h1/lock", "s/h1/lock-wait", "s/h20/lock"] {
        let put = Op::Put { key: format!("/quorate/1/{key}"), value: Vec::new(), lease: None };
        let write = async {
            let store = cluster.store(&second.state().join("tls"), "host");
            store.txn(Txn { when: Vec::new(), then: vec![put] }).await
        };
        assert!(block_on(write).unwrap_err().to_string().contains("permission denied"), "{key}");
    }

    let deployer = cluster.issue(&["ci"]);
    cluster.with_login(&deployer, "lock list").exits(0).says("web   h1      h2");
    cluster.with_login(&deployer, "lock release h1").exits(0);
    client.until(|status| status.converged && status.messages.is_empty());
    assert!(client.log().contains("holds the lock `web`"));
    cluster.on_host(&["lock", "list"]).says("no host holds a lock");
}
