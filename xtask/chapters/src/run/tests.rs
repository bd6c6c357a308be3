//! Tests how a chapter is run, compared, recorded and rendered. The tests use a fake cluster.

use std::collections::BTreeMap;
use std::io;
use std::sync::{LazyLock, Mutex};
use std::time::Duration;

use proptest::prelude::*;

use super::{Cluster, RunOptions};
use crate::document::tests::chapter;
use crate::document::{Block, Chapter, edit, sum};
use crate::judge::accept::{self, renew};
use crate::judge::{Drift, Policy, Stop, stale};
use crate::project::provenance::Stamp;
use crate::record::{self, ChapterRecord, ChapterResult, FileRecord, Files};
use crate::render::chapter::Sources;
use crate::render::page::tests::built;
use lab::{Output, Process};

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
    fn exec(&self, node: &str, script: &str, _: Duration) -> anyhow::Result<Output> {
        let mut output = self.answer(node, script);
        let path = script.strip_prefix("sha256sum ").map(|word| word.trim_matches('\''));
        if let (Some(path), true) = (path, output.lines.is_empty()) {
            let (noted, begin) = (self.noted.lock(), format!("{node}: {path} = "));
            let noted = noted.expect("not poisoned");
            let bytes = noted.iter().rev().find_map(|text| text.strip_prefix(&begin));
            output.lines.extend(bytes.map(|bytes| format!("{}  {path}", sum(bytes.as_bytes()))));
        }
        Ok(output)
    }
    fn spawn(
        &self,
        _: &str,
        _: &str,
        _: &[String],
        _: lab::Attachment<'_>,
    ) -> anyhow::Result<Process> {
        anyhow::bail!("the tests with containers have shells")
    }
    fn cause(&self, _event: &lab::Event) -> anyhow::Result<()> {
        anyhow::bail!("the tests with containers have events")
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
        Ok(self.answer("host", &words.join(" ")))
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

fn run_of<'a>(progress: &'a dyn Fn(&Block)) -> RunOptions<'a> {
    static POLICY: LazyLock<Policy> = LazyLock::new(Policy::default);
    RunOptions {
        read: &read,
        policy: &POLICY,
        blocks: 0..usize::MAX,
        progress,
        finished: &|_, _| {},
    }
}

fn run(chapter: &Chapter, cluster: &Fake) -> ChapterResult {
    super::chapter(chapter, cluster, &run_of(&|_| {}))
}

fn drifts(chapter: &Chapter, observed: &ChapterResult) -> Vec<Drift> {
    Policy::default().judge(chapter, observed).drifts
}

/// The fake cluster has no shells, so the commands go to its toolkit.
fn good(text: &str) -> Chapter {
    let text = text.replace("@run ", "@run host ").replace("\n$ ", "\n$ cargo xtask ");
    chapter(&text).expect("a good chapter")
}

fn reports(drifts: &[Drift]) -> String {
    drifts.iter().map(Drift::report).collect()
}

#[test]
fn matching_output_is_redacted_across_blocks() {
    let chapter = good(
        "@run id=a\n```console\n$ one 10.91.1.11\nmember [ID1] of 10.91.1.11\n```\n\
         @run id=b\n```console\n$ two\nthis is [ID2], and that is [ID1]\n```\n",
    );
    let cluster = Fake::default()
        .on("one 10.91.7.11", &[(0, "member id-5 of 10.91.7.11")])
        .on("two", &[(0, "this is id-6, and that is id-5")]);
    let observed = run(&chapter, &cluster);
    assert_eq!(reports(&drifts(&chapter, &observed)), "");
    assert!(observed.matched_rules.contains("id"));
}

#[test]
fn difference_shows_its_place_and_ends_the_chapter() {
    let chapter = good(
        "Words.\n@run id=a\n```console\n$ cat f\nsame\nexported by h1\n```\n\
         @run id=b\n```console\n$ other\n```\n",
    );
    let cluster = Fake::default().on("cat f", &[(0, "same\nexported by node h1")]);
    let observed = run(&chapter, &cluster);
    let report = reports(&drifts(&chapter, &observed));
    for part in [
        "drift  c.md:7  block a  on host  (exit 0, ",
        "    5 | $ cargo xtask cat f\n    6   same\n    7 - exported by h1\n",
        "by h1\n      + exported by node h1\n",
        "is right: cargo xtask book accept --chapter c",
    ] {
        assert!(report.contains(part), "{part:?} is not in\n{report}");
    }
    assert_eq!(observed.blocks.len(), 1, "the second block was not run");
}

#[test]
fn another_exit_code_and_a_timeout_are_drifts() {
    let chapter = good("@run id=a exit=1\n```console\n$ fail\nno\n```\n");
    let observed = run(&chapter, &Fake::default().on("fail", &[(2, "no")]));
    assert!(reports(&drifts(&chapter, &observed)).contains("exit 2 instead of 1"));
    let observed = run(&chapter, &Fake::default().on("fail", &[(137, "TIMEOUT")]));
    assert!(reports(&drifts(&chapter, &observed)).contains("timed out after 1m"));
}

#[test]
fn eventually_repeats_until_the_output_matches() {
    let text = "@run id=a eventually=5s\n```console\n$ cat f\nthere\n```\n";
    let cluster = Fake::default().on("cat f", &[(1, "id-1 none"), (1, "none"), (0, "there")]);
    let observed = run(&good(text), &cluster);
    assert_eq!(reports(&drifts(&good(text), &observed)), "");
    assert_eq!(observed.blocks[&0].steps[0].lines, ["there"]);
    assert!(
        observed.matched_rules.is_empty(),
        "output of failed attempts uses no placeholder number"
    );
    let late = text.replace("5s", "5ms");
    let observed = run(&good(&late), &Fake::default().on("cat f", &[(0, "never")]));
    assert_eq!(drifts(&good(&late), &observed).len(), 1);
}

#[test]
fn eventually_repeats_only_the_command_that_differs() {
    for text in [
        "```console\n$ join\njoined\n$ list\ntwo\n$ leave\n```\n",
        "```console\n$ join\n$ list\n```\n@expect [\"joined\", \"two\"]\n",
    ] {
        let chapter = good(&format!("@run eventually\n{text}"));
        let cluster =
            Fake::default().on("join", &[(0, "joined")]).on("list", &[(0, "one"), (0, "two")]);
        assert_eq!(reports(&drifts(&chapter, &run(&chapter, &cluster))), "");
        let asked = cluster.noted.lock().unwrap().join(" ").replace("host: ", "");
        assert_eq!(asked.trim_suffix(" leave"), "join list list", "{text}");
    }
}

#[test]
fn eventually_goes_back_to_the_wrong_part_of_an_output() {
    let chapter = good("@run eventually\n```console\n$ a\n$ b\n```\n@expect [\"1\", \"2\"]\n");
    let cluster = Fake::default().on("a", &[(0, "0"), (0, "1")]).on("b", &[(0, "2")]);
    assert_eq!(reports(&drifts(&chapter, &run(&chapter, &cluster))), "");
}

#[test]
fn record_is_the_same_whichever_node_was_elected() {
    let chapter = good(
        "@run eventually capture='LEADER:leader (\\w+)'\n```console\n$ status\nleader [..]\n\
         h1 h2 h3\n```\n@run id=b\n```console\n$ kill ${LEADER}\nkilled ${LEADER}\n```\n\
         @file=x.yaml node=${LEADER} to=/x\n```yaml\n```\n",
    );
    let record = |leader: &str| {
        let cluster = Fake::default()
            .on(
                "status",
                &[(0, "leader none\nh1 h2 h3"), (0, &format!("leader {leader}\nh1 h2 h3"))],
            )
            .on(&format!("kill {leader}"), &[(0, &format!("killed {leader}"))]);
        let observed = run(&chapter, &cluster);
        assert_eq!(reports(&drifts(&chapter, &observed)), "");
        assert!(
            cluster.noted.lock().unwrap().iter().any(|it| it.starts_with(&format!("{leader}: /x")))
        );
        record::print(&renew::record(
            &chapter,
            &observed.blocks,
            &ChapterRecord::default(),
            &files(),
        ))
    };
    assert_eq!(record("h2"), record("h3"));
}

#[test]
fn host_blocks_run_toolkit_commands_with_local_names() {
    let chapter = good(
        "@run id=a\n```console\n$ cluster kill 'h 3'\nok\n```\n\
         @file=x.yaml node=h2 to=/etc/x.yaml\n```yaml\n```\n",
    );
    let cluster = Fake::default().on("cluster kill h 3", &[(0, "ok")]);
    assert_eq!(reports(&drifts(&chapter, &run(&chapter, &cluster))), "");
    let noted = cluster.noted.lock().expect("not poisoned").join("\n");
    assert!(noted.contains("h2: /etc/x.yaml = graph: x\nat: 10.91.7.11"), "{noted}");
}

#[test]
fn file_that_differs_in_the_node_is_reported() {
    let chapter = good("@file=x.yaml node=h1,h2 to=/etc/x.yaml\n```yaml\n```\n");
    assert_eq!(reports(&drifts(&chapter, &run(&chapter, &Fake::default()))), "");
    let other = Fake::default().on("sha256sum", &[(0, "00ff  /etc/x.yaml")]);
    let text = reports(&drifts(&chapter, &run(&chapter, &other)));
    assert!(
        text.contains("c.md:3") && text.contains("/etc/x.yaml in h1 differs from x.yaml"),
        "{text}"
    );
}

const BLESSED: &str = "@run id=a\n```console\n$ show\nhead [..]\n...\nlast\n```\n\
                       @file=x.yaml node=h1 to=/x\n```yaml\n```\n";

fn files() -> Files {
    BTreeMap::from([("x.yaml".to_owned(), FileRecord::of("graph: x\n"))])
}

/// Runs a chapter whose `show` command prints `output`, and returns the new record. Panics if
/// `accept` would have to edit the chapter's text.
fn recorded(chapter: &Chapter, output: &str, old: &ChapterRecord) -> ChapterRecord {
    let observed = run(chapter, &Fake::default().on("show", &[(0, output)]));
    assert_eq!(
        accept::edits(chapter, &observed.blocks, &observed.again),
        Vec::new(),
        "nothing to change"
    );
    renew::record(chapter, &observed.blocks, old, &files())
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
    let edits = accept::edits(&chapter, &observed.blocks, &observed.again);
    let text = chapter.source.text();
    let text = edit::apply(&text, &edits.iter().collect::<Vec<_>>());
    assert!(text.contains("show\nhead [..]\n...\nend\n```"), "{text}");
}

#[test]
fn output_with_another_exit_code_is_not_blessed() {
    let chapter = good(BLESSED);
    let observed = run(&chapter, &Fake::default().on("show", &[(6, "error: not ready")]));
    assert_eq!(accept::edits(&chapter, &observed.blocks, &observed.again), Vec::new());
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
    edited.blocks[0].steps[0].lines[0] = "y".into();
    assert!(
        differences(&edited, &chapter, files())
            .contains("c.md:3  block a  has a record that was edited")
    );
    let other = good(&BLESSED.replace("last", "end"));
    let text = differences(&record, &other, files());
    assert!(text.contains("was edited since"), "{text}");
    let changed = BTreeMap::from([("x.yaml".to_owned(), FileRecord::of("graph: y\n"))]);
    let text = differences(&record, &chapter, changed);
    assert!(text.contains("x.yaml:1") && text.contains("-graph: x"), "{text}");
    let without = good("@file=x.yaml node=h1 to=/x\n```yaml\n```\n");
    assert!(differences(&record, &without, files()).contains("no longer in the chapter"));
}

#[test]
fn the_page_shows_the_recorded_lines_and_no_pattern() {
    let chapter = good(&format!("# Title\n{BLESSED}"));
    let record = recorded(&chapter, "head <1> id-9\n\nx\nlast", &ChapterRecord::default());
    let files = files();
    let sources = Sources::of(&record, &files);
    let page = built(&chapter, &sources);
    assert!(!page.contains("[..]"), "{page}");
    let start = page.find("<code").and_then(|at| page[at..].find('>').map(|end| at + end + 1));
    let body = &page[start.expect("a block")..];
    let body = &body[..body.find("</code>").expect("closed")];
    let tags = regex::Regex::new("<[^>]*>").expect("good");
    let plain = tags.replace_all(body, "").replace("&lt;", "<").replace("&gt;", ">");
    assert_eq!(plain, "$ cargo xtask show\nhead <1> id-9\n...\nlast");
}

const MADE: &str = "@schema=rule id=rule\n@graph=x.yaml caption=\"all of it\"\n";

#[test]
fn generated_output_is_recorded_and_shown() {
    let chapter = good(MADE);
    let schema = r##"{"$defs": {"rule": {"properties": {"as": {"type": "string"}}}}}"##;
    let cluster = Fake::default()
        .on("quorate schema", &[(0, schema)])
        .on("cd /root && quorate graph x.yaml --format svg", &[(0, "<svg>10.91.7.11</svg>")]);
    let observed = run(&chapter, &cluster);
    assert_eq!(reports(&drifts(&chapter, &observed)), "");
    let record = renew::record(&chapter, &observed.blocks, &ChapterRecord::default(), &files());
    assert_eq!(record.blocks[0].steps[0].lines, ["as\tstring\t"]);
    assert_eq!(record.blocks[1].steps[0].lines, ["<svg>10.91.1.11</svg>"]);
    let files = files();
    let sources = Sources::of(&record, &files);
    let page = built(&chapter, &sources);
    for part in ["<code>as</code>", "data:image/svg+xml;base64,"] {
        assert!(page.contains(part), "{part} is not in {page}");
    }
    let none = Fake::default().on("quorate", &[(1, "error: no such file")]);
    assert!(reports(&drifts(&chapter, &run(&chapter, &none))).contains("block rule"));
}

proptest! {
    // tier: long
    #[test]
    #[ignore = "slow"]
    fn a_mutation_of_any_line_is_detected(
        lines in proptest::collection::vec("[a-z]{1,6}( [a-z]{1,6}){0,3}", 1..8),
        at in 0_usize..8,
        word in "[a-z]{1,6}",
    ) {
        let at = at % lines.len();
        let chapter = good(&format!("@run id=a\n```console\n$ \
        show\n{}\n```\n", lines.join("\n")));
        let output = |lines: &[String]| {
            run(&chapter, &Fake::default().on("show", &[(0, &lines.join("\n"))]))
        };
        prop_assert_eq!(reports(&drifts(&chapter, &output(&lines))), "");
        let mut other = lines.clone();
        other[at] = format!("{} {word}", other[at]);
        let observed = output(&other);
        prop_assert_eq!(drifts(&chapter, &observed).len(), 1);
        let expected = format!("c.md:{}", 5 + at);
        prop_assert_eq!(drifts(&chapter, &observed)[0].at.to_string(), expected);
        // `accept` writes the actual output into the chapter. A second `accept` must then find
        // nothing to edit.
        let edits = accept::edits(&chapter, &observed.blocks, &observed.again);
        let text = edit::apply(&chapter.source.text(), &edits.iter().collect::<Vec<_>>());
        let blessed = crate::document::tests::page(&text).unwrap();
        prop_assert_eq!(accept::edits(&blessed, &observed.blocks, &observed.again), Vec::new());
    }
}

#[test]
fn captured_value_is_recorded_by_its_name() {
    let text = "@run id=a capture='MEMBER:(id-[0-9]+)'\n```console\n$ one\nthe member is \
                [ID1]\n```\n@run id=b\n```console\n$ remove ${MEMBER} ${OTHER}\ngone\n```\n";
    let chapter = good(text);
    let cluster = Fake::default()
        .on("one", &[(0, "the member is id-7")])
        .on("remove id-7 ${OTHER}", &[(0, "gone")]);
    let observed = run(&chapter, &cluster);
    assert_eq!(reports(&drifts(&chapter, &observed)), "");
    assert_eq!(observed.blocks[&1].steps[0].command, "cargo xtask remove ${MEMBER} ${OTHER}");
    let nothing = Fake::default().on("one", &[(0, "the member is [ID1]")]);
    let report = reports(&drifts(&chapter, &run(&chapter, &nothing)));
    assert!(report.contains("the output has no match for `capture=MEMBER`"), "{report}");
}

#[test]
fn run_continues_after_the_unchanged_blocks() {
    let text = |last: &str| {
        format!(
            "@run id=a\n```console\n$ one\nthe member is [ID1]\n```\n\
             @run id=b\n```console\n$ {last}\nof the members [ID1] is before [ID2]\n```\n"
        )
    };
    let cluster = Fake::default()
        .on("one", &[(0, "the member is id-4")])
        .on("two", &[(0, "of the members id-4 is before id-9")]);
    let progress = |_: &Block| {};
    let run = run_of(&progress);
    let mut left = Vec::new();
    super::resume(&good(&text("none")), &cluster, &run, &mut left, None);
    assert_eq!(left.len(), 2);
    left.truncate(1);
    let observed = super::resume(&good(&text("two")), &cluster, &run, &mut left, None);
    assert_eq!(reports(&drifts(&good(&text("two")), &observed)), "");
    assert_eq!(observed.blocks.keys().copied().collect::<Vec<_>>(), [1]);
    let asked = cluster.noted.lock().expect("not poisoned").join("\n");
    assert_eq!(asked.matches("one").count() - asked.matches("none").count(), 1, "{asked}");
}

#[test]
fn earlier_blocks_run_without_a_comparison() {
    let chapter = good(
        "@run id=a\n```console\n$ one\nthe member is [ID1]\n```\n\
         @run id=b\n```console\n$ two\n[ID1] is left\n```\n",
    );
    let cluster = Fake::default()
        .on("one", &[(0, "no: the member is id-4")])
        .on("two", &[(0, "id-4 is lost")]);
    let run = RunOptions { blocks: 1..2, ..run_of(&|_| {}) };
    let observed = super::chapter(&chapter, &cluster, &run);
    let report = reports(&drifts(&chapter, &observed));
    assert!(report.contains("block b") && report.contains("+ [ID1] is lost"), "{report}");
    assert_eq!((drifts(&chapter, &observed).len(), observed.blocks.len()), (1, 1));
}

#[test]
fn provenance_page_shows_the_last_full_run() {
    let chapter = good("# How\n@provenance\n");
    let files = BTreeMap::new();
    let record = renew::record(&chapter, &BTreeMap::new(), &ChapterRecord::default(), &files);
    let sources = Sources::of(&record, &files);
    let page = built(&chapter, &sources);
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
    let page = built(&chapter, &Sources { stamp: Some(&stamp), ..sources });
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
}

#[test]
fn first_bless_captures_from_unexpected_output() {
    let chapter = good(
        "@run id=a capture='WORD:word (.*)'\n```console\n$ one\n```\n\
         @run id=b\n```console\n$ two ${WORD}\n```\n\
         @run id=c capture='NONE:no (.*)'\n```console\n$ three\n```\n",
    );
    let cluster = Fake::default().on("one", &[(0, "the word 5.1")]).on("three", &[(0, "some")]);
    let policy = &Policy { stop: Stop::Never, ..Policy::default() };
    let run = RunOptions { policy, ..run_of(&|_| {}) };
    let observed = super::chapter(&chapter, &cluster, &run);
    let noted = cluster.noted.lock().expect("not poisoned").clone();
    assert!(noted.iter().any(|text| text.ends_with("two 5.1")), "{noted:?}");
    // In the third block, the `capture` pattern does not match the output. The runner reports this
    // error even in a run that never stops, as that of `accept`.
    let abort_reason = observed.blocks[&2].abort_reason.as_deref();
    assert_eq!(abort_reason, Some("the output has no match for `capture=NONE`"));
}

/// A page whose only block saves this text in `/a`.
fn saving_page(how: &str, text: &str) -> Chapter {
    let text = format!("<!-- quorate: -->\n<!-- quorate: file to=/a {how} -->\n```\n{text}```\n");
    crate::document::directives::read("p.md", &text, &|_| Err(io::ErrorKind::NotFound.into()))
        .unwrap()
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
        super::resume(&page, &cluster, &run_of(&|_| {}), &mut left, None);
        super::rewind(&cluster, &mut left, 0).unwrap();
        assert_eq!(last_upload(&cluster), "a = 0\n", "{how}");
    }
}
