//! Tests that a chapter does not pass by mistake, and that its source shows the truth.

use crate::books::support::{Book, assert_has};

#[test]
#[ignore = "needs a container engine"]
fn engine_accept_keeps_a_block_that_it_cannot_prove() {
    for (words, block, expected) in [
        ("", "$ cat\ndb=# select 1;\n1", "nothing has typed"),
        ("", "$ seq 20 | shuf", "match=unordered"),
        ("bg=a", "$ echo up; ls --nope\nup", "unrecognized option"),
    ] {
        let body = format!("<!-- quorate: run {words} -->\n```console\n{block}\n```\n");
        let book = Book::new("honest", "nodes = 1", &body);
        assert_has(&book.run("accept --yes", 1), &[expected]);
        assert_has(&book.read(&book.file()), &[&body]);
    }
}

// tier: long
#[test]
#[ignore = "needs a container engine"]
fn engine_accept_waits_out_a_block_that_shows_no_goal() {
    let command = "test -e asked || date +%s >asked; \
                   if (($(date +%s) - $(cat asked) < 4)); then echo is old; else echo is new; fi";
    let body = format!(
        "<!-- quorate: run eventually=7s -->\n```console\n$ {command}\n```\n\
         <!-- quorate: run eventually=1s -->\n```console\n$ mkdir once\n```\n"
    );
    let book = Book::new("waiting", "nodes = 1", &body);
    assert_has(&book.run("accept --yes", 0), &["write the line to wait for"]);
    assert_has(&book.read(&book.file()), &["fi\nis new\n```"]);
}

// tier: long
#[test]
#[ignore = "needs a container engine"]
fn engine_accept_writes_only_what_a_further_run_confirms() {
    // Two runs agree on some of these coins. The further runs then contradict those.
    let coins = "```sh\nshuf -n 1 -e heads tails\n```\n".repeat(40);
    let project = Book::empty("confirmed");
    let header = "<!-- quorate: timeout = '10m' -->";
    project.write("p.md", format!("{header}\n```sh\ntar --version\n```\n{coins}"));
    let said = project.run("accept --hidden --yes p.md", 0);
    assert_has(&said, &["not written  p.md:", "a further run did not print"]);

    let page = project.read("p.md");
    assert_has(&page, &["tar (GNU tar) [..]\n"]);
    let unwritten = said.matches("not written").count();
    assert_eq!(page.matches("quorate: expect").count() + unwritten, 41, "{said}");
}

#[test]
#[ignore = "needs a container engine"]
fn engine_check_names_what_it_skips_or_doubts() {
    let body = "```console\n$ true\n```\n```command\nfalse\n```\n";
    let book = Book::new("a-b", "nodes = 1", body);
    book.run("accept --yes", 0);
    assert_has(&book.run("check", 0), &["not run    src/a-b.md:6", "1 not run"]);

    book.write("src/SUMMARY.md", "- [A](a-b.md)\n- [B](a/b.md)\n");
    book.write("src/a/b.md", "# B\n");
    assert_has(&book.run("check", 1), &["a-b.md and a/b.md would share"]);
    book.write("src/a/b.md", format!("<!--\nQuorate: nodes = 1\n-->\n{body}"));
    assert_has(&book.run("check", 1), &["a/b.md:1: a header or a directive starts with"]);
}

#[test]
#[ignore = "needs a container engine"]
fn engine_source_shows_listings_and_hides_steps() {
    let hidden = "<!-- quorate: setup\ntool >b\n-->\n";
    let file = "<!-- quorate: file=a.conf -->\n```ini\n```\n";
    let body = format!("{hidden}\n{file}\n```console\n$ cat b\n```\n");
    let book = Book::new("plain", "programs = [\"tool\"]", &body);
    book.write("book.toml", book.read("book.toml") + "plain = true\n");
    book.write("src/tool", "echo one\n");
    book.write("src/a.conf", "port=1\n");
    book.run("accept --yes", 0);
    let text = book.read(&book.file());
    assert_has(&text, &[hidden, "a.conf`: <!-- plain -->\n", "```ini\nport=1\n```", "\none\n"]);
    assert!(!book.page().contains("<!-- plain"));

    // Without this variable, the cache counts.
    let check =
        |code| crate::books::support::run(book.shell("quorate-book check").env_remove("CI"), code);
    check(0);
    book.write("src/tool", "echo two\n");
    book.write(&book.file(), text.replace("port=1", "port=2"));
    assert_has(&check(1), &["+ two", "plain.md:10"]);
}
