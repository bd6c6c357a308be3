//! Tests how a chapter is run, compared, recorded and rendered. The tests use a fake cluster.

use std::collections::BTreeMap;
use std::io;
use std::sync::{LazyLock, Mutex};
use std::time::Duration;

use proptest::prelude::*;

use super::{Cluster, Run};
use crate::document::tests::chapter;
use crate::document::{Block, Chapter, Rules, edit, sum};
use crate::judge::accept::{self, renew};
use crate::judge::{Drift, Policy, Stop, stale};
use crate::project::provenance::Stamp;
use crate::record::{self, ChapterRecord, FileRecord, Files, Observed};
use crate::render::chapter::{self, Sources};
use lab::{Output, Process};

const RULES: &str = "[[rule]]\nname = 'id'\nregex = '(id-[0-9]+)'\nstem = 'ID'\nnumbered = true\n";
static PARSED_RULES: LazyLock<Rules> = LazyLock::new(|| Rules::parse(RULES).expect("good"));

/// A search string and a list of prepared results. If a command contains the search string, the
/// fake cluster returns the next result from the list. Each result holds an exit code and the
/// command's output.
type Answers = (String, Vec<(i64, String)>);

/// A fake cluster that logs all commands and returns prepared results in order. The last result is
/// repeated for further calls.
#[derive(Default)]
struct Fake {
    answers: Mutex<Vec<Answers>>,
    noted: Mutex<Vec<String>>,
}

impl Fake {
    fn on(self, command: &str, answers: &[(i64, &str)]) -> Fake {
        let answers = answers.iter().map(|(exit, text)| (*exit, (*text).to_owned())).collect();
        self.answers.lock().expect("not poisoned").push((command.to_owned(), answers));
        self
    }

    fn answer(&self, node: &str, command: &str) -> Output {
        self.noted.lock().expect("not poisoned").push(format!("{node}: {command}"));
        let mut all = self.answers.lock().expect("not poisoned");
        let found = all.iter_mut().find(|(part, _)| command.contains(part.as_str()));
        let (exit, text) = match found {
            Some((_, list)) if list.len() > 1 => list.remove(0),
            Some((_, list)) => list[0].clone(),
            None => (0, String::new()),
        };
        let lines = text.replace("NODE", node).lines().map(str::to_owned).collect();
        let timed_out = text == "TIMEOUT";
        Output { exit, lines, timed_out, elapsed: Duration::ZERO }
    }
}

impl Cluster for Fake {
    fn nodes(&self) -> Vec<String> {
        ["h1", "h2", "h3"].map(str::to_owned).to_vec()
    }
    fn exec(&self, node: &str, script: &str, timeout: Duration) -> anyhow::Result<Output> {
        let mut output = self.answer(node, script);
        if script.ends_with("sleep infinity") {
            std::thread::sleep(timeout);
            output.timed_out = true;
        }
        let path = script.strip_prefix("sha256sum ").map(|word| word.trim_matches('\''));
        if let (Some(path), true) = (path, output.lines.is_empty()) {
            let (noted, begin) = (self.noted.lock(), format!("{node}: {path} = "));
            let noted = noted.expect("not poisoned");
            let bytes = noted.iter().rev().find_map(|text| text.strip_prefix(&begin));
            output.lines.extend(bytes.map(|bytes| format!("{}  {path}", sum(bytes.as_bytes()))));
        }
        Ok(output)
    }
    fn exec_on_terminal(
        &self,
        node: &str,
        script: &str,
        _size: (u16, u16),
        timeout: Duration,
    ) -> anyhow::Result<Output> {
        self.exec(node, script, timeout)
    }
    fn spawn(
        &self,
        _: &str,
        _: &str,
        _: &[String],
        _: lab::Attachment<'_>,
    ) -> anyhow::Result<Process> {
        anyhow::bail!("version 1 starts no session")
    }
    fn cause(&self, _event: &lab::Event) -> anyhow::Result<()> {
        anyhow::bail!("version 1 has no events")
    }
    fn states(&self) -> anyhow::Result<Vec<lab::NodeState>> {
        Ok(Vec::new())
    }
    fn upload(&self, node: &str, path: &str, bytes: &[u8]) -> anyhow::Result<()> {
        let text = format!("{node}: {path} = {}", String::from_utf8_lossy(bytes));
        self.noted.lock().expect("not poisoned").push(text);
        Ok(())
    }
    fn host(
        &self,
        words: &[String],
        _timeout: Duration,
        _printed: &dyn Fn(&str),
    ) -> anyhow::Result<Output> {
        Ok(self.answer("host", &words.join("|")))
    }
    fn logs(&self, _node: &str) -> anyhow::Result<Vec<String>> {
        Ok(Vec::new())
    }
    fn localise(&self, text: &str) -> String {
        text.replace("10.91.1.", "10.91.7.")
    }
    fn generalise(&self, text: &str) -> String {
        text.replace("10.91.7.", "10.91.1.")
    }
}

fn read(path: &str) -> io::Result<Vec<u8>> {
    if path == "x.yaml" {
        Ok("graph: x\nat: 10.91.1.11\n".into())
    } else {
        Err(io::Error::other("no"))
    }
}

fn run_of<'a>(rules: &'a Rules, progress: &'a dyn Fn(&Block)) -> Run<'a> {
    static POLICY: LazyLock<Policy> = LazyLock::new(Policy::default);
    Run {
        rules,
        read: &read,
        policy: &POLICY,
        blocks: 0..usize::MAX,
        progress,
        finished: &|_, _| {},
    }
}

fn run(chapter: &Chapter, cluster: &Fake) -> Observed {
    super::chapter(chapter, cluster, &run_of(&PARSED_RULES, &|_| {}))
}

fn drifts(chapter: &Chapter, observed: &Observed) -> Vec<Drift> {
    Policy::default().judge(chapter, observed).drifts
}

fn good(text: &str) -> Chapter {
    chapter(text).expect("a good chapter")
}

fn reports(drifts: &[Drift]) -> String {
    drifts.iter().map(Drift::report).collect()
}

#[test]
fn matching_output_is_redacted_across_blocks() {
    let chapter = good(
        "```console {node=h1 id=a}\n$ one 10.91.1.11\nmember [ID1] of 10.91.1.11\n```\n\
         ```console {node=h2 id=b}\n$ two\nthis is [ID2], and that is [ID1]\n```\n",
    );
    let cluster = Fake::default()
        .on("one 10.91.7.11", &[(0, "member id-5 of 10.91.7.11")])
        .on("two", &[(0, "this is id-6, and that is id-5")]);
    let observed = run(&chapter, &cluster);
    assert_eq!(reports(&drifts(&chapter, &observed)), "");
    assert!(observed.fired.contains("id"));
}

#[test]
fn difference_shows_its_place_and_ends_the_chapter() {
    let chapter = good(
        "Words.\n```console {node=h1 id=a}\n$ cat f\nsame\nexported by h1\n```\n\
         ```console {node=h1 id=b}\n$ other\n```\n",
    );
    let cluster = Fake::default().on("cat f", &[(0, "same\nexported by node h1")]);
    let observed = run(&chapter, &cluster);
    let report = reports(&drifts(&chapter, &observed));
    for part in [
        "drift  c.md:6  block a  on h1  (exit 0, ",
        "    4 | $ cat f\n    5   same\n    6 - exported by h1\n      + exported by node h1\n",
        "accept with: cargo xtask book accept --block a",
    ] {
        assert!(report.contains(part), "{part:?} is not in\n{report}");
    }
    assert_eq!(observed.seen.len(), 1, "the second block was not run");
}

#[test]
fn another_exit_code_and_a_timeout_are_drifts() {
    let chapter = good("```console {node=h1 id=a exit=1}\n$ fail\nno\n```\n");
    let observed = run(&chapter, &Fake::default().on("fail", &[(2, "no")]));
    assert!(reports(&drifts(&chapter, &observed)).contains("exit 2 instead of 1"));
    let observed = run(&chapter, &Fake::default().on("fail", &[(137, "TIMEOUT")]));
    assert!(reports(&drifts(&chapter, &observed)).contains("timed out after 10s"));
}

#[test]
fn limit_of_the_chapter_is_named_when_it_ends_a_command() {
    let mut chapter = good("```console {node=h1 id=a timeout=5m}\n$ sleep infinity\n```\n");
    chapter.header.timeout = Duration::from_millis(200);
    let report = reports(&drifts(&chapter, &run(&chapter, &Fake::default())));
    assert!(report.contains("longer than 200ms; allow more with `timeout` in its"), "{report}");
}

#[test]
fn eventually_repeats_until_the_output_matches() {
    let text = "```console {node=h1 id=a eventually=5s every=1ms}\n$ cat f\nthere\n```\n";
    let cluster = Fake::default().on("cat f", &[(1, "id-1 none"), (1, "none"), (0, "there")]);
    let observed = run(&good(text), &cluster);
    assert_eq!(reports(&drifts(&good(text), &observed)), "");
    assert_eq!(observed.seen[&0].steps[0].lines, ["there"]);
    assert!(observed.fired.is_empty(), "output of failed attempts uses no placeholder number");
    let late = text.replace("5s", "5ms");
    let observed = run(&good(&late), &Fake::default().on("cat f", &[(0, "never")]));
    assert_eq!(drifts(&good(&late), &observed).len(), 1);
}

#[test]
fn several_nodes_are_grouped_in_their_order() {
    let chapter = good("```console {node=all id=a}\n$ hostname\nh1:\nh1\nh2:\nh2\nh3:\nh3\n```\n");
    let observed = run(&chapter, &Fake::default().on("hostname", &[(0, "NODE")]));
    assert_eq!(reports(&drifts(&chapter, &observed)), "");
}

#[test]
fn background_command_shows_the_rest_when_stopped() {
    let chapter = good(
        "```console {node=h1 id=a bg=agent every=1ms}\n$ quorate run\nstarting\nready\n```\n\
         ```console {node=h1 id=b stop=agent signal=TERM exit=3}\nstopping\n```\n",
    );
    let cluster = Fake::default()
        .on("kill -TERM", &[(0, "3\nstarting\nready\nstopping")])
        .on("cat /tmp/.book/agent.out", &[(0, "starting"), (0, "starting\nready\nmore")]);
    let observed = run(&chapter, &cluster);
    assert_eq!(reports(&drifts(&chapter, &observed)), "");
    let noted = cluster.noted.lock().expect("not poisoned").join("\n");
    assert!(noted.contains("exec quorate run"), "{noted}");
}

#[test]
fn hidden_stop_block_shows_no_empty_prompt() {
    let chapter = good(
        "```console {node=h1 id=a bg=agent every=1ms}\n$ quorate run\nready\n```\n\
         ```console {node=h1 id=b stop=agent signal=TERM hide}\n```\n",
    );
    let cluster = Fake::default()
        .on("kill -TERM", &[(0, "0\nready")])
        .on("cat /tmp/.book/agent.out", &[(0, "ready")]);
    let seen = run(&chapter, &cluster).seen;
    let record = renew::record(&chapter, &seen, &ChapterRecord::default(), &files());
    let files = files();
    let sources = Sources::of(&record, &files, &PARSED_RULES);
    let page = chapter::page(&chapter, &sources).expect("renders");
    let (_, hidden) = page.split_once("<details").expect("a hidden block");
    assert!(!hidden.contains('$'), "{hidden}");
}

#[test]
fn host_blocks_run_toolkit_commands_with_local_names() {
    let chapter = good(
        "```console {host id=a}\n$ cargo xtask cluster kill 'h 3'\nok\n```\n\
         ```yaml {file=x.yaml node=h2 to=/etc/x.yaml}\n```\n",
    );
    let cluster = Fake::default().on("cluster|kill|h 3", &[(0, "ok")]);
    assert_eq!(reports(&drifts(&chapter, &run(&chapter, &cluster))), "");
    let noted = cluster.noted.lock().expect("not poisoned").join("\n");
    assert!(noted.contains("h2: /etc/x.yaml = graph: x\nat: 10.91.7.11"), "{noted}");
}

#[test]
fn file_that_differs_in_the_node_is_reported() {
    let chapter = good("```yaml {file=x.yaml node=h1,h2 to=/etc/x.yaml}\n```\n");
    assert_eq!(reports(&drifts(&chapter, &run(&chapter, &Fake::default()))), "");
    let other = Fake::default().on("sha256sum", &[(0, "00ff  /etc/x.yaml")]);
    let text = reports(&drifts(&chapter, &run(&chapter, &other)));
    assert!(
        text.contains("c.md:2") && text.contains("/etc/x.yaml in h1 differs from x.yaml"),
        "{text}"
    );
}

const BLESSED: &str = "```console {node=h1 id=a}\n$ show\nhead [..]\n...\nlast\n```\n\
                       ```yaml {file=x.yaml node=h1 to=/x}\n```\n";

fn files() -> Files {
    BTreeMap::from([("x.yaml".to_owned(), FileRecord::of("graph: x\n"))])
}

/// Runs a chapter whose `show` command prints `output`, and returns the new record. Panics if
/// `accept` would have to edit the chapter's text.
fn recorded(chapter: &Chapter, output: &str, old: &ChapterRecord) -> ChapterRecord {
    let observed = run(chapter, &Fake::default().on("show", &[(0, output)]));
    assert_eq!(
        accept::edits(chapter, &observed.seen, &observed.again),
        Vec::new(),
        "nothing to change"
    );
    renew::record(chapter, &observed.seen, old, &files())
}

#[test]
fn bless_of_matching_output_changes_nothing() {
    let chapter = good(BLESSED);
    let first = recorded(&chapter, "head 1\nx\nlast", &ChapterRecord::default());
    let again = recorded(&chapter, "head 2\ny\nz\nlast", &first);
    assert_eq!(record::print(&first), record::print(&again));
    let read_back = record::parse(&record::print(&first)).expect("reads");
    assert_eq!(read_back, first);
}

#[test]
fn blessing_keeps_the_wildcards_that_still_match() {
    let chapter = good(BLESSED);
    let observed = run(&chapter, &Fake::default().on("show", &[(0, "head 1\nx\nend")]));
    let edits = accept::edits(&chapter, &observed.seen, &observed.again);
    let text = chapter.source.text();
    let text = edit::apply(&text, &edits.iter().collect::<Vec<_>>());
    assert!(text.contains("$ show\nhead [..]\n...\nend\n```"), "{text}");
}

#[test]
fn output_with_another_exit_code_is_not_blessed() {
    let chapter = good(BLESSED);
    let observed = run(&chapter, &Fake::default().on("show", &[(6, "error: not ready")]));
    assert_eq!(accept::edits(&chapter, &observed.seen, &observed.again), Vec::new());
}

#[test]
fn outdated_record_is_reported_with_its_line() {
    let chapter = good(BLESSED);
    let record = recorded(&chapter, "head 1\nx\nlast", &ChapterRecord::default());
    let differences = |record: &ChapterRecord, chapter: &Chapter, files: Files| {
        reports(&stale::of_chapter(chapter, record, &files))
    };
    assert_eq!(differences(&record, &chapter, files()), "");
    assert!(
        differences(&ChapterRecord::default(), &chapter, files())
            .contains("block a  has no record")
    );
    let mut edited = record.clone();
    edited.blocks[0].steps[0].lines[1] = "y".into();
    assert!(
        differences(&edited, &chapter, files())
            .contains("c.md:2  block a  has a record that was edited")
    );
    let other = good(&BLESSED.replace("last", "end"));
    let text = differences(&record, &other, files());
    assert!(text.contains("was edited since") && text.contains("+ last"), "{text}");
    let changed = BTreeMap::from([("x.yaml".to_owned(), FileRecord::of("graph: y\n"))]);
    let text = differences(&record, &chapter, changed);
    assert!(text.contains("x.yaml:1") && text.contains("-graph: x"), "{text}");
    let without = good("```yaml {file=x.yaml node=h1 to=/x}\n```\n");
    assert!(differences(&record, &without, files()).contains("no longer in the chapter"));
}

#[test]
fn the_page_shows_the_recorded_lines_and_no_pattern() {
    let chapter = good(&format!("# Title\n{BLESSED}"));
    let record = recorded(&chapter, "head <1> id-9\n\nx\nlast", &ChapterRecord::default());
    let files = files();
    let sources = Sources::of(&record, &files, &PARSED_RULES);
    let page = chapter::page(&chapter, &sources).expect("renders");
    assert!(!page.contains("[..]") && !page.contains("\n...\n"), "{page}");
    let start = page.find("<code").and_then(|at| page[at..].find('>').map(|end| at + end + 1));
    let body = &page[start.expect("a block")..];
    let body = &body[..body.find("</code>").expect("closed")];
    let tags = regex::Regex::new("<[^>]*>").expect("good");
    let plain = tags.replace_all(body, "").replace("&lt;", "<").replace("&gt;", ">");
    assert_eq!(plain, "$ show\nhead <1> [ID1]\n\nx\nlast");
    let stale = Sources { record: &ChapterRecord::default(), ..sources };
    assert!(chapter::page(&chapter, &stale).is_err(), "a page without record is not built");
}

const MADE: &str = "# T\n```table {schema=rule node=h1 id=rule}\n```\n\
    ```diagram {graph=x.yaml node=h1 id=picture caption=\"all of it\"}\n```\n";

#[test]
fn generated_output_is_recorded_and_shown() {
    let chapter = good(MADE);
    let schema = r##"{"$defs": {"rule": {"properties": {"as": {"type": "string"}}}}}"##;
    let cluster = Fake::default()
        .on("quorate schema", &[(0, schema)])
        .on("cd /root && quorate graph x.yaml --format svg", &[(0, "<svg>10.91.7.11</svg>")]);
    let observed = run(&chapter, &cluster);
    assert_eq!(reports(&drifts(&chapter, &observed)), "");
    let record = renew::record(&chapter, &observed.seen, &ChapterRecord::default(), &files());
    assert_eq!(record.blocks[0].steps[0].lines, ["as\tstring\t"]);
    assert_eq!(record.blocks[1].steps[0].lines, ["<svg>10.91.1.11</svg>"]);
    let files = files();
    let sources = Sources::of(&record, &files, &PARSED_RULES);
    let page = chapter::page(&chapter, &sources).expect("renders");
    for part in ["<code>as</code>", "data:image/svg+xml;base64,"] {
        assert!(page.contains(part), "{part} is not in {page}");
    }
    let none = Fake::default().on("quorate", &[(1, "error: no such file")]);
    assert!(reports(&drifts(&chapter, &run(&chapter, &none))).contains("block rule"));
}

proptest! {
    #[test]
    fn a_mutation_of_any_line_is_detected(
        lines in proptest::collection::vec("[a-z]{1,6}( [a-z]{1,6}){0,3}", 1..8),
        at in 0_usize..8,
        word in "[a-z]{1,6}",
    ) {
        let at = at % lines.len();
        let chapter = good(&format!("```console {{node=h1 id=a}}\n$ \
        show\n{}\n```\n", lines.join("\n")));
        let output = |lines: &[String]| {
            run(&chapter, &Fake::default().on("show", &[(0, &lines.join("\n"))]))
        };
        prop_assert_eq!(reports(&drifts(&chapter, &output(&lines))), "");
        let mut other = lines.clone();
        other[at] = format!("{} {word}", other[at]);
        let observed = output(&other);
        prop_assert_eq!(drifts(&chapter, &observed).len(), 1);
        let expected = format!("c.md:{}", 4 + at);
        prop_assert_eq!(drifts(&chapter, &observed)[0].at.to_string(), expected);
        // `accept` writes the actual output into the chapter. A second `accept` must then find
        // nothing to edit.
        let edits = accept::edits(&chapter, &observed.seen, &observed.again);
        let text = edit::apply(&chapter.source.text(), &edits.iter().collect::<Vec<_>>());
        let blessed = good(text.split_once('\n').map_or("", |(_, rest)| rest));
        prop_assert_eq!(accept::edits(&blessed, &observed.seen, &observed.again), Vec::new());
    }
}

#[test]
fn captured_value_is_recorded_by_its_name() {
    let text = "```console {node=h1 id=a capture='MEMBER:(id-[0-9]+)'}\n$ one\nthe member is \
                [ID1]\n```\n```console {node=h1 id=b}\n$ remove ${MEMBER} ${OTHER}\ngone\n```\n";
    let chapter = good(text);
    let cluster = Fake::default()
        .on("one", &[(0, "the member is id-7")])
        .on("remove id-7 ${OTHER}", &[(0, "gone")]);
    let observed = run(&chapter, &cluster);
    assert_eq!(reports(&drifts(&chapter, &observed)), "");
    assert_eq!(observed.seen[&1].steps[0].command, "remove ${MEMBER} ${OTHER}");
    let nothing = Fake::default().on("one", &[(0, "the member is [ID1]")]);
    let report = reports(&drifts(&chapter, &run(&chapter, &nothing)));
    assert!(report.contains("the output has no match for `capture=MEMBER`"), "{report}");
    for (wrong, why) in [
        ("capture=x:(a)", "NAME may contain only"),
        ("capture=X:a", "needs exactly one group"),
        ("tty=80", "`tty` must be WIDTHxHEIGHT"),
        ("tty=80x24 bg=x", "combined with `bg` or `stop`"),
    ] {
        let bad = text.replace("capture='MEMBER:(id-[0-9]+)'", wrong);
        let problems = chapter_problems(&bad);
        assert!(problems.iter().any(|one| one.contains(why)), "{wrong}: {problems:?}");
    }
}

fn chapter_problems(text: &str) -> Vec<String> {
    crate::document::tests::chapter(text).expect_err("refused")
}

#[test]
fn colours_are_recorded_beside_the_compared_text() {
    let chapter = good("```console {node=h1 id=a tty=80x24}\n$ one\nerror: no\n```\n");
    let cluster = Fake::default().on("one", &[(0, "\u{1b}[31merror\u{1b}[0m: no")]);
    let observed = run(&chapter, &cluster);
    assert_eq!(reports(&drifts(&chapter, &observed)), "");
    let step = &observed.seen[&0].steps[0];
    assert_eq!(step.lines, ["error: no"]);
    assert_eq!(step.coloured, ["\u{1b}[31merror\u{1b}[0m: no"]);
}

#[test]
fn run_continues_after_the_unchanged_blocks() {
    let text = |last: &str| {
        format!(
            "```console {{node=h1 id=a}}\n$ one\nthe member is [ID1]\n```\n\
             ```console {{node=h1 id=b}}\n$ {last}\nof the members [ID1] is before [ID2]\n```\n"
        )
    };
    let cluster = Fake::default()
        .on("one", &[(0, "the member is id-4")])
        .on("two", &[(0, "of the members id-4 is before id-9")]);
    let progress = |_: &Block| {};
    let run = run_of(&PARSED_RULES, &progress);
    let mut left = Vec::new();
    super::resume(&good(&text("none")), &cluster, &run, &mut left);
    assert_eq!(left.len(), 2);
    left.truncate(1);
    let observed = super::resume(&good(&text("two")), &cluster, &run, &mut left);
    assert_eq!(reports(&drifts(&good(&text("two")), &observed)), "");
    assert_eq!(observed.seen.keys().copied().collect::<Vec<_>>(), [1]);
    let asked = cluster.noted.lock().expect("not poisoned").join("\n");
    assert_eq!(asked.matches("one").count() - asked.matches("none").count(), 1, "{asked}");
}

#[test]
fn earlier_blocks_run_without_a_comparison() {
    let chapter = good(
        "```console {node=h1 id=a}\n$ one\nthe member is [ID1]\n```\n\
         ```console {node=h1 id=b}\n$ two\n[ID1] is left\n```\n",
    );
    let cluster = Fake::default()
        .on("one", &[(1, "no: the member is id-4")])
        .on("two", &[(0, "id-4 is lost")]);
    let run = Run { blocks: 1..2, ..run_of(&PARSED_RULES, &|_| {}) };
    let observed = super::chapter(&chapter, &cluster, &run);
    let report = reports(&drifts(&chapter, &observed));
    assert!(report.contains("block b") && report.contains("+ [ID1] is lost"), "{report}");
    assert_eq!((drifts(&chapter, &observed).len(), observed.seen.len()), (1, 1));
}

#[test]
fn standard_error_is_shown_separately_on_request() {
    let text = "```console {node=h1 id=a stderr=split}\n$ one\nout\nstderr:\nerr\n```\n";
    let cluster = Fake::default().on("2>$t/2", &[(0, "out\nstderr:\nerr")]);
    let observed = run(&good(text), &cluster);
    assert_eq!(reports(&drifts(&good(text), &observed)), "");
    let noted = cluster.noted.lock().expect("not poisoned").join("\n");
    assert!(noted.contains("( cd /root && one\n) >$t/1"), "{noted}");
    // The fake cluster only logged the script. Now run that script in a real shell on this machine.
    // Check stdout, stderr, their order and the exit code.
    let home = noted.trim_start_matches("h1: ").replace("cd /root", "cd /");
    for (command, exit, wanted) in [
        ("(echo err >&2; printf out)", 0, "out\nstderr:\nerr\n"),
        ("(echo out; exit 3)", 3, "out\n"),
        ("cat <<END >&2\nerr\nEND", 0, "stderr:\nerr\n"),
    ] {
        let script = home.replace("&& one\n", &format!("&& {command}\n"));
        let shell = std::process::Command::new("sh").arg("-c").arg(&script).output();
        let shell = shell.expect("a shell");
        assert_eq!(String::from_utf8_lossy(&shell.stdout), wanted, "{script}");
        assert_eq!(shell.status.code(), Some(exit), "{script}");
    }
}

#[test]
fn provenance_page_shows_the_last_full_run() {
    let chapter = good("# How\n```table {provenance}\n```\n");
    let files = BTreeMap::new();
    let record = renew::record(&chapter, &BTreeMap::new(), &ChapterRecord::default(), &files);
    let sources = Sources::of(&record, &files, &PARSED_RULES);
    let page = chapter::page(&chapter, &sources).expect("renders");
    assert!(page.contains("not checked again"), "{page}");
    let one = |name: &str, value: &str| BTreeMap::from([(name.to_owned(), value.to_owned())]);
    let stamp = Stamp {
        commit: "0123456789abcdef".into(),
        versions: one("engine", "20.10.24, API 1.41"),
        digests: one("etcd", "aa11"),
        not_run: one("book/src/a.md:9", "needs <two> machines"),
        chapters: BTreeMap::from([("backup".to_owned(), 7.25)]),
        image: "debian-13".into(),
        faults: vec!["partition by routes".into()],
        ..Stamp::default()
    };
    let page = chapter::page(&chapter, &Sources { stamp: Some(&stamp), ..sources });
    let page = page.expect("renders");
    for part in [
        "<td><code>0123456789abcdef</code></td>",
        "<td>engine</td><td>20.10.24, API 1.41</td>",
        "<td>SHA-256 of etcd</td><td><code>aa11</code></td>",
        "<td>not run: book/src/a.md:9</td><td>needs &lt;two&gt; machines</td>",
        "<td>backup</td><td>7.2 s</td>",
        "partition by routes",
    ] {
        assert!(page.contains(part), "{part} is not in {page}");
    }
    let wrong = chapter_problems("```table {provenance}\nx\n```\n");
    assert!(wrong[0].contains("the build writes it"), "{wrong:?}");
}

#[test]
fn first_bless_captures_from_unexpected_output() {
    let chapter = good(
        "```console {node=h1 id=a capture='WORD:word (.*)'}\n$ one\n```\n\
         ```console {node=h1 id=b}\n$ two ${WORD}\n```\n\
         ```console {node=h1 id=c capture='NONE:no (.*)'}\n$ three\n```\n",
    );
    let cluster = Fake::default().on("one", &[(0, "the word 5.1")]).on("three", &[(0, "some")]);
    let policy = &Policy { stop: Stop::Never, ..Policy::default() };
    let run = Run { policy, ..run_of(&PARSED_RULES, &|_| {}) };
    let observed = super::chapter(&chapter, &cluster, &run);
    let noted = cluster.noted.lock().expect("not poisoned").clone();
    assert!(noted.iter().any(|text| text.ends_with("two 5.1")), "{noted:?}");
    // In the third block, the `capture` pattern does not match the output. The runner reports this
    // error even in a run that never stops, as that of `accept`.
    let trouble = observed.seen[&2].trouble.as_deref();
    assert_eq!(trouble, Some("the output has no match for `capture=NONE`"));
}

/// A page whose only block saves this text in `/a`.
fn saving_page(how: &str, text: &str) -> Chapter {
    let text = format!("<!-- quorate: -->\n<!-- quorate: file to=/a {how} -->\n```\n{text}```\n");
    crate::document::marks::read("p.md", &text, &|_| Err(io::ErrorKind::NotFound.into())).unwrap()
}

/// The text of the last upload.
fn last_upload(cluster: &Fake) -> String {
    let noted = cluster.noted.lock().unwrap();
    let uploads = noted.iter().filter_map(|text| text.strip_prefix("h1: /")?.split_once(" = "));
    uploads.map(|(_, text)| text.to_owned()).next_back().unwrap()
}

#[test]
fn dots_in_a_part_of_a_file_are_not_saved() {
    for (how, expected) in [
        ("append", "a = 1\n"),
        ("replace", "a = 1\n"),
        ("replace='^a'", "a = 1\n"),
        ("", "...\na = 1\n  ...\n"),
    ] {
        let cluster = Fake::default().on("cat '/a'", &[(0, "a = 0")]);
        run(&saving_page(how, "...\na = 1\n  ...\n"), &cluster);
        assert_eq!(last_upload(&cluster), expected, "{how}");
    }
}

#[test]
fn going_back_undoes_the_edit_of_a_file() {
    for how in ["append", "replace"] {
        let cluster = Fake::default().on("cat '/a'", &[(0, "a = 0")]);
        let mut left = Vec::new();
        let page = saving_page(how, "a = 1\n");
        super::resume(&page, &cluster, &run_of(&PARSED_RULES, &|_| {}), &mut left);
        super::go_back(&cluster, &mut left, 0).unwrap();
        assert_eq!(last_upload(&cluster), "a = 0\n", "{how}");
    }
}
