//! A reader clicks through pages.

use nix::sys::signal::Signal;
use serde_json::{Value, json};

use super::{PAGE, Page, Tour, block, book, tour_of, xtask};
use crate::engine_cluster::view::saved::LAPTOP;
use crate::engine_cluster::{need_engine, wait_for};

#[test]
#[ignore = "needs a container engine, needs Chromium"]
fn engine_first_screen_has_the_name_and_a_button_to_run() {
    need_engine();
    let Some(mut page) = Page::blank() else { return };
    let tour = Tour::start(xtask(&["tour"]));
    page.0.view(LAPTOP).unwrap();
    page.0.go(&tour.url).unwrap();

    page.shows(".block", "deploy examples/hello/site");
    assert_eq!(page.text("#product"), "quorate");
    let is_seen = "document.querySelector('.run').getBoundingClientRect().bottom < innerHeight";
    assert_eq!(page.value(is_seen), true);
}

// tier: long
#[test]
#[ignore = "needs a container engine, needs Chromium"]
fn engine_edited_export_reaches_other_hosts() {
    need_engine();
    let Some(mut page) = Page::blank() else { return };
    let mut tour = Tour::start(xtask(&["tour", "etcd1"]));
    page.0.go(&tour.url).unwrap();

    // Only the keyboard is needed to get to a later block.
    let files = block("etcd1-files");
    page.shows(&files, "Run");
    page.reach(&format!("{files} .run"));
    page.shows(".question", "3 earlier blocks have not run yet");
    assert_eq!(tour.objects(), Vec::<Value>::new());
    page.press("Enter");
    page.gets_mark(&files, "passed");
    page.shows(&format!("{files} .output"), "/tmp/mgmtE/fA:i am fA, exported from host A");
    page.click_through();

    let file = block("examples/etcd1/etcd1b.yaml");
    let field = format!("{file} textarea");
    page.click(&format!("{file} .edit"));
    page.type_over(&field, "content:", "contnt:");
    page.click(&format!("{file} .run"));
    page.shows(".editor li.error", "contnt: |  \u{2190} ");
    page.gets_mark(&file, "failed");

    page.type_over(&field, "contnt:", "content:");
    page.type_over(&field, "exported from host B", "edited by the reader");
    page.click(&format!("{file} .run"));
    page.type_command("h4", "until grep reader /tmp/mgmtD/fB; do sleep 0.2; done");
    page.shows("#prompt .output", "i am fB, edited by the reader");
    page.picture_shows("h2", "i am fB, edited by the reader");

    page.click(&format!("{files} .run"));
    page.shows(&files, "Your edit has arrived");
    page.gets_mark(&files, "differs");
    page.assert_console_is_empty();
    assert_eq!(tour.end(Signal::SIGINT), Some(0));
    assert_eq!(tour.objects(), Vec::<Value>::new());
}

#[test]
#[ignore = "needs a container engine, needs Chromium"]
fn engine_tabs_reloads_and_kills_leave_no_stray_nodes() {
    need_engine();
    let Some(mut page) = Page::blank() else { return };
    let book = book(
        "<!-- quorate: run id=slow timeout=5m -->\n```console\n\
         $ echo $((6 * 7)); until [ -e /go ]; do sleep 0.1; done; rm /go\n42\n```\n",
    );
    let mut tour = Tour::start(tour_of(&book));
    page.0.go(&tour.url).unwrap();
    page.click(".run");
    page.shows(".output", "42");
    let first = tour.objects();

    // A second tab wishes the same, and the first one is reloaded.
    assert_eq!(tour.wish(PAGE, &json!("start")), "{}");
    assert!(tour.wish(PAGE, &json!({"run": {"block": 0}})).contains("still running"));
    page.0.go("about:blank").unwrap();
    page.0.go(&tour.url).unwrap();
    page.shows("[data-state=running] .output", "42");
    page.type_command("h1", "touch /go; sleep 1000");
    page.gets_mark(&block("slow"), "passed");
    page.click("#prompt .stop");
    page.shows("#prompt", "Stopped");
    assert_eq!(tour.objects(), first);

    page.click(".run");
    page.shows("[data-state=running] .output", "42");
    page.click("#reset");
    page.click("#consent .discard");
    page.shows("[data-state=idle] .run", "Run");
    page.shows("#phase", "Ready");
    let second = tour.objects();
    assert!(second.len() == first.len() && second.iter().all(|id| !first.contains(id)));

    page.click(".run");
    page.shows(".output", "42");
    tour.end(Signal::SIGKILL);
    wait_for("the removal of the nodes", || tour.objects().is_empty());
    page.shows("#alert", "The tour has stopped");
}

#[test]
#[ignore = "needs a container engine, needs Chromium"]
fn engine_page_goes_on_after_the_reader_has_killed_its_node() {
    need_engine();
    let Some(mut page) = Page::blank() else { return };
    let book = book(
        "```console\n$ echo a\na\n```\n\n\
         <!-- quorate: run eventually=1h -->\n```console\n$ echo b\nnever\n```\n",
    );
    let file = book.path().join("src/a.md");
    let tour = Tour::start(xtask(&["book", "tour", file.to_str().unwrap()]));
    page.0.go(&tour.url).unwrap();
    let first = "section.block:first-of-type";
    page.click(&format!("{first} .run"));
    page.gets_mark(first, "passed");

    for word in ["kill", "start"] {
        let body = json!({"word": word, "node": "h1"}).to_string();
        let headers = ["Host: localhost", &tour.token()];
        wait_for(word, || tour.send("POST /view/act", &headers, &body).status() == Some(200));
    }
    let second = "section.block:last-of-type";
    page.click(&format!("{second} .run"));
    page.click(&format!("{second} .stop:not([hidden])"));
    page.gets_mark(second, "differs");
}

// tier: long
#[test]
#[ignore = "needs a container engine, needs Chromium"]
fn engine_all_pages_of_the_first_three_parts_pass() {
    need_engine();
    let Some(mut page) = Page::blank() else { return };
    let summary = include_str!("../../../../../book/src/SUMMARY.md");
    let parts = summary.split("\n# ").take(4);
    let titles = parts.flat_map(str::lines).filter_map(|line| line.split(['[', ']']).nth(1));
    let mut tour = Tour::start(xtask(&["tour"]));
    page.0.go(&tour.url).unwrap();
    page.click_through();
    for title in titles.skip(1) {
        eprintln!("{title}");
        page.shows("[rel=next]", title);
        let next = page.value("document.querySelector('[rel=next]').href");
        page.0.go(next.as_str().unwrap()).unwrap();
        page.click_through();
        page.assert_console_is_empty();
    }
    assert_eq!(tour.end(Signal::SIGINT), Some(0));
    assert_eq!(tour.objects(), Vec::<Value>::new());
}

mod timing {
    use std::time::Duration;

    use super::*;
    use crate::engine_cluster::assert_within;

    /// Clicks the first block that has not run, and yields the milliseconds until it shows output.
    const MEASURE: &str = "new Promise((done) => {
        const block = document.querySelector('.block[data-state=idle]'), start = performance.now();
        const look = () => block.querySelector('[data-kind=output]')
            && done(performance.now() - start);
        new MutationObserver(look).observe(block, {childList: true, subtree: true});
        block.querySelector('.run').click();
    })";

    // tier: long
    #[test]
    #[ignore = "needs a container engine, needs Chromium"]
    fn engine_output_appears_within_300_ms() {
        const ROUNDS: usize = 9;
        need_engine();
        let Some(mut page) = Page::blank() else { return };
        let echo = |at| format!("<!-- quorate: run id=b{at} -->\n```console\n$ echo a\na\n```\n");
        let book = book(&String::from_iter((0..ROUNDS).map(echo)));
        let tour = Tour::start(tour_of(&book));
        page.0.go(&tour.url).unwrap();
        page.click("#start:not([hidden])");
        page.shows("#phase", "Ready");

        let mut times = Vec::new();
        for at in 0..ROUNDS {
            times.push(Duration::from_secs_f64(page.value(MEASURE).as_f64().unwrap() / 1e3));
            page.gets_mark(&block(&format!("b{at}")), "passed");
        }
        times.sort();
        assert_within(&format!("the median of {times:.0?}"), 0.3, times[ROUNDS / 2]);
    }
}
