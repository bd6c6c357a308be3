//! Tests the way from nothing to published pages, and the package of `quorate-book`.

use std::process::Command;

use crate::books::support::{Book, PROGRAM, XTASK, assert_has, run};

#[test]
#[ignore = "needs a container engine"]
fn engine_new_book_passes_the_lines_of_its_workflow() {
    let book = Book::empty("first");
    run(&mut book.shell("git init -q && quorate-book new docs"), 0);
    run(&mut book.shell("git add . && git -c user.name=a -c user.email=a@b commit -qm a"), 0);
    let workflow = book.read("docs/publish.yml");
    assert_has(&workflow, &["BOOK: \"./docs\"", "default_branch"]);
    assert!(!workflow.contains("schedule:") && !workflow.contains("BOOK_DIRECTORY"), "{workflow}");
    assert_has(&book.read("docs/publish-weekly.yml"), &["schedule:", "workflows/publish.yml"]);
    let build = workflow.lines().find_map(|line| line.trim().strip_prefix("run: quorate-book "));
    let action = include_str!("../../../action.yml");
    let check = action.lines().find_map(|line| line.trim().strip_prefix("run: quorate-book "));
    let (check, build) = (check.unwrap(), build.unwrap());
    let step = |line: &str, code| {
        let mut command = book.shell(&format!("quorate-book {line}"));
        command.env("ARGUMENTS", "--junit ../book.xml");
        run(command.env("BOOK", "./docs").env("RUNNER_TEMP", book.path("..")), code)
    };
    step(build, 1);
    step(check, 0);
    step(build, 0);
    assert_eq!(book.read("../book.xml").matches("<testcase ").count(), 5);
    let page = book.read("../site/first.html");
    assert_has(
        &page,
        &["Checked on ", "on 3 machines with Debian 13, etcd-server 3.", "loses power"],
    );
    assert_has(&page, &["quorate-book --book docs tour --chapter first", "✓</span>"]);
    assert!(page.find("Checked on ") > page.find("loses power"), "the book opens with its text");
    assert!(!page.contains("cargo xtask") && !page.contains("href=\"/"), "{page}");
    assert_eq!(book.containers(), "");
}

/// `stored` was written by the first version that had these records. Never record it again.
#[test]
#[ignore = "needs a container engine"]
fn engine_stored_records_of_both_formats_build() {
    let book = Book::empty("stored");
    let stored = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/books/stored");
    // The paths of version 1 begin with the name of the book's directory.
    run(&mut book.shell(&format!("cp -r '{stored}'/version-? .; mv version-1 sample")), 0);
    for version in ["sample", "version-2"] {
        assert_has(&book.run(&format!("--book {version} build --out site"), 1), &["convert"]);
        book.run(&format!("--book {version} convert"), 0);
        book.run(&format!("--book {version} build --out site-of-{version}"), 0);
    }
    assert_has(&book.read("site-of-version-2/stored.html"), &["web, db", "[TOKEN]", "<svg"]);
    assert_has(&book.read("site-of-sample/hello.html"), &["hello.yaml: ok"]);
}

#[test]
#[ignore = "needs a container engine"]
fn engine_package_has_the_program_and_its_manual() {
    let book = Book::empty("package");
    // `packaging/try` tests the agent's package. A script in its place saves the compression.
    let agent = book.path("agent");
    let script = format!("#!/bin/sh\nexec '{}' \"$@\"\n", lab::agent_program().unwrap().display());
    std::fs::write(&agent, script).unwrap();
    let mut package = Command::new(XTASK);
    package.args(["package", "--out"]).arg(book.path("")).env("DPKG_DEB_COMPRESSOR_TYPE", "none");
    run(package.arg("--agent").arg(agent).arg("--book-program").arg(&*PROGRAM), 0);
    let script = "dpkg-deb -f book/*.deb Recommends; dpkg-deb -x book/*.deb .; ls book/*.tar.gz
        usr/bin/quorate-book --version; ls usr/share/doc/quorate-book/manual";
    assert_has(&run(&mut book.shell(script), 0), &["uidmap", "quorate-book 0.", "reference.html"]);
}

#[test]
#[ignore = "needs a container engine"]
fn engine_build_runs_no_program_and_stays_in_the_repository() {
    let html = |keys: &str| format!("printf '[output.html]\\n{keys}\\n' >>book.toml");
    for (script, expected) in [
        ("echo -e '[preprocessor.x]\\ncommand=\"touch ran\"' >>book.toml", "run `mdbook build`"),
        ("echo -e '[output.x]\\ncommand=\"touch ran\"' >>book.toml", "run `mdbook build`"),
        ("echo \"a {{#include $PWD/../secret}}\" >src/a.md", "leads out of"),
        ("ln -s ../../secret src/leak", "leads out of"),
        ("echo '- [B](../../new.txt)' >>src/SUMMARY.md", "leads out of"),
        ("mkdir theme; ln -s ../../secret theme/head.hbs", "leads out of"),
        (&html("redirect={\"/../new.html\"=\"a.html\"}"), "leads out of"),
        (&html("additional-css=[\"../secret\"]"), "leads out of"),
        (&html("input-404=\"../../secret\""), "leads out of"),
    ] {
        let book = Book::new("a", "nodes = 1", "");
        book.write("../secret", "secret");
        run(&mut book.shell(&format!("mkdir .git; {script}")), 0);
        assert_has(&book.run("build --out site", 1), &[expected]);
        assert!(!book.path("ran").exists() && !book.path("../new.txt").exists(), "{script}");
    }
}

#[test]
#[ignore = "needs a container engine"]
fn engine_build_repairs_the_links_that_mdbook_breaks() {
    let book = Book::new("a", "nodes = 1", "[Guide](guide/README.md#guide)\n");
    book.write("src/SUMMARY.md", "- [Guide](guide/README.md)\n- [B](guide/b.md)\n- [A](a.md)\n");
    book.write("src/guide/README.md", "# Guide\n[A](../a.md) [B](b.md)\n");
    book.write("src/guide/b.md", "# B\n[Guide](README.md)\n");

    assert_has(&book.page(), &["href=\"guide/index.html#guide\""]);
    assert_has(&book.read("../site/index.html"), &["href=\"guide/b.html\">B<"]);
}

#[test]
#[ignore = "needs a container engine"]
fn engine_build_removes_only_its_own_files() {
    let book = Book::new("a", "nodes = 1", "");
    for out in ["nope/..", "src/site"] {
        let mut refused = book.shell(&format!("! quorate-book build --out {out}"));
        assert_has(&run(&mut refused, 0), &["Choose a new directory"]);
    }
    book.write("src/old.txt", "");
    book.run("build --out site", 0);
    run(&mut book.shell("rm src/old.txt; test -e site/old.txt; touch site/CNAME"), 0);
    book.run("build --out site", 0);
    assert!(book.path("site/CNAME").exists() && !book.path("site/old.txt").exists());
}
