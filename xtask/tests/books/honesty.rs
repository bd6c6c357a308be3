//! Tests that a chapter does not pass by mistake, and that its source shows the truth.

use crate::books::support::{Book, assert_has};

#[test]
#[ignore = "needs a container engine"]
fn engine_accept_keeps_a_block_that_it_cannot_prove() {
    for (block, expected) in [
        ("}\n$ mkdir a \\\n  b", "4: the command is not complete"),
        ("}\n$ cat\ndb=# select 1;\n1", "nothing has typed"),
        ("}\n$ seq 20 | shuf", "match=unordered"),
        (" bg=a}\n$ echo up; ls --nope\nup", "unrecognized option"),
    ] {
        let body = format!("```console {{id=a{block}\n```\n");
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
        "```console {{eventually=7s}}\n$ {command}\n```\n\
         ```console {{eventually=1s}}\n$ mkdir once\n```\n"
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
    let coins = "```sh\nshuf -n 1 -e heads tails\n```\n".repeat(60);
    let project = Book::empty("confirmed");
    let header = "<!-- quorate: timeout = '10m' -->";
    project.write("p.md", format!("{header}\n```sh\ntar --version\n```\n{coins}"));
    let said = project.run("accept --hidden --yes p.md", 0);
    assert_has(&said, &["not written  p.md:", "a further run did not print"]);

    let page = project.read("p.md");
    assert_has(&page, &["tar (GNU tar) [..]\n"]);
    let unwritten = said.matches("not written").count();
    assert_eq!(page.matches("quorate: expect").count() + unwritten, 61, "{said}");
}

#[test]
#[ignore = "needs a container engine"]
fn engine_check_names_what_it_skips_or_doubts() {
    let body = "```console\n$ A=1; su\n```\n```console\n$ : $A\n```\n```sh\nfalse\n```\n";
    let book = Book::new("a-b", "nodes = 1", body);
    book.run("accept --yes", 0);
    let parts =
        ["md:4: this shell ends", "md:7: `A` is empty", "not run    src/a-b.md:9", "1 not run"];
    assert_has(&book.run("check", 0), &parts);

    book.write("src/SUMMARY.md", "- [A](a-b.md)\n- [B](a/b.md)\n");
    book.write("src/a/b.md", "# B\n");
    assert_has(&book.run("check", 1), &["a-b.md and a/b.md would share"]);
    book.write("src/a/b.md", format!("<!--\nQuorate: nodes = 1\n-->\n{body}"));
    assert_has(&book.run("check", 1), &["a/b.md:1: no block would run"]);
}

#[test]
#[ignore = "needs a container engine"]
fn engine_source_shows_listings_and_hides_steps() {
    let hidden = "```console {hide}\n$ tool >b\n```\n";
    let body = format!("{hidden}\n```ini {{file=a.conf}}\n```\n\n```console\n$ cat b\n```\n");
    let book = Book::new("plain", "programs = [\"tool\"]", &body);
    book.write("book.toml", book.read("book.toml") + "plain = true\n");
    book.write("tool", "echo one\n");
    book.write("a.conf", "port=1\n");
    book.run("accept --yes", 0);
    let text = book.read(&book.file());
    let listing = "`a.conf`: <!-- plain -->\n```ini {file=a.conf}\nport=1\n```";
    assert_has(&text, &[&format!("<!-- quorate:\n{hidden}-->\n"), listing, "\none\n"]);
    assert!(!book.page().contains("<!-- plain"));

    // Without this variable, the cache counts.
    let check =
        |code| crate::books::support::run(book.shell("quorate-book check").env_remove("CI"), code);
    check(0);
    book.write("tool", "echo two\n");
    book.write(&book.file(), text.replace("port=1", "port=2"));
    assert_has(&check(1), &["+ two", "plain.md:11"]);
}
