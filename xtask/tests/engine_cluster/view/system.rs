//! Tests the picture of a user's system, with made-up snapshots of a large cluster.

use lab::view::Story;
use serde_json::{Value, json};

use super::Page;
use super::saved::{FAULTS, LAPTOP, open};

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
    json!({"name": "shop", "contact": "live", "hosts": hosts})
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
    assert_eq!(page.text(".lane b"), "balancer\nweb");
    assert_eq!(page.hosts()[..3], ["lb", "web150", "web1"]);
    assert_eq!(page.text(".flow text"), "collects from 198 of 199 hosts");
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
