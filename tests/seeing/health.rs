//! Tests the health of probes on one agent, and the rules behind it.

use std::fs;
use std::path::Path;
use std::time::Duration;

use quorate_kinds::kind::health::{CrashHistory, Health, Tally};
use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
use support::authority::Authority;
use support::web_server::WebServer;
use support::{Agent, Site, State, StatusExt as _, quorate};

const PROBE: &str = "probe[p]";

fn write(site: &Site, resources: &str) {
    let draft =
        site.write("draft", &format!("language: 3\ngraph: site\nresources: {{{resources}}}\n"));
    fs::rename(draft, site.path("site.yaml")).expect("a rename");
}

fn start(site: &Site, resources: &str) -> Agent {
    write(site, resources);
    let agent = site.agent(&["--prometheus-listen", "127.0.0.1:0", "yaml", "DIR/site.yaml"]);
    agent.until(|status| status.converged);
    agent
}

fn metrics(agent: &Agent) -> String {
    super::ask_metrics(&agent.log(), b"GET /metrics HTTP/1.1\r\nHost: x\r\n\r\n")
}

#[test]
fn unhealthy_probe_shows_everywhere_and_recovers() {
    let site = Site::new();
    let server = WebServer::plain();
    let url = format!("http://{}/?token=hunter2", server.address);
    let agent = start(&site, &format!("probe: [{{name: p, url: '{url}', every: 100ms}}]"));
    assert!(metrics(&agent).contains("quorate_healthy{resource=\"probe[p]\"} 1"));

    server.answer(503, "no\r\n  database\x1b for hunter2");
    assert!(agent.until(|status| status.is(PROBE, State::Failed)).converged);
    site.ask(&["status"]).exits(1).says("status 503: no database\u{fffd} for …");
    assert_eq!(site.ask(&["status", "--json"]).json()["resources"][0]["health"], "unhealthy");
    site.ask(&["graph"]).says("failed");
    assert!(metrics(&agent).contains("quorate_healthy{resource=\"probe[p]\"} 0"));
    server.answer(500, "another text");
    server.await_requests(3);

    server.answer(200, "");
    agent.until(|status| status.is(PROBE, State::Ok));
    site.ask(&["status"]).exits(0);
    let events = site.ask(&["events"]).says("unhealthy").says("works again").out;
    assert_eq!(events.matches(PROBE).count(), 2, "{events}");
    assert!(metrics(&agent).contains("quorate_run_seconds_count{kind=\"probe\"} 1\n"));
}

/// On a busy machine, the server can miss the timeout of the probe.
// tier: full
#[test]
fn failed_probe_shows_the_reason_of_its_latest_check() {
    let site = Site::new();
    let server = WebServer::plain();
    server.answer(503, "no database");
    let url = format!("http://{}/", server.address);
    let _agent =
        start(&site, &format!("probe: [{{name: p, url: '{url}', every: 100ms, timeout: 1}}]"));
    site.ask(&["status"]).exits(1).says("gave up waiting").says("no database");

    server.answer(500, "bad release");
    server.await_requests(3);
    site.ask(&["status"]).exits(1).says("status 500: bad release");
}

#[test]
fn unhealthy_probe_stays_failed_when_the_agent_restarts() {
    let site = Site::new();
    site.write("up", "");
    let mut agent = start(&site, "probe: [{name: p, path: DIR/up, every: 100ms, timeout: 86400}]");
    fs::remove_file(site.path("up")).unwrap();
    agent.until(|status| status.is(PROBE, State::Failed));
    agent.kill();
    let saved = site.read("state/probes.json").unwrap();
    assert_eq!(saved, include_str!("../compat/probes-1.json").trim_end());

    let agent = site.agent(&["yaml", "DIR/site.yaml"]);
    agent.until(|status| status.is(PROBE, State::Failed));
    site.ask(&["status"]).exits(1);
    site.write("up", "");
    agent.until(|status| status.is(PROBE, State::Ok));
    assert_eq!(site.read("state/probes.json"), None);
}

#[test]
fn recovery_after_a_restart_of_the_agent_needs_rise() {
    let mut tally = Tally::new(3, 2);
    tally.resume_unhealthy();
    tally.pass();
    assert_eq!(tally.health(), Health::Unknown);
    tally.pass();
    tally.fail(true);
    assert_eq!(tally.health(), Health::Healthy);
}

#[test]
fn checks_let_a_single_run_end() {
    let site = Site::new();
    write(&site, "probe: [{name: p, path: DIR, every: 100ms}]");
    assert_eq!(site.agent(&["--converged-timeout", "1", "yaml", "DIR/site.yaml"]).exit_code(), 0);
}

#[test]
fn probe_holds_back_later_resources_only_at_first() {
    let site = Site::new();
    let resources = "probe: [{name: p, path: DIR/up, every: 100ms, timeout: 1}], \
                     file: [{name: DIR/later, content: x, after: 'probe[p]'}]";
    let agent = start(&site, resources);
    site.ask(&["status"]).exits(1).says("gave up waiting");
    assert_eq!(site.read("later"), None);
    site.write("up", "");
    agent.until(|status| status.resources_in(State::Ok).count() == 2);

    fs::remove_file(site.path("up")).unwrap();
    agent.until(|status| status.is(PROBE, State::Failed));
    fs::remove_file(site.path("later")).unwrap();
    support::wait_for("the repair", || site.read("later"));
}

#[test]
fn edited_or_removed_probe_leaves_no_failure() {
    let site = Site::new();
    let checked = "probe: [{name: p, path: DIR/up, every: 100ms}]";
    let agent = start(&site, "");
    for edited in ["probe: [{name: p, path: DIR, every: 1}]", "probe: [{name: p, path: DIR}]", ""] {
        site.write("up", "");
        let before = agent.status().graph.generation;
        write(&site, checked);
        agent.until(|status| status.graph.generation > before && status.converged);
        fs::remove_file(site.path("up")).unwrap();
        agent.until(|status| status.is(PROBE, State::Failed));

        write(&site, edited);
        agent.until(|status| status.converged && status.errors().is_empty());
    }
}

#[test]
fn checks_follow_a_received_value() {
    let site = Site::new();
    site.write("up", "");
    let resources = "value: [{name: v, any: DIR/up}], probe: [{name: p, path: DIR, every: 100ms, \
                     recv: {path: {kind: value, name: v, key: any}}}]";
    let agent = start(&site, resources);
    fs::remove_file(site.path("up")).unwrap();
    agent.until(|status| status.is(PROBE, State::Failed));
    write(&site, &resources.replace("DIR/up", "DIR"));
    agent.until(|status| status.is(PROBE, State::Ok));
}

#[test]
fn mistakes_in_a_schedule_are_named() {
    let site = Site::new();
    for (fields, text) in [
        ("every: 0s", "between 100ms and 24h"),
        ("every: often", "`every` is not a duration"),
        ("fall: 2", "`every` is missing"),
        ("every: 1s, fall: 0", "`fall`"),
        ("every: 1m, rise: 2", "longer than the probe's `timeout`"),
        ("certificate: /a.pem", "`url` is missing"),
    ] {
        write(&site, &format!("probe: [{{name: p, path: DIR, {fields}}}]"));
        quorate(&["check", &site.fill("DIR/site.yaml")]).exits(1).says(text);
    }
}

#[test]
fn probe_trusts_only_its_certificate() {
    let site = Site::new();
    // This is what `openssl req -x509` makes.
    let mut params = CertificateParams::new(["shop.example".to_owned()]).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let key = KeyPair::generate().unwrap();
    let own = site.path("own.crt");
    fs::write(&own, params.self_signed(&key).unwrap().pem()).unwrap();
    fs::write(site.path("own.key"), key.serialize_pem()).unwrap();
    let self_signed = (own.clone(), site.path("own.key"));
    let authority = Authority::new("ca");
    let issued = authority.issue("issued", &["127.0.0.1"], 2100);
    let misnamed = authority.issue("misnamed", &["shop.example"], 2100);
    let expired = authority.issue("expired", &["127.0.0.1"], 2021);

    let trusts = |path: &Path| format!("certificate: {}", path.display());
    let with_host = format!("{}, headers: {{Host: shop.example}}", trusts(&authority.file));
    for ((certificate, key), trust, error) in [
        (&self_signed, trusts(&own), None),
        (&issued, trusts(&authority.file), None),
        (&misnamed, trusts(&misnamed.0), None),
        (&misnamed, with_host.clone(), None),
        (&issued, with_host, None),
        (&misnamed, trusts(&authority.file), Some("for 127.0.0.1, but only for shop.example")),
        (&issued, trusts(&own), Some("own.crt nor issued by one there")),
        (&self_signed, trusts(&authority.file), Some("nor issued by one there")),
        (&self_signed, "timeout: 60".to_owned(), Some("to trust it, set `certificate`")),
        (&expired, trusts(&expired.0), Some("expired on 2021-")),
        (&issued, trusts(&issued.1), Some("has no certificate")),
        (&issued, trusts(&site.path("missing")), Some("cannot read the certificate")),
    ] {
        let server = WebServer::with_tls(certificate, key);
        let fields = format!("url: 'https://{}', {trust}", server.address);
        write(&site, &format!("probe: [{{name: p, {fields}, meta: {{noop: true}}}}]"));
        let status = site.agent(&["yaml", "DIR/site.yaml"]).until(|status| status.converged);
        let probe = status.resource(PROBE).unwrap();
        match error {
            Some(text) => assert!(probe.outcome.as_ref().unwrap().contains(text), "{probe:?}"),
            None => assert_eq!(probe.state, State::Ok, "{probe:?}"),
        }
    }
}

#[test]
fn thresholds_hold_for_every_short_history() {
    for (fall, rise) in [(1, 1), (3, 1), (1, 3), (2, 2)] {
        for history in 0..1 << 10 {
            let mut tally = Tally::new(fall, rise);
            let mut results = Vec::new();
            let mut expected = Health::Unknown;
            for passes in (0..10).map(|bit| (history >> bit) & 1 == 1) {
                results.push(passes);
                if passes {
                    tally.pass();
                } else {
                    tally.fail(true);
                    tally.fail(false);
                }

                let ends_with = |result, count| results.ends_with(&vec![result; count as usize]);
                if ends_with(false, fall) {
                    expected = Health::Unhealthy;
                } else if ends_with(true, rise) || (passes && expected == Health::Unknown) {
                    expected = Health::Healthy;
                }
                assert_eq!(tally.health(), expected, "{fall} {rise} {results:?}");
            }
        }
    }
}

#[test]
fn crash_loop_lasts_longer_than_its_gaps() {
    for (crashes, end) in [
        (&[0, 1][..], None),
        (&[0, 1, 2], Some(12)),
        (&[0, 8, 16, 24], Some(40)),
        (&[0, 140, 280, 450], Some(630)),
        (&[0, 200, 400, 600], None),
        (&[0, 1, 2, 60], None),
    ] {
        let mut history = CrashHistory::default();
        crashes.iter().for_each(|at| history.add(Duration::from_secs(*at)));
        let found = history.loop_end(Duration::from_secs(*crashes.last().unwrap()));
        assert_eq!(found, end.map(Duration::from_secs), "{crashes:?}");
        assert_eq!(found.and_then(|end| history.loop_end(end)), None);
    }
}
