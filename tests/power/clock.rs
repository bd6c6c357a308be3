//! Hosts whose state dates from a clock that was ahead.

use std::fs;

use rcgen::{CertificateParams, KeyPair};
use support::host::Host;
use support::{Role, Site, wait_for};

use super::{edit, once, put};

/// Replaces the certificate of a host by one from the future. Its dates are checked first.
fn date_ahead(host: &Host) {
    let key =
        KeyPair::from_pem(&host.read("state/tls/host.key").expect("a host key")).expect("a key");
    let mut params = CertificateParams::default();
    params.not_before = rcgen::date_time_ymd(2400, 1, 1);
    fs::write(
        host.path("state/tls/host.crt"),
        params.self_signed(&key).expect("a certificate").pem(),
    )
    .expect("a file");
}

// tier: quick
#[test]
#[ignore = "needs etcd"]
fn voter_issues_a_certificate_and_a_client_says_what_it_needs() {
    let (first, second) = (Host::secured("h1"), Host::secured("h2"));
    let mut voter = first.start(&[]);
    voter.role(Role::Voter);
    voter.stop(nix::sys::signal::Signal::SIGTERM);
    date_ahead(&first);
    let voter = first.start(&[]);
    voter.role(Role::Voter);

    second.write("site.yaml", "graph: g\nresources: {file: [{name: DIR/f, content: x}]}");
    let start_client = |has_token: bool| {
        let words = second.fill(&format!(
            "--hostname h2 --prefix DIR/state --seeds {} --no-server yaml DIR/site.yaml",
            first.client_url()
        ));
        let mut command = second.command(&Vec::from_iter(words.split(' ').map(str::to_owned)));
        if has_token {
            command.env("QUORATE_TOKEN", first.ask(&["cluster", "token"]).out.trim());
        }
        second.spawn(command)
    };
    start_client(true).role(Role::Client);
    date_ahead(&second);
    drop(fs::remove_file(second.path("f")));

    let mut client = start_client(false);
    wait_for("the managed file", || second.read("f"));
    assert!(client.log().contains("If the clock is right, run `quorate cluster token`"));
    client.kill();
    start_client(true).role(Role::Client);
}

#[test]
fn pause_from_a_clock_that_was_ahead_lasts_no_longer() {
    let site = Site::new();
    edit(&site, "file: [{name: DIR/f, content: x}]");
    once(&site);
    fs::remove_file(site.path("f")).unwrap();
    put(&site, "state/pause.json", include_str!("../compat/pause-1-lasts.json"));

    let agent = site.agent(&["yaml", "DIR/site.yaml"]);
    wait_for("the repair", || site.read("f"));
    assert!(agent.log().contains("paused by ann@laptop"), "{}", agent.log());
}
