//! Tests `write`, and that no container outlives an interrupted command.

use std::os::unix::process::CommandExt as _;
use std::process::{Child, Stdio};

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;

use crate::books::support::{Book, assert_has, wait_for};

/// A running `quorate-book`. Dropping it types Ctrl-C.
struct Running(Child);

impl Running {
    fn start(book: &Book, arguments: &str) -> Running {
        let mut command = book.shell(&format!("exec quorate-book {arguments}"));
        Running(command.stdin(Stdio::null()).process_group(0).spawn().unwrap())
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        killpg(Pid::from_raw(self.0.id().cast_signed()), Signal::SIGINT).unwrap();
        self.0.wait().unwrap();
    }
}

/// Runs a command on the only node of the book.
fn on_node(book: &Book, command: &str) -> bool {
    let script = format!("docker exec {} {command}", book.containers().trim());
    book.shell(&script).output().unwrap().status.success()
}

#[test]
#[ignore = "needs a container engine"]
fn engine_write_fills_new_blocks_and_keeps_text_that_changed_meanwhile() {
    let book = Book::new("writing", "nodes = 1", "```console\n$ true\n```\n");
    book.run("accept --yes", 0);
    book.set("nodes = 1", "```console\n$ expr 6 '*' 7\n```\n");
    let text = || book.read(&book.file());
    let running = Running::start(&book, "write --addr 127.0.0.1:0");
    wait_for("the first output", || text().contains("\n42\n"));

    let slow = "<!-- quorate: run timeout=80s -->\n```console\n\
                $ touch begun; until [ -e go ]; do sleep 0.1; done; expr 40 + 3\n```\n";
    book.write(&book.file(), text() + slow);
    wait_for("the slow block", || on_node(&book, "test -e /root/begun"));
    book.write(&book.file(), text().replace("# A\n", "# A\n\nNew words.\n\n"));
    wait_for("the second output", || {
        on_node(&book, "touch /root/go");
        text().contains("\n43\n")
    });
    assert_has(&text(), &["New words.", "expr 40 + 3\n43\n```"]);
    drop(running);
    assert_eq!(book.containers(), "");
}

#[test]
#[ignore = "needs a container engine"]
fn engine_write_keeps_its_nodes_until_their_files_change() {
    let header = "programs = ['../tool'], directory = '../shop'";
    let text = |last: &str| {
        format!("```sh\nmkdir once\n```\n```console\n$ tool; cat shop/tea\n{last}\n```\n")
    };
    let book = Book::new("living", header, &text("old\nblack"));
    book.write("src/SUMMARY.md", "- [A](living.md)\n- [B](b.md)\n");
    book.write("src/b.md", "# B\n{{#include ../notes/b.md}}\n");
    book.write("notes/b.md", "first note");
    book.write("tool", "echo old");
    book.write("shop/tea", "green\n");
    let running = Running::start(&book, "write --addr 127.0.0.1:0 --out ../site 2>../log");

    let log = || std::fs::read_to_string(book.path("../log")).unwrap_or_default();
    let mut runs = 0;
    let mut next_run = || {
        runs += 1;
        wait_for("a verdict", || log().matches("ready for the next edit").count() >= runs);
        log().split("ready for the next edit").nth(runs - 1).unwrap().to_owned()
    };
    assert_has(&next_run(), &["+ green", "fails"]);

    book.set(header, &text("old\ngreen"));
    let said = next_run();
    assert!(said.contains("passes") && !said.contains("new cluster"), "{said}");

    book.write("tool", "echo new");
    assert_has(&next_run(), &["because ../tool has changed", "1/2  src/living.md:3", "+ new"]);
    book.write("shop/tea", "white\n");
    assert_has(&next_run(), &["because shop/tea has changed", "+ white"]);

    book.write("notes/b.md", "second note");
    let preview = || std::fs::read_to_string(book.path("../site/b.html")).unwrap_or_default();
    wait_for("the included file", || preview().contains("second note"));
    drop(running);
}

#[test]
#[ignore = "needs a container engine"]
fn engine_interrupted_run_leaves_no_container() {
    let body = "<!-- quorate: run timeout=80s -->\n```console\n$ touch begun; sleep 80\n```\n";
    let book = Book::new("stopped", "nodes = 1", body);
    let running = Running::start(&book, "accept --yes");
    wait_for("the block", || on_node(&book, "test -e /root/begun"));
    drop(running);
    assert_eq!(book.containers(), "");
}
