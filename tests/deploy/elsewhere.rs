//! Tests for deploying from a machine that runs no agent. The deploys use a token or certificates.

use std::fs::{self, OpenOptions};
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use support::host::{Host, healthy};
use support::{Agent, PROGRAM, Role, Said};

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
        let mut command = Command::new(PROGRAM);
        for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("QUORATE_")) {
            command.env_remove(name);
        }
        command.args(words).env("XDG_STATE_HOME", self.folder.path().join("home"));
        Said::of(command.output().expect("the program starts"))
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

#[test]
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
fn host_certificate_may_not_deploy_once_etcd_checks_users() {
    let (cluster, _agent) = Secure::start();
    let token = cluster.token(&[]);
    let second = Host::new("h2");
    let words = ["--no-server", "--seeds", &cluster.url(), "--token-file", text(&token), "empty"];
    let state = second.state();
    let own = ["--hostname", "h2", "--prefix", text(&state)];
    let words: Vec<String> = own.iter().chain(&words).map(|word| (*word).to_owned()).collect();
    let agent = second.start_with(&words);
    agent.role(Role::Client);
    let tls = state.join("tls");
    let files = ["host.crt", "host.key", "authority.crt"].map(|name| tls.join(name));
    let flags = ["--cert-file", "--key-file", "--trusted-ca-file"];
    let flags: Vec<&str> =
        flags.iter().zip(&files).flat_map(|(flag, file)| [*flag, text(file)]).collect();
    cluster.deploy("one", &flags).exits(0);
    cluster.on_host(&["cluster", "auth", "enable"]).exits(0);
    cluster.deploy("two", &flags).exits(1).says("quorate cluster token --deployer");
}
