//! Tests the dashboard with made-up observations.

use lab::view::Story;
use serde_json::{Value, json};

use super::Page;
use super::saved::{FAULTS, LAPTOP, PHONE, open};

/// Counts the elements that have the colour of good health.
const GREEN: &str = "[...document.querySelectorAll('body *')].filter((it) => {
    const styles = [getComputedStyle(it), getComputedStyle(it, '::before')];
    return styles.some(({color, fill}) => [color, fill].includes('rgb(26, 127, 55)'));
}).length";

/// A load balancer with 199 web servers, of which one has failed and is drained.
fn farm() -> Value {
    let host = |role: &str| {
        json!({"role": "client", "online": true, "converged": true,
            "roles": ["base", role]})
    };
    let mut names = Vec::from_iter((1..200).map(|number| format!("web{number}")));
    let mut hosts = Value::from_iter(names.iter().map(|name| (name.clone(), host("web"))));
    names.retain(|name| name != "web150");
    hosts["web150"]["failed"] = json!(["probe[<img>]"]);
    hosts["lb"] = host("balancer");
    hosts["lb"]["collects_from"] = json!(names);
    hosts["lb"]["files"] =
        json!([{"id": "file[a]", "path": "/etc/a", "from": ["web1"], "hosts": 198}]);
    let export =
        |from| json!({"from": from, "id": "value[backend]", "value": from, "lifetime": 60});
    let exports = Value::from_iter(names.iter().map(export));
    json!({"name": "shop", "contact": "live", "hosts": hosts, "exports": exports})
}

/// The lines that the server sends for an observation.
fn lines(story: &mut Story, kind: &str, value: Value) -> String {
    story.push(serde_json::from_value(json!({"t": 1, kind: value})).expect("an observation"), 1);
    story.steps(1).iter().map(|step| json!(step).to_string() + "\n").collect()
}

impl Page {
    fn hosts(&mut self) -> Vec<String> {
        self.texts("[...document.querySelectorAll('[data-host]')].map((it) => it.dataset.host)")
    }

    fn filter_hosts(&mut self, text: &str) -> Vec<String> {
        self.value(&format!(
            "Object.assign(document.querySelector('.tools input'), {{value: {text:?}}})\
             .dispatchEvent(new Event('input'))"
        ));
        self.hosts()
    }
}

#[test]
#[ignore = "needs Chromium"]
fn large_cluster_shows_problems_first_and_outages_grey() {
    let Some(mut page) = open() else { return };
    let mut story = Story::default();
    page.0.view(LAPTOP).unwrap();
    page.load(&lines(&mut story, "store", farm()));
    assert_eq!(page.text(".card .runs, .group p b"), "balancer\nweb");
    assert_eq!(page.hosts()[..3], ["lb", "web150", "web1"]);
    assert_eq!(page.text(".file"), "/etc/afrom web1 and 197 more");
    assert_eq!(page.text(".exports li b"), "198 hosts");
    assert_eq!(page.text(".chip .health"), "probe[<img>] failed");
    assert_eq!(page.value(FAULTS), json!([]));
    assert_eq!(page.value("document.documentElement.scrollHeight <= innerHeight"), true);

    assert_eq!(page.filter_hosts("Balancer, web77"), ["lb", "web77"]);
    page.click(".tally [data-health=failed]");
    assert_eq!(page.hosts(), ["web150"]);
    assert_eq!(page.filter_hosts("").len(), 200);

    page.feed(&lines(&mut story, "store", json!({"contact": "no-quorum"})));
    page.shows("#outage", "lost quorum");
    assert_eq!(page.text(".tally"), "200 unknown");
    assert_eq!(page.value(GREEN), 0);
    page.feed(&lines(&mut story, "store", farm()));
    assert_eq!(page.text("#outage"), "");
    assert_ne!(page.value(GREEN), 0);

    page.value("source.close()");
    page.shows("#outage", "This page has lost its connection");
    assert_eq!(page.value(GREEN), 0);
    page.assert_console_is_empty();
}

/// Five test nodes that each gather the greetings of all, and then the `later` observations.
fn five_greetings(later: &[Value]) -> String {
    let hosts = ["h1", "h2", "h3", "h4", "h5"];
    let members = json!({"1": ["h1", "voter"], "2": ["h2", "voter"], "3": ["h3", "voter"]});
    let export = |from| json!({"from": from, "id": "value[a]", "value": "<img>", "lifetime": 10});
    let sealed = json!({"from": "h1", "id": "file[key]"});
    let exports = Value::from_iter(hosts.iter().map(export).chain([sealed]));
    let mut all = vec![json!({"t": 0, "exports": exports})];
    for (at, host) in hosts.into_iter().enumerate() {
        let role = if at < 3 { "voter" } else { "volunteer" };
        let status = json!({"role": role, "leads": at == 0, "members": members});
        let file = json!({"id": "file[a]", "path": "/a", "lines": ["<img src=x>".repeat(30)]});
        all.push(json!({"t": 0, "host": host, "power": "running"}));
        all.push(json!({"t": 0, "host": host, "status": status}));
        all.push(json!({"t": 0, "host": host, "collected": {"files": [file]}}));
    }
    all.extend_from_slice(later);
    let (_, steps) = Story::of_recording(serde_json::from_value(json!(all)).unwrap());
    steps.iter().map(|step| json!(step).to_string() + "\n").collect()
}

#[test]
#[ignore = "needs Chromium"]
fn partition_is_a_wall_with_stale_files_behind_it() {
    let Some(mut page) = open() else { return };
    let cuts = json!([["h1", "h3"], ["h2", "h3"], ["h3", "h4"], ["h3", "h5"]]);
    for view in [LAPTOP, PHONE] {
        page.0.view(view).unwrap();
        page.load(&five_greetings(&[json!({"t": 1_000, "cuts": cuts})]));
        page.click(".story li:last-child button");

        assert_eq!(page.value("document.querySelectorAll('.lines .line').length"), 5);
        assert_eq!(page.text(".card:has(.wall) .name"), "h3");
        assert_eq!(page.text(".card:has(.mark) .name"), "h3");
        assert_eq!(
            page.text(".exports li:has(.running) :is(b, .clock)"),
            "h3\nexpires in 10\u{a0}s"
        );
        assert_eq!(page.text(".exports li:first-child :is(.value, .clock)"), "private\npermanent");
        assert_eq!(page.value("document.images.length"), 0);
        assert_eq!(page.value(FAULTS), json!([]));
    }
}

#[test]
#[ignore = "needs Chromium"]
fn lost_quorum_stops_the_clocks() {
    let Some(mut page) = open() else { return };
    let kill = |host| json!({"t": 1_000, "host": host, "power": "killed"});
    page.load(&five_greetings(&[kill("h2"), kill("h3")]));

    page.shows(".store[data-state=halted]", "No quorum: 1 of 3 voters");
    assert_eq!(page.text(".clock.stopped"), ["clock stopped"; 5].join("\n"));
    assert_eq!(page.text(".file .mark"), ["stale"; 5].join("\n"));
    assert!(page.value("document.title").to_string().contains("no quorum"));
}

// tier: long
#[test]
#[ignore = "needs Chromium"]
fn real_host_is_asked_only_on_a_click() {
    let Some(mut page) = open() else { return };
    let mut story = Story::default();
    page.load(&lines(&mut story, "store", farm()));
    page.value(
        "window.asked = [];
        window.fetch = async (path) => {
            asked.push(path);
            const list = {entries: [], note: `answer ${asked.length}`};
            const errors = path.endsWith('?click') ? {'probe[<img>]': 'refused'} : {};
            return Response.json({log: [], exports: list, collects: list, errors, note: ''});
        }",
    );
    page.shows("#resources", "Click the host to load its errors.");
    page.click("[data-host=web150]");
    page.shows("#resources", "failed: refused");

    let mut changed = farm();
    changed["hosts"]["web150"]["paused"] = json!(true);
    page.feed(&lines(&mut story, "store", changed));
    page.shows("#exports", "answer 2");
    assert_eq!(page.texts("asked"), ["host/web150?click", "host/web150"]);
    assert!(page.text("#resources").contains("failed: refused"));
}
