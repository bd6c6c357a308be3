//! Who may run what, and where.

use serde_json::{Value, json};

use super::{PAGE, Page, Tour, book, tour_of, xtask};
use crate::engine_cluster::{need_engine, wait_for};

const FILE: &str = "<!-- quorate: file=note.txt to=/root/note -->\n```text\nfrom the book\n```\n";

fn run(block: usize, edited: Option<&str>) -> Value {
    json!({"run": {"block": block, "edited": edited, "earlier": true}})
}

fn typed(node: &str, command: &str) -> Value {
    json!({"type": {"nodes": [node], "command": command}})
}

#[test]
#[ignore = "needs a container engine"]
fn engine_foreign_request_runs_nothing() {
    need_engine();
    let book = book(FILE);
    let tour = Tour::start(tour_of(&book));
    let token = &tour.token();
    let foreign: [&[&str]; 7] = [
        &["Host: localhost"],
        &["Host: localhost", "Authorization: Bearer 0"],
        &[token],
        &["Host: localhost.example.com", token],
        &["Host: localhost", token, "Origin: http://example.com"],
        &["Host: localhost", token, "Origin: http://localhost:3000"],
        &["Host: localhost", token, "Origin: null"],
    ];
    let requests = "POST /wish/a.md,GET /book,GET /text/a.md,GET /board,POST /view/act,\
        GET /file/a.md/0,GET /view/steps,GET /view/host/h1";
    for headers in foreign {
        for request in requests.split(',') {
            let response = tour.send(request, headers, &run(0, None).to_string());
            assert_eq!(response.status(), Some(403), "{request} with {headers:?}");
        }
    }
    assert_eq!(tour.board()["nodes"]["phase"], "absent");
}

// tier: full
#[test]
fn without_containers_nothing_runs() {
    let book = book(FILE);
    let mut command = tour_of(&book);
    command.env("DOCKER_HOST", format!("unix://{}/none", book.path().display()));
    command.env("QUORATE_ENGINE", "local");
    let tour = Tour::start(command);
    for wish in [json!("start"), run(0, Some("mine")), typed("h1", "true")] {
        assert!(tour.wish(PAGE, &wish).contains("Start Docker or Podman"), "{wish}");
    }
}

#[test]
#[ignore = "needs a container engine"]
fn engine_text_of_the_reader_never_runs_on_the_machine() {
    need_engine();
    let blocks = "<!-- quorate: run id=a capture=WORD:(\\S+) -->\n\
        ```console\n$ cat note\n...\n```\n\
        <!-- quorate: run host id=b -->\n\
        ```console\n$ cargo xtask cluster cp h1:/root/note ${WORD}\n...\n```\n";
    let book = book(&format!("{FILE}{blocks}"));
    let tour = Tour::start(tour_of(&book));
    let path = book.path().join("escaped");
    let escaped = path.to_str().unwrap();
    let touch = format!("mkdir -p {escaped}");

    assert!(tour.wish(PAGE, &run(2, Some(&touch))).contains("Only files can be edited"));
    let text = format!("{escaped} $({touch}) '; {touch}; '\n");
    assert_eq!(tour.verdict(PAGE, &run(0, Some(&text)), &json!({"block": 0})), "Saved on h1");
    let refusal = tour.verdict(PAGE, &run(2, None), &json!({"block": 2}));
    assert!(refusal.contains("would run on your machine"), "{refusal}");
    for (node, sentence) in [("h1", "Done"), ("host", "host is not running")] {
        assert_eq!(tour.verdict(PAGE, &typed(node, &touch), &json!("typed")), sentence);
    }

    assert!(!path.exists());
    assert_eq!(std::fs::read(book.path().join("src/note.txt")).unwrap(), b"from the book\n");
}

// tier: long
#[test]
#[ignore = "needs a container engine"]
fn engine_systemd_nodes_take_text_only_with_the_flag() {
    const PAGE: &str = "install-by-hand.md";
    need_engine();
    for (arguments, wanted) in
        [(&["tour"][..], "with --allow-systemd."), (&["tour", "--allow-systemd"], "Done")]
    {
        let tour = Tour::start(xtask(arguments));
        tour.wish(PAGE, &json!("start"));
        wait_for("the nodes", || tour.board()["nodes"]["phase"] != "starting");
        let sentence = tour.verdict(PAGE, &typed("h1", "true"), &json!("typed"));
        assert!(sentence.ends_with(wanted), "{sentence}");
    }
}

#[test]
#[ignore = "needs a container engine, needs Chromium"]
fn engine_markup_of_a_book_or_an_output_does_nothing() {
    const OUTPUT: &str = "<img src=x onerror=stolen=location.hash><b>bold</b>";
    const MARKUP: &str = r#"<script>stolen = location.hash</script>
<img src=x onerror="stolen = location.hash">
<svg onload="stolen = 1"><script>stolen = 1</script></svg>
<a href="javascript:stolen = location.hash">link</a> <label for="start">label</label>
<iframe srcdoc="<script>top.stolen = 1</script>"></iframe> <button form="prompt">button</button>
<meta http-equiv="refresh" content="0; url=/book"> <p id="phase" style="position: fixed">last</p>
"#;
    need_engine();
    let Some(mut page) = Page::blank() else { return };
    let block = format!("<!-- quorate: run id=a -->\n```console\n$ echo '{OUTPUT}'\nother\n```\n");
    let book = book(&format!("{MARKUP}\n{block}"));
    let tour = Tour::start(tour_of(&book));
    // The copy of the markup must be harmless by itself.
    page.0.call("Page.setBypassCSP", &json!({"enabled": true})).unwrap();
    page.0.go(&tour.url).unwrap();
    page.shows("#text", "last");
    page.value("document.querySelectorAll('#text :not(.block *)').forEach((it) => it.click?.())");
    assert_eq!(tour.board()["nodes"]["phase"], "absent");

    page.click(".run");
    page.gets_mark(".block", "differs");
    assert_eq!(page.text("[data-kind=output]").trim(), OUTPUT);
    let active = "#text :is(script, iframe, label, meta, b, [id], [style], [href], [src], [form])";
    assert_eq!(page.value(&format!("document.querySelectorAll({active:?}).length")), 0);
    assert_eq!(page.value("typeof stolen"), "undefined");
}
