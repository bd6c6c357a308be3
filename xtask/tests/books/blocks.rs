//! Tests the shell of a block, and what a page shows of its output.

use crate::books::support::{Book, assert_has};

#[test]
#[ignore = "needs a container engine"]
fn engine_directory_and_variables_last_until_a_restart() {
    let body = r#"<!-- quorate: run exit=0,0,0,0,1,0,0 -->
```console
$ cd /etc && export A='x  y' && B=local
$ greet() { echo "$A $B $PWD"; }
$ greet
x  y local /etc
$ sleep 600 &
$ false
$ echo $?
1
$ cat <<'END'
> $A
>
> END
$A

```
```console
$ echo "$A,$B,$PWD"
x  y,local,/etc
```
<!-- quorate: run bg=loop -->
```console
$ sh -c 'trap "echo bye; exit" INT; echo up; while :; do sleep 1; done'
up
```
<!-- quorate: stop loop -->
<!-- quorate: output -->
```text
bye
```
<!-- quorate: expect
[..]bye
-->
<!-- quorate: event restart h1 -->
```console
$ echo "$A,$PWD"
,/root
```
"#;
    let book = Book::new("shell", "nodes = 1", body);
    book.run("accept --yes", 0);
    assert_has(&book.read(&book.file()), &[body]);
    assert_has(&book.page(), &["data-commands=\"cd /etc"]);
}

#[test]
#[ignore = "needs a container engine"]
fn engine_failed_commands_are_reported_with_their_line_and_a_hint() {
    let book = Book::new("failing", "nodes = 1", "");
    for (command, expected) in [
        ("exit 3", "ended the shell with exit code 3"),
        ("echo 'open", "the command is not complete"),
        ("jq .", "`jq` is not on this node; add its package to `packages`"),
        ("systemctl status", "add `systemd = true`"),
        ("echo why; false\n...", "why"),
    ] {
        book.set("nodes = 1", &format!("```console\n$ true\n$ {command}\n```\n"));
        assert_has(&book.run("accept --yes", 1), &["src/failing.md:5", expected]);
    }
    let block = "```console\n$ seq 771 773; sleep 60\n...\nup\n```\n";
    book.set("nodes = 1", &format!("<!-- quorate: run bg=a timeout=5s -->\n{block}"));
    assert_has(&book.run("accept --yes", 1), &["did not appear within 5s", " 772\n"]);
    assert_eq!(book.containers(), "");
}

#[test]
#[ignore = "needs a container engine"]
fn engine_values_that_differ_pass_after_one_accept_and_are_shown() {
    let body = "```console\n$ echo at $(date +%s) pid $$ dice $RANDOM$RANDOM; date\n```\n\
                ```console\n$ echo checked; echo un''read\nchecked\n...\n```\n";
    let book = Book::new("values", "nodes = 1", body);
    book.run("accept --yes", 0);
    assert_has(&book.read(&book.file()), &["expect\nat [..] pid [..] dice [..]\n-->"]);
    let record = book.read("verified/values.json");
    book.run("check --no-cache --repeat 3", 0);
    book.run("accept --yes", 0);
    assert_eq!(book.read("verified/values.json"), record);
    let page = book.page();
    let real = regex::Regex::new(r"at <span[^>]*>\d{10}</span> pid <span[^>]*>\d+</span>").unwrap();
    assert!(real.is_match(&page), "{page}");
    for absent in ["[..]", "[TIME]", "unread"] {
        assert!(!page.contains(absent) && !record.contains(absent), "{absent}");
    }
}

#[test]
#[ignore = "needs a container engine"]
fn engine_refused_accept_keeps_the_record() {
    let body = "```console\n$ true\n```\n```console\n$ test 1\n```\n";
    let book = Book::new("refused", "nodes = 1", body);
    book.run("accept --yes", 0);
    book.set("nodes = 1", &body.replace("test 1", "false"));
    assert!(!book.run("accept --yes", 1).contains("recorded"));
    book.set("nodes = 1", body);
    book.page();
}

#[test]
#[ignore = "needs a container engine"]
fn engine_shell_on_a_node_that_is_off_is_rejected() {
    let book = Book::new("off", "nodes = 1", "<!-- quorate: event kill h1 -->\n");
    assert_has(&book.run("shell h1", 2), &["`h1` is off since src/off.md:3", "--at ID"]);
}
