//! Tests the recordings of books.

use std::fs;
use std::path::Path;
use std::process::Command;

use chapters::commands::build::devtools::View;
use serde_json::json;

use super::{DESK, Page};
use crate::engine_cluster::{eventually, need_engine};

/// The pages of quorate's book that have a recording, each with some of its sentences in order.
const CLIPS: [(&str, &[&str]); 6] = [
    (
        "index",
        &[
            "Deploy 1 is in the store, so",
            "h4 exports value[greeting] to the store",
            "h4's export has expired, so h1, h2 and h3 rewrite index.html",
            "h3 is cut off",
            "h3's export has expired",
            "h3 can reach",
            "no export expires",
        ],
    ),
    ("how-it-works", &["exec[health] fails on h2", "h3 never ran deploy 3"]),
    ("three-nodes", &["h4 is killed", "h3 is cut off"]),
    ("etcd1", &["h1 is killed", "h2 exports file[fileb]", "h1 collects fB"]),
    ("deploy", &["Step 1 of 3: h1", "Step 2 of 3: h2", "Deploy 3 is rolled back"]),
    (
        "failures",
        &[
            " is killed",
            "asks for votes",
            "votes for",
            "without one",
            "h1 is cut off",
            "file[page] has drifted, so h1 restores it",
            "h1 can reach h2 and h3",
        ],
    ),
];

/// Runs `cargo xtask book`, and returns whether it has succeeded, and its output.
fn book(words: &[&str], last: &Path) -> (bool, String) {
    let output =
        Command::new(env!("CARGO_BIN_EXE_xtask")).arg("book").args(words).arg(last).output();
    let output = output.unwrap();
    (output.status.success(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

impl Page {
    /// The fonts and the main colours of a page.
    fn look_of(&mut self, address: &str, dark: bool) -> Vec<String> {
        self.0.view(View { dark, ..DESK }).unwrap();
        self.0.go(address).unwrap();
        self.texts(
            "(() => {
                const probe = document.body.appendChild(document.createElement('div'));
                const read = (key, value) => {
                    probe.style[key] = value;
                    return getComputedStyle(probe)[key];
                };
                const colours = ['bg', 'fg', 'quote-bg', 'sidebar-active'];
                return [read('fontFamily', ''), read('fontFamily', 'var(--mono-font)'),
                    ...colours.map((name) => read('color', `var(--${name})`))];
            })()",
        )
    }
}

/// The name says `engine_`, so that `quorate-book` is built before the test begins.
#[test]
#[ignore = "needs a container engine, needs Chromium"]
fn engine_clips_play_from_files_and_without_scripts() {
    let Some(mut page) = Page::blank() else { return };
    let out = tempfile::tempdir().unwrap();
    let (is_built, said) = book(&["build", "--out"], out.path());
    assert!(is_built, "{said}");
    let address = |name: &str| format!("file://{}/{name}.html", out.path().display());
    for (name, parts) in CLIPS {
        page.0.call("Emulation.setScriptExecutionDisabled", &json!({"value": true})).unwrap();
        page.0.go(&address(name)).unwrap();
        let list = "[...document.querySelectorAll('figure.view > ol > li')]";
        let sentences = page.texts(&format!("{list}.map((it) => it.lastChild.textContent)"));
        let text = sentences.join("\n");
        let rest =
            parts.iter().try_fold(text.as_str(), |rest, part| Some(rest.split_once(part)?.1));
        assert!(rest.is_some(), "{name}: {text}");
        // The chapters show these contents of files that no host collects.
        let steps = page.value("document.querySelector('figure.view').dataset.steps").to_string();
        assert!(["This is h", "open-sesame"].iter().all(|it| !steps.contains(it)));

        page.0.call("Emulation.setScriptExecutionDisabled", &json!({"value": false})).unwrap();
        page.0.go(&address(name)).unwrap();
        assert_eq!(page.sentences(), sentences);
        assert_eq!(page.value("document.querySelector('.play').ariaLabel"), "Play");
        assert!(page.text(".caption").starts_with(&sentences[0]));
        assert_eq!(page.text("figure.view + details[open]"), "");
        page.value("const wait = setTimeout; window.setTimeout = (then) => wait(then, 1)");
        page.value("document.querySelectorAll('.play').forEach((button) => button.click())");
        let unplayed = ".story li:last-child:not(.here), figure.view + details:not([open])";
        eventually(|| page.text(unplayed).is_empty().then_some(()).ok_or(name));
        assert!(page.text(".caption").ends_with(sentences.last().unwrap()));
        page.assert_console_is_empty();
    }
    // The tour gets these from the styles of the picture.
    let picture = lab::paths::root().join("xtask/lab/src/view/page/index.html");
    let [of_book, of_picture] = [address("index"), format!("file://{}", picture.display())]
        .map(|address| [false, true].map(|dark| page.look_of(&address, dark)));
    assert_eq!(of_book, of_picture);

    page.0.go(&format!("{}?search=votes+asks+killed", address("index"))).unwrap();
    page.shows("a[href*='failures.html?highlight=']", "Kill the leader");
}

#[test]
#[ignore = "needs a container engine"]
fn engine_recording_changes_only_with_its_commands() {
    const CHAPTER: &str = r#"<!-- quorate: nodes = 1, agent = "auto" -->
# Clip

<!-- quorate: run host id=freeze -->
```console
$ cargo xtask cluster -q pause h1
```

<!-- quorate: recording from=freeze id=clip "h1 freezes" -->
"#;
    need_engine();
    let root = tempfile::tempdir().unwrap();
    let folder = root.path().join("book");
    fs::create_dir_all(folder.join("src")).unwrap();
    fs::write(folder.join("book.toml"), "[preprocessor.quorate]\nroot = \"..\"\n").unwrap();
    fs::write(folder.join("src/SUMMARY.md"), "- [Clip](frozen.md)\n").unwrap();
    fs::write(folder.join("src/frozen.md"), CHAPTER).unwrap();
    let bless = |flags: &[&str]| {
        let (is_done, said) = book(&[&["bless", "--yes"], flags, &["--book"]].concat(), &folder);
        assert!(is_done, "{said}");
        fs::read_to_string(folder.join("verified/frozen.json")).unwrap()
    };
    let first = bless(&[]);
    assert!(first.contains("paused"), "{first}");
    assert_eq!(bless(&[]), first);
    let build = || book(&["build", "--book"], &folder);
    assert!(build().0, "{}", build().1);

    fs::write(folder.join("src/frozen.md"), CHAPTER.replace("pause", "kill")).unwrap();
    bless(&["--block", "freeze"]);
    let (is_built, said) = build();
    assert!(!is_built && said.contains("frozen.md:9") && said.contains("other commands"), "{said}");
}
