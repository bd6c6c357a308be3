//! Tests the search of a built book, in Chromium.

use chapters::commands::build::devtools::{self, Tab};

use crate::books::support::{Book, wait_for};

const PAGE: &str = "# Prose

Come back after lunch, when the kettle boils.

```text
where it was after all
```

## Mention

Use `after: a`, or `export.while`.

## Table

| Key | Meaning |
|---|---|
| `after`, `for_each` | unlike `where` |

#### A minor heading

Write `if` or `FROM`.

## About `where`

It selects.
";

#[test]
#[ignore = "needs a container engine, needs Chromium"]
fn engine_search_finds_keys_that_are_common_words() {
    let Ok(program) = devtools::program() else {
        lab::skip::unless_ci("this test needs Chromium; on Debian, run: apt install chromium");
        return;
    };
    let book = Book::new("search", "", "");
    book.write(&book.file(), PAGE);
    book.run("build --out site", 0);
    let mut tab = Tab::open(&program).unwrap();

    for (query, sections) in [
        ("after", "#table #mention"),
        ("where", "#about-where #table"),
        ("While", "#mention"),
        ("for", "#table"),
        ("if+from", "#table"),
        ("when", ""),
        ("after+kettle", "#prose"),
    ] {
        let page = book.path("site/search.html");
        tab.go(&format!("file://{}?search={query}", page.display())).unwrap();
        let header = "document.querySelector('#mdbook-searchresults-header').textContent";
        wait_for("the results", || tab.value(header).unwrap() != "");

        let links = "[...document.querySelectorAll('#mdbook-searchresults a')]";
        let found = tab.value(&format!("{links}.map((link) => link.hash).join(' ')")).unwrap();
        assert_eq!(found, sections, "{query}");
    }
}
