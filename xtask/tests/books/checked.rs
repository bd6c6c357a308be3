//! Tests that a check, and the pages that are built after it, say exactly what was checked.

use serde_json::{Value, json};

use crate::books::support::{Book, assert_has, run};

const COMMIT: &str =
    "git init -q; git add -A; git -c user.name=a -c user.email=a@b.test commit -qm a";

const PAGE: &str = "\
# Shop
<!-- quorate: nodes = ['web', 'db'] -->

<!-- quorate: run node=db -->
```console
$ printf 'tea\\t4\\n'
tea     4
```

<!-- quorate: skip 'needs a <key>' -->
```console
$ shop upgrade
upgraded
```

```bash
busybox httpd
```
";

/// The report of `check --json`, which leaves it in `checked.json`.
fn report(book: &Book, arguments: &str, code: i32) -> Value {
    run(
        &mut book.shell(&format!("unset CI; quorate-book check --json {arguments} >checked.json")),
        code,
    );
    serde_json::from_str(&book.read("checked.json")).unwrap()
}

fn results(report: &Value) -> Value {
    let blocks = report["pages"][0]["blocks"].as_array().unwrap();
    blocks.iter().map(|block| json!([block["line"], block["result"], block["nodes"]])).collect()
}

#[test]
#[ignore = "needs a container engine"]
fn engine_report_and_built_page_have_the_same_facts() {
    let book = Book::new("facts", "nodes = 1", "");
    book.write("src/facts.md", PAGE);
    run(&mut book.shell(COMMIT), 0);

    let first = report(&book, "", 0);
    let expected = json!([[5, "compared", ["db"]], [11, "not_run", []], [16, "ran", ["web"]]]);
    assert_eq!(results(&first), expected);
    let page = &first["pages"][0];
    assert_eq!(page["commit"], run(&mut book.shell("git rev-parse HEAD"), 0).trim());
    assert_eq!(page["local_changes"], false);
    assert_eq!(first["notes"][0]["line"], 17, "nothing uses the server");

    let cached = report(&book, "", 0);
    assert_eq!(cached["ran"], 0);
    assert_eq!((&cached["pages"], &cached["notes"]), (&first["pages"], &first["notes"]));

    let summary = page["summary"].as_str().unwrap();
    assert_has(
        summary,
        &["Of 3 blocks, 1 ran with the expected output, 1 only ran, 1 did not run."],
    );
    let labels = ["db · output compared", "not run: needs a &lt;key&gt;", "web · only ran"];
    assert_has(&book.page(), &[&labels[..], &[summary]].concat());

    book.write("src/facts.md", PAGE.replace("tea     4", "tea     5"));
    let failed = report(&book, "", 1);
    assert_eq!(
        results(&failed),
        json!([[5, "failed", ["db"]], [11, "not_run", []], [16, "not_run", []]])
    );
    assert_eq!(failed["pages"][0]["local_changes"], true);
    assert!(!book.page().contains("class=\"checked\""));
}

#[test]
#[ignore = "needs a container engine"]
fn engine_terminal_shares_the_state_of_its_page() {
    let project = Book::empty("p");
    project.write("p.md", include_str!("pages/terminal.md"));
    project.run("check p.md", 0);
}

#[test]
#[ignore = "needs a container engine"]
fn engine_reset_starts_the_page_again_on_new_nodes() {
    let project = Book::empty("p");
    project.write("p.md", include_str!("pages/reset.md"));
    project.write("tool", "#!/bin/sh\necho tool 1.2.3\n");
    project.write(".quorate-book.toml", "setup = 'shared=yes'\n");

    let report = report(&project, "p.md", 0);
    assert_eq!(report["pages"][0]["versions"]["tool"], "1.2.3");
    let notes = report["notes"].as_array().unwrap();
    assert_eq!(Vec::from_iter(notes.iter().map(|note| &note["line"])), [5]);
}

#[test]
#[ignore = "needs a container engine"]
fn engine_page_has_files_pictures_and_provenance() {
    let book = Book::new("figures", "nodes = 1", "");
    book.write("src/figures.md", include_str!("pages/figures.md"));
    book.write("src/shop.conf", "name = shop\nport = 80\n");
    let first = "<!-- quorate: nodes = ['web', 'db'] -->\n\
                 <!-- quorate: file=first.conf to=/etc/first.conf node=db hide -->\n";
    book.write("src/parts/first.md", first);
    book.write("src/parts/first.conf", "first\n");
    book.write("src/SUMMARY.md", "- [A](figures.md)\n- [B](parts/first.md)\n");
    run(&mut book.shell(COMMIT), 0);

    let fresh = report(&book, "", 0);
    let pictures = &fresh["pages"][0]["pictures"];
    let drawn = ["class=\"node off\" data-node=\"web\"", ">name = shop</text>", "class=\"cut\""];
    assert_has(pictures[0]["svg"].as_str().unwrap(), &drawn);
    assert_eq!(&report(&book, "", 0)["pages"][0]["pictures"], pictures, "from the cache");
    let page = book.page();
    assert_has(&page, &drawn);
    assert_has(&page, &["<table class=\"provenance\">", "db · saved"]);

    book.write("src/shop.conf", "name = shop\nport = 81\n");
    assert_has(&book.page(), &["not drawn yet", "They were not checked"]);
    assert_has(&book.run("check", 1), &["figures.md:5", "differs from line 2 of src/shop.conf"]);
}

// tier: long
#[test]
#[ignore = "needs a container engine"]
fn engine_hidden_output_notices_a_silent_server() {
    let project = Book::empty("p");
    let page = "<!-- quorate: nodes = 2 -->\n<!-- quorate: run bg=shop node=all -->\n\
                ```sh\nsh -c 'echo starting; echo ready; sleep 600'\n```\n\
                <!-- quorate: stop shop -->\n";
    project.write("p.md", page);
    project.run("accept --hidden --yes p.md", 0);
    assert_has(&project.read("p.md"), &["```\n<!-- quorate: expect\nready\n-->"]);

    project.write("p.md", project.read("p.md").replace("echo ready; ", ""));
    assert_has(&project.run("check p.md", 1), &["missing: ready"]);
}

// tier: long
#[test]
#[ignore = "needs a container engine"]
fn engine_manual_shows_the_check_in_mkdocs_and_hugo() {
    let manual = include_str!("../../../book/authors/src/generators.md");
    let example = |language: &str| {
        let (_, rest) = manual.split_once(&format!("```{language}\n")).unwrap();
        rest.split_once("```").unwrap().0
    };
    let project = Book::empty("p");
    let picture = "<!-- quorate: picture 'Nodes' -->";
    let page = format!("---\ntitle: Shop\n---\n\n{PAGE}\n{picture}\n\n");
    project.write("docs/shop.md", &page);
    report(&project, "docs", 0);
    project.write("docs/edited.md", page + "More words.\n");

    project.write("checked.py", example("python"));
    project.write("mkdocs.yml", format!("site_name: Shop\n{}", example("yaml")));
    project.write("hugo.toml", "title = 'Shop'\n");
    project.write("layouts/_default/single.html", example("html"));
    project.write("test.md", include_str!("pages/generators.md"));
    project.run("check test.md", 0);
}
