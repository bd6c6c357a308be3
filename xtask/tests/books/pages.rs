//! Tests Markdown files that run in place, outside any book.

use std::fs::File;

use crate::books::support::{Book, assert_has, run, wait_for};

/// A directory with this text as `p.md`.
fn project(text: &str) -> Book {
    let project = Book::empty("p");
    project.write("p.md", text);
    project
}

/// Checks that exactly the lines with the word "wrong" get a warning. Returns the output.
fn assert_warns_at_wrong_lines(project: &Book) -> String {
    let text = project.read("p.md");
    project.write(".quorate-book.toml", "lenient = true\n");
    let said = project.run("check --allow-systemd p.md", 0);
    let marked = (1..).zip(text.lines()).filter(|(_, line)| line.contains("wrong"));
    let expected = Vec::from_iter(marked.map(|(number, _)| format!("warning: p.md:{number}:")));
    assert_has(&said, &Vec::from_iter(expected.iter().map(String::as_str)));
    assert_eq!(said.matches("warning: ").count(), expected.len(), "{said}");
    said
}

#[test]
#[ignore = "needs a container engine"]
fn engine_page_runs_in_place_and_gets_only_real_output() {
    let text = include_str!("pages/hugo.md").trim_end().replace('\n', "\r\n");
    let project = project(&text);
    assert_has(&project.run("check p.md", 3), &["build it first"]);
    let adder =
        "#!/bin/bash\nwhile read -rp 'sum> ' x; do echo \"total $(($1 + x)), pid $$\"; done";
    project.write("adder", adder);
    project.write("other.md", "```sh\nfalse\n```\n");
    assert_has(&project.run("check . --json", 0), &["\"without_header\":1", "\"exit_only\":0"]);

    project.write("p.md", text.replace("/home/ann", "/root"));
    let said = run(&mut project.shell("GITHUB_ACTIONS=true quorate-book check p.md"), 1);
    assert_has(&said, &["::error file=p.md,line=22::"]);
    project.run("accept --yes p.md", 0);
    assert_eq!(project.read("p.md"), text);
    assert_eq!(std::fs::read_dir(project.path("")).unwrap().count(), 3);

    let without_prompt = text.replace(" prompt='sum> '", "");
    project.write("p.md", &without_prompt);
    assert_has(&project.run("accept --yes p.md", 1), &["prompt="]);
    assert_eq!(project.read("p.md"), without_prompt);

    project.write("p.md", text.replace("\r\n> <!-- quorate: expect [\"total 5, [..]\"] -->", ""));
    project.run("accept --yes p.md", 0);
    assert_has(&project.read("p.md"), &["> <!-- quorate: expect [\"total 5, pid [..]\"] -->"]);
}

#[test]
#[ignore = "needs a container engine"]
fn engine_failure_in_a_page_has_its_line() {
    for (words, body, expected) in [
        ("", "true\nfalse && true\ntrue", ["p.md:5", "exit 1 instead of 0"]),
        ("", "exit", ["p.md:4", "ended the shell"]),
        ("timeout=1s", "sleep 60", ["p.md:4", "timed out"]),
        ("bg=a", "true\nls --nope &", ["p.md:5", "unrecognized option"]),
        ("prompt='a> ' timeout=3s", "$ read -p 'b? '\na> 1", ["p.md:4", "the last line is `b? `"]),
    ] {
        let text =
            format!("<!-- quorate: -->\n<!-- quorate: run {words} -->\n```sh\n{body}\n```\n");
        assert_has(&project(&text).run("check p.md", 1), &expected);
    }
}

#[test]
#[ignore = "needs a container engine"]
fn engine_finding_is_only_a_warning_on_a_lenient_page() {
    let project = project(include_str!("pages/findings.md"));
    assert_warns_at_wrong_lines(&project);
    assert_has(&project.run("check --strict p.md", 1), &["drift  p.md:7 ", "exit code 1"]);
}

#[test]
#[ignore = "needs a container engine"]
fn engine_daemon_that_dies_by_itself_is_a_finding() {
    assert_warns_at_wrong_lines(&project(include_str!("pages/daemons.md")));
}

// tier: long
#[test]
#[ignore = "needs a container engine"]
fn engine_daemon_that_dies_beside_systemd_is_a_finding() {
    let page = include_str!("pages/daemons.md").replacen("quorate:", "quorate: systemd = true,", 1);
    assert_warns_at_wrong_lines(&project(&page));
}

#[test]
#[ignore = "needs a container engine"]
fn engine_page_for_several_machines_runs_as_it_is_written() {
    let project = Book::empty("p");
    project.write("machines.md", include_str!("pages/machines.md"));
    project.write("before.md", include_str!("pages/before.md"));
    project.run("check machines.md", 0);
    let said = project.run("check machines.md --value '<greeting>=bye'", 1);
    assert_has(&said, &["missing: hello from <me>", "nearest: bye from <me>"]);
    let logs = said.lines().find_map(|line| line.split_once(" are in ")).unwrap().1;
    assert_has(&std::fs::read_to_string(format!("{logs}/db.shop.log")).unwrap(), &["bye from db"]);
}

#[test]
#[ignore = "needs a container engine"]
fn engine_write_and_shell_go_on_at_a_block_of_a_page() {
    let page = |last: &str| {
        format!(
            "<!-- quorate: nodes = 1 -->\n```sh\n\
             mkdir once; cd once; f() {{ echo $v-$1; }}; v=old\n\
             ```\n<!-- quorate: run bg=a timeout=3s -->\n```sh\nv=$v.; {last}\n\
             busybox httpd -f\n```\n```console\n$ sleep 1; f a\nold.-a\n```\n"
        )
    };
    let project = project(&page("false"));
    let log = File::create(project.path("log")).unwrap();
    let mut writer = project.shell("exec quorate-book write p.md").stderr(log).spawn().unwrap();
    let edits = [("sleep 60", "timed out"), ("true", "passes"), (":", "passes"), ("", "")];
    let mut expected = "exit 1 instead of 0";
    for (round, (edit, next)) in edits.into_iter().enumerate() {
        wait_for("a run", || project.read("log").matches("ready for the next").count() > round);
        let log = project.read("log");
        assert_has(log.rsplit("ready for the next").nth(1).unwrap(), &[expected]);
        project.write("p.md", page(edit));
        expected = next;
    }
    run(&mut project.shell(&format!("kill -INT {}", writer.id())), 0);
    writer.wait().unwrap();
    assert_eq!(project.read("log").matches("starting a new cluster").count(), 1);

    let typed = "echo 'f b; pwd; exit' | script -qec 'quorate-book shell p.md:7' /dev/null";
    assert_has(&run(&mut project.shell(typed), 0), &["old-b", "/root/once"]);
}

#[test]
#[ignore = "needs a container engine"]
fn engine_failure_keeps_the_log_files_of_a_node() {
    let script = "mkdir /var/log/shop; echo sold out >/var/log/shop/a.log; false";
    let said = project(&format!("<!-- quorate: -->\n```sh\n{script}\n```\n")).run("check p.md", 1);
    let logs = said.lines().find_map(|line| line.split_once(" are in ")).unwrap().1;
    let kept = std::fs::read_to_string(format!("{logs}/h1.var-log.log")).unwrap();
    assert_has(&kept, &["/var/log/shop/a.log", "sold out"]);
}

#[test]
#[ignore = "needs a container engine"]
fn engine_accept_that_cannot_ask_runs_only_once() {
    let project = project("<!-- quorate: -->\n```console\n$ echo new\nold\n```\n");
    let said = project.run("accept p.md </dev/null", 1);
    assert_has(&said, &["+new", "pass --yes"]);
    assert_eq!(said.matches("page p.md").count(), 1, "{said}");
}

#[test]
#[ignore = "needs a container engine"]
fn engine_draft_and_list_need_no_header() {
    let text = "On node2:\n```sh\nshop --peer <node1-ip>\n```\n";
    let project = project(text);
    assert_has(&project.run("list p.md", 0), &["shop --peer <node1-ip>  (the page has no header)"]);
    assert_has(&project.run("draft p.md", 0), &["+<!-- quorate: run node=node2 -->"]);
    assert_eq!(project.read("p.md"), text);
    project.run("draft --write p.md", 0);
    assert_has(&project.run("list p.md", 0), &["node2      console"]);
}

#[test]
#[ignore = "needs a container engine"]
fn engine_paths_that_cannot_run_are_refused() {
    let book = Book::new("paths", "nodes = 1", "```console\n$ true\n```\n");
    book.write("p.md", "# No header\n");
    book.write("docs/p.md", "# No header\n");
    for (arguments, code, expected) in [
        ("p.md", 1, "p.md:1: the page has no header"),
        ("docs", 1, "nothing would run"),
        ("p.md --book .", 2, "--book"),
        ("p.md --chapter paths", 2, "--chapter"),
        ("q.md", 4, "q.md does not exist"),
    ] {
        assert_has(&book.run(&format!("check {arguments}"), code), &[expected]);
    }
}

// tier: long
#[test]
#[ignore = "needs a container engine"]
fn engine_page_starts_and_breaks_a_cluster() {
    project(include_str!("pages/etcd.md")).run("check p.md", 0);
}

#[test]
#[ignore = "needs a container engine"]
fn engine_ordinary_mdbook_is_adopted_and_published() {
    let book = Book::empty("a");
    book.write("book.toml", "[book]\ntitle = 'Shop'\n");
    book.write("src/SUMMARY.md", "- [A](a.md)\n");
    book.write("src/a.md", "# A\n\n```sh\necho $TEA costs 4\n```\n");
    assert_has(&book.run("check", 1), &["`quorate-book draft src`"]);

    book.write("book.toml", "[preprocessor.quorate]\n");
    book.write(".quorate-book.toml", "setup = 'TEA=assam'\n");
    book.run("draft --write src", 0);
    book.run("accept --hidden --yes src", 0);
    assert!(book.read("src/a.md").ends_with("```\n<!-- quorate: expect\nassam costs 4\n-->\n"));

    let publish = "git init -q; git add -A; unset CI
        git -c user.name=a -c user.email=a@b.test commit -q --allow-empty -m a
        quorate-book check; quorate-book build --require-provenance --out ../site";
    assert_has(&run(&mut book.shell(publish), 0), &["1 compared, 0 only by exit code"]);
    assert_has(&run(&mut book.shell(publish), 0), &["1 unchanged"]);
    assert_has(&book.read("../site/a.html"), &[">Checked on "]);

    // mdBook 0.4 and 0.5 have different names for the list of pages.
    for list in ["sections", "items"] {
        let page = r##"{"Chapter": {"source_path": "a.md", "content": "# A"}}"##;
        book.write("in.json", format!(r#"[{{"root": "."}}, {{"{list}": ["Separator", {page}]}}]"#));
        assert_has(&book.run("preprocess <in.json", 0), &[list, ">Checked on "]);
    }
    book.write(".quorate-book.toml", "setup = 'TEA=mint'\n");
    assert!(!book.page().contains("Checked on"));
}

mod long {

    use super::*;

    #[test]
    #[ignore = "needs a container engine"]
    fn engine_accept_fails_if_a_strict_check_would() {
        let text = "<!-- quorate: -->\n```sh\nbusybox httpd\ncurl -s h1/none\n```\n";
        let project = project(text);
        assert_has(&project.run("accept --hidden --yes p.md", 1), &["still fails", "status 404"]);
        assert_eq!(project.read("p.md"), text);
    }

    #[test]
    #[ignore = "needs a container engine"]
    fn engine_page_talks_to_real_clients() {
        let text = include_str!("pages/dialogues.md");
        project(text).run("check p.md", 0);
        let wrong = project(&text.replace(" 42", " 43").replace("\"bar\"", "\"baz\""));
        assert_has(&wrong.run("check --keep-going p.md", 1), &["p.md:20", "p.md:34"]);
    }
}

// tier: long
#[test]
#[ignore = "needs a container engine"]
fn engine_unit_that_fails_by_itself_is_a_finding() {
    let project = project(include_str!("pages/units.md"));
    let said = assert_warns_at_wrong_lines(&project);
    assert_has(&said, &["dies.service has failed on h1", "loops.service keeps crashing"]);

    let page = "<!-- quorate: systemd = true -->\n```console\n\
                $ systemd-run -qu shop false\n$ systemctl show -P Restart shop\nalways\n```\n";
    project.write("p.md", page);
    assert_has(
        &project.run("accept --yes --allow-systemd p.md", 1),
        &["shop.service does not work"],
    );
    assert_eq!(project.read("p.md"), page);
}

// tier: long
#[test]
#[ignore = "needs a container engine"]
fn engine_clients_keep_their_sessions_and_show_errors() {
    assert_warns_at_wrong_lines(&project(include_str!("pages/databases.md")));
}
