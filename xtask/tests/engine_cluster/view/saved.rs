//! Tests the page with saved streams. They are the answers to `GET /steps` of real clusters.

use chapters::commands::build::devtools::View;
use serde_json::json;

use super::{DESK, Page};
use crate::engine_cluster::wait_for;

/// What a browser leaves of a screen of 1366 by 768.
pub(super) const LAPTOP: View = View { size: (1366, 650), ..DESK };
pub(super) const PHONE: View = View { size: (390, 844), phone: true, ..DESK };
const THREE: &str = include_str!("streams/3.jsonl");
const STREAMS: [(usize, &str); 3] =
    [(3, THREE), (10, include_str!("streams/10.jsonl")), (30, include_str!("streams/30.jsonl"))];

/// Replaces the server with `feed(lines)`, and the clock with `tick()`, which ends the time of a
/// step.
const HARNESS: &str = "
    const stream = new ReadableStream({start(it) { window.source = it; }});
    window.fetch = async () => new Response(stream);
    window.feed = (lines) => source.enqueue(new TextEncoder().encode(lines));
    let timer;
    window.setTimeout = (then, ms) => ms > 2500 ? 2 : (timer = then, 1);
    window.clearTimeout = (id) => { if (id === 1) timer = undefined; };
    window.tick = () => { const then = timer; timer = undefined; then?.(); };
    const parts = ['header', '.store', '.hosts', '.lines', '.caption', '.selected', '.here'];
    window.look = () => parts.map((it) => document.querySelector(it).innerHTML).join();";

/// Lists the elements that are wider than the screen or have a scroll bar, and the names that
/// overlap or are cut off.
pub(super) const FAULTS: &str = "(() => {
    const box = (it) => it.getBoundingClientRect();
    const all = (query) => [...document.querySelectorAll(query)].filter((it) => box(it).width);
    const width = document.documentElement.clientWidth;
    const isOutside = (it) => box(it).left < 0 || box(it).right > width;
    const texts = all('.lines text, .hosts .name, .hosts .runs, .voters li');
    const overlap = (a, b) => Math.min(a.right, b.right) - Math.max(a.left, b.left) > 1
        && Math.min(a.bottom, b.bottom) - Math.max(a.top, b.top) > 3;
    const overlaps = (it) => texts.some((other) => other !== it && overlap(box(it), box(other)));
    const isCut = (it) => it.scrollWidth > it.clientWidth;
    const scrolls = (it) => /auto|scroll/.test(getComputedStyle(it).overflow);
    return [...all('body :not(.parcel, .parcel *)').filter(isOutside), ...texts.filter(overlaps),
        ...all('.hosts .name').filter(isCut), ...all('body *').filter(scrolls)]
        .map((it) => it.outerHTML.slice(0, 200));
})()";

pub(super) fn open() -> Option<Page> {
    let mut page = Page::blank()?;
    page.0.call("Page.addScriptToEvaluateOnNewDocument", &json!({"source": HARNESS})).unwrap();
    Some(page)
}

impl Page {
    pub(super) fn load(&mut self, lines: &str) {
        self.load_with("", lines);
    }

    fn load_with(&mut self, query: &str, lines: &str) {
        let file = lab::paths::root().join("xtask/lab/src/view/page/index.html");
        self.0.go(&format!("file://{}{query}", file.display())).unwrap();
        self.feed(lines);
    }

    /// Sends steps, and waits until the page lists them.
    pub(super) fn feed(&mut self, lines: &str) {
        let told = lines.lines().filter(|line| !line.contains(r#""say":"""#)).count();
        let count = self.sentences().len() + told;
        self.value(&format!("feed({})", json!(lines)));
        wait_for("the steps", || self.sentences().len() == count);
    }

    /// Evaluates an expression at each step, after a jump there.
    fn at_each_step(&mut self, expression: &str) -> Vec<String> {
        let steps = "[...document.querySelectorAll('.story button')]";
        self.texts(&format!("{steps}.flatMap((step) => (step.click(), {expression}))"))
    }
}

#[test]
#[ignore = "needs Chromium"]
fn a_step_looks_the_same_however_it_is_reached() {
    let Some(mut page) = open() else { return };
    let middle = THREE.match_indices('\n').nth(THREE.lines().count() / 2).unwrap().0 + 1;
    page.load(&THREE[..middle]);
    page.click(".story li:nth-child(4) button");
    let old = page.value("look()");
    page.feed(&THREE[middle..]);
    assert_eq!(page.value("tick(), look()"), old);

    let jumped = page.at_each_step("look()");
    let count = jumped.len();
    assert!(count > 20 && jumped.windows(2).all(|pair| pair[0] != pair[1]));
    let back = "const seen = look(); document.querySelector('.back').click(); return seen;";
    let mut returned = page.texts(&format!("Array.from(Array({count}), () => {{ {back} }})"));
    returned.reverse();
    assert_eq!(returned, jumped);
    page.click(".play");
    let play = "const seen = look(); tick(); return seen;";
    let played = page.texts(&format!("Array.from(Array({count} - 1), () => {{ {play} }})"));
    assert_eq!(played, jumped[1..]);
    page.assert_console_is_empty();
}

#[test]
#[ignore = "needs Chromium"]
fn many_hosts_fit_each_screen() {
    let Some(mut page) = open() else { return };
    for (hosts, stream) in STREAMS {
        for view in [PHONE, View { dark: true, ..PHONE }, DESK, View { dark: true, ..DESK }] {
            page.0.view(view).unwrap();
            page.load(stream);
            assert_eq!(page.at_each_step(FAULTS), Vec::<String>::new(), "{hosts} hosts, {view:?}");
            assert_eq!(page.value("document.querySelectorAll('[data-host]').length"), hosts);
            page.assert_console_is_empty();
        }
    }
}

#[test]
#[ignore = "needs Chromium"]
fn page_fits_beside_a_book_and_takes_its_theme() {
    let Some(mut page) = open() else { return };
    page.0.view(View { size: (480, 600), ..DESK }).unwrap();
    page.load_with("?beside&theme=dark", THREE);

    assert_eq!(page.value(FAULTS), json!([]));
    assert_eq!(page.value("getComputedStyle(document.body).backgroundColor"), "rgb(22, 25, 35)");
    assert_eq!(page.value("document.querySelector('header').offsetHeight"), 0);
    assert_eq!(page.value("tabs.getBoundingClientRect().bottom <= innerHeight"), true);
}

#[test]
#[ignore = "needs Chromium"]
fn nothing_moves_without_a_reason() {
    let Some(mut page) = open() else { return };
    page.load(THREE);
    let parcels = "[...document.querySelectorAll('.parcel')].map((it) => it.textContent)";
    let labels = page.at_each_step(parcels);
    assert!(labels.contains(&"deploy 2".into()), "{labels:?}");
    page.click(".now");
    wait_for("the arrival", || page.value("document.getAnimations().length") == 0);

    page.0.call("Performance.enable", &json!({})).unwrap();
    let work = |page: &mut Page| {
        let metrics = page.0.call("Performance.getMetrics", &json!({})).unwrap()["metrics"].take();
        let is_drawing = |it: &&serde_json::Value| {
            ["LayoutCount", "RecalcStyleCount"].iter().any(|name| it["name"] == *name)
        };
        Vec::from_iter(metrics.as_array().unwrap().iter().filter(is_drawing).cloned())
    };
    page.value("new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(done)))");
    page.value("window.frames = 0; window.requestAnimationFrame = () => { window.frames += 1; }");
    let before = work(&mut page);
    // This time is what the test is about. The line is the server's keep-alive.
    page.value("feed('\\n'), tick()");
    std::thread::sleep(std::time::Duration::from_secs(10));
    assert_eq!((before.len(), work(&mut page)), (2, before));
    assert_eq!(page.value("window.frames + document.getAnimations().length"), 0);

    let calm = json!({"features": [{"name": "prefers-reduced-motion", "value": "reduce"}]});
    page.0.call("Emulation.setEmulatedMedia", &calm).unwrap();
    assert_eq!(page.at_each_step(parcels), Vec::<String>::new());
}

#[test]
#[ignore = "needs Chromium"]
fn failure_selects_its_host_and_shows_the_error() {
    let Some(mut page) = open() else { return };
    page.load(include_str!("streams/web-farm.jsonl"));
    page.click(".now");
    assert_eq!(page.text(".card .name"), "lb1\nweb1\nweb2\nweb3");
    assert_eq!(page.value("document.querySelectorAll('.card a[href^=http]').length"), 4);
    assert!(page.text("#banner.mistake pre").starts_with("web2: probe[health] failed"));
    assert!(page.text("#who").starts_with("web2 "));
    assert!(page.text("#resources li:first-child").starts_with("probe[health]failed: "));
    assert_eq!(page.value(FAULTS), json!([]));
    assert_eq!(page.text(".deploys li:first-child .step.failed"), "4 hosts: 1 failed");
    let columns = "[...resources.querySelectorAll('span')].map((it) => it.offsetLeft)";
    assert_eq!(page.value(&format!("new Set({columns}).size")), 1);
}

#[test]
#[ignore = "needs Chromium"]
fn repeated_sentences_are_folded() {
    let Some(mut page) = open() else { return };
    page.load(THREE);
    let step = |say| format!("{}\n", json!({"n": 999, "t": 0, "say": say, "set": {}, "go": []}));
    page.feed(&["tick", "tock"].repeat(20).into_iter().map(step).collect::<String>());

    let lines = page.text(".story li:not([data-folded])");
    assert_eq!(lines.matches("tick").count(), 1, "{lines}");
    assert!(lines.ends_with("tock20 times"), "{lines}");
}

#[test]
#[ignore = "needs Chromium"]
fn events_fill_the_height_of_the_window() {
    let Some(mut page) = open() else { return };
    let mut list_height = |window| {
        page.0.view(View { size: (1366, window), ..DESK }).unwrap();
        page.load(THREE);
        page.value("document.querySelector('.story ol').clientHeight").as_u64().unwrap()
    };
    let (low, high) = (list_height(800), list_height(1100));
    assert!(low > 300 && high >= low + 290, "{low}, {high}");
}

#[test]
#[ignore = "needs Chromium"]
fn page_keeps_2000_steps_and_the_sum_of_older_ones() {
    let Some(mut page) = open() else { return };
    page.load(THREE);
    page.click(".now");
    let hosts = page.text(".hosts");
    let step = |n| json!({"n": n, "t": 0, "say": format!("step {n}"), "set": {}, "go": []});
    page.value(&format!(
        "feed({})",
        json!(String::from_iter((0..2_010).map(|n| format!("{}\n", step(n)))))
    ));
    page.shows(".story li:last-child", "step 2009");
    page.click(".story button");
    assert_eq!((page.sentences().len(), page.text(".caption")), (2_000, "step 10".into()));
    assert_eq!(page.text(".hosts"), hosts);
}
