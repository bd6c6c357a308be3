//! Table-driven tests and property tests of the chapter parser.

use std::sync::Arc;
use std::time::Duration;

use proptest::prelude::*;

use super::{Action, At, Chapter, Made, Mode, Place, Problem, Source, attributes, header};
use crate::document::{self};
use crate::record;
use lab::paths;

const HEAD: &str = "<!-- quorate: nodes = 3 -->";

/// Parses `text` as a chapter. A valid header is prepended, so `text` starts at line 2.
pub(crate) fn chapter(text: &str) -> Result<Chapter, Vec<String>> {
    with_header(HEAD, text)
}

/// Like [`chapter`], for version 2 on the nodes `web` and `db`.
pub(crate) fn second_version(text: &str) -> Result<Chapter, Vec<String>> {
    with_header("<!-- quorate: language = 2, nodes = ['web', 'db'] -->", text)
}

fn with_header(head: &str, text: &str) -> Result<Chapter, Vec<String>> {
    let lines: Vec<String> = [head].into_iter().chain(text.lines()).map(str::to_owned).collect();
    let file: Arc<str> = Arc::from("c.md");
    let origins = (1..=lines.len()).map(|line| At { file: file.clone(), line }).collect();
    document::chapter("c", Source { lines, origins, ..Source::default() }, &toml::Table::new())
        .map_err(|problems| problems.iter().map(Problem::to_string).collect())
}

#[test]
fn console_block_is_parsed_with_all_its_parts() {
    let text = "Words.\n\n```console {node=h1,h2 id=two exit=1 eventually=15s}\n$ cat <<EOF\n\
                > text\n> EOF\ntext\n...\n```\n";
    let chapter = chapter(text).expect("good");
    let block = &chapter.blocks[0];
    assert_eq!(block.place, Place::Nodes(vec!["h1".into(), "h2".into()]));
    assert_eq!((block.at.line, block.id.as_deref()), (4, Some("two")));
    let Action::Console(console) = &block.action else { panic!("no console: {block:?}") };
    assert_eq!(console.eventually, Some(Duration::from_secs(15)));
    assert_eq!(console.steps.len(), 1);
    assert_eq!(console.steps[0].command, "cat <<EOF\ntext\nEOF");
    assert_eq!(console.steps[0].expected, ["text", "..."]);
    assert_eq!(console.steps[0].exit, Some(1));
    assert_eq!(chapter.source.lines[console.steps[0].first], "text");
}

#[test]
fn block_in_a_list_is_read_and_blessed_with_its_indentation() {
    let text = "1. Greet:\n\n   ```console {node=h1 id=a}\n   $ echo hi\n    ho\n   ```\n";
    let chapter = chapter(text).expect("good");
    let Action::Console(console) = &chapter.blocks[0].action else { panic!("no console") };
    assert_eq!(console.steps[0].command, "echo hi");
    assert_eq!(console.steps[0].expected, [" ho"]);
    let lines = ["hi", "", "```"].map(str::to_owned).to_vec();
    let step = record::StepRecord { command: "echo hi".into(), lines, ..Default::default() };
    let seen = crate::record::Seen { steps: vec![step], ..Default::default() };
    let edits = crate::judge::accept::edits(&chapter, &[(0, seen)].into(), &[].into());
    assert_eq!(edits[0].lines, ["   hi", "", "   {{re: ```}}"]);
}

#[test]
fn exit_attribute_is_for_the_last_command() {
    let text = "```console {node=h1 id=x exit=any}\n$ false\n? 1\n$ true\n$ ls\nfile\n```\n";
    let chapter = chapter(text).expect("good");
    let Action::Console(console) = &chapter.blocks[0].action else { panic!("no console") };
    let exits: Vec<Option<i64>> = console.steps.iter().map(|step| step.exit).collect();
    assert_eq!(exits, [Some(1), Some(0), None]);
}

#[test]
fn a_block_shows_a_part_of_the_schema_or_a_graph() {
    let text = "```table {schema=rule node=h1 id=a}\n```\n\
                ```diagram {graph=site.yaml node=h1 id=b caption=\"all\"}\n```\n";
    let chapter = chapter(text).expect("good");
    let Action::Made { made, .. } = &chapter.blocks[0].action else { panic!("nothing made") };
    assert_eq!(*made, Made::Fields("rule".into()));
    let Action::Made { made, caption } = &chapter.blocks[1].action else { panic!("no picture") };
    assert_eq!((made, caption.as_str()), (&Made::Graph("site.yaml".into()), "all"));
}

#[test]
fn table_of_commands_is_not_part_of_the_prose() {
    let text = "<!-- quorate:\n```table {commands node=h1 id=a}\n```\n-->\n|`new`|Write|\n\nText\n";
    let chapter = chapter(text).expect("good");
    assert!(matches!(chapter.blocks[0].action, Action::Made { made: Made::Commands, .. }));
    assert!(!chapter.source.text().contains("`new`"));
}

#[test]
fn background_command_can_be_stopped() {
    let text = "```console {node=h1 id=a bg=agent}\n$ quorate run empty\nstarted\n```\n\
                ```console {node=h1 id=b stop=agent signal=TERM exit=any}\nstopped\n```\n";
    let chapter = chapter(text).expect("good");
    let Action::Console(console) = &chapter.blocks[1].action else { panic!("no console") };
    assert_eq!(console.mode, Mode::Stop { name: "agent".into(), signal: "TERM".into() });
    assert_eq!(console.steps[0].expected, ["stopped"]);
}

#[test]
fn every_mistake_is_reported_with_its_line() {
    let block = |head: &str, body: &str| format!("```console {{{head}}}\n{body}\n```\n");
    for (text, expected) in [
        (
            block("node=h1 id=a ext=1", "$ ls"),
            "c.md:2: unknown attribute `ext`; did you mean `exit`",
        ),
        (block("node=h1", "$ ls"), "c.md:2: the block has no id"),
        (block("id=a", "$ ls"), "c.md:2: the block has neither `host` nor `node=`"),
        (block("host node=h1 id=a", "$ cargo xtask x"), "both `host` and `node=`"),
        (block("host id=a", "$ rm -r /"), "a host block may run only `cargo xtask ...`"),
        (block("node=h4 id=a", "$ ls"), "c.md:2: no node `h4`: the chapter has h1 to h3"),
        (block("node=h1 id=A", "$ ls"), "id `A`: only a-z, 0-9 and - are allowed"),
        (block("node=h1 id=a", "ls"), "must start with `$ `"),
        (block("node=h1 id=a exit=x", "$ ls"), "`exit=x` is neither a number nor `any`"),
        (block("node=h1 id=a timeout=5x", "$ ls"), "attribute `timeout`: "),
        (block("node=h1 id=a match=exakt", "$ ls"), "`exakt`; did you mean `exact`?"),
        (block("node=h1 id=a eventually=5s exit=any", "$ ls"), "would match at once"),
        (block("node=h1 id=a eventually=5s", "$ ls\n$ ls"), "need exactly one command"),
        (block("node=h1 id=a", "$ ls\nx\n{{re: ( }}"), "c.md:5: bad regular expression"),
        (block("node=h1 id=a stop=x", "out"), "unknown bg name `x`"),
        (
            block("host id=a stderr=drop", "$ cargo xtask x"),
            "`stderr` and `tty` work only for commands",
        ),
        (block("node=h1 id=a stderr=split tty=80x24", "$ ls"), "with `bg`, `stop` or `tty`"),
        (block("node=h1 id=a bg=x stderr=split", "$ ls"), "with `bg`, `stop` or `tty`"),
        (block("node=h1 id=a caption=x", "$ ls"), "`caption` has no meaning in this block"),
        (block("norun", "$ ls"), "`norun` needs `reason="),
        ("```console\n$ ls\n```\n".into(), "c.md:2: a console block needs `{node="),
        ("```console {node=h1 id=a}\n$ ls\n".into(), "c.md:2: the code block is not closed"),
        ("> ```console {node=h1 id=a}\n> $ ls\n> ```\n".into(), "cannot be in a quotation"),
        ("x\n\n    ```console {node=h1 id=a}\n    ```\n".into(), "c.md:4: Markdown does not read"),
        ("x\n    ```console\n    $ ls\n    ```\n".into(), "c.md:3: Markdown does not read"),
        (format!("<details>\n{}", block("node=h1 id=a", "$ ls")), "c.md:3: Markdown does not read"),
        (format!("<!--\n{}-->", block("node=h1 id=a", "$ ls")), "c.md:3: Markdown does not read"),
        (format!("```text\n{}", block("node=h1 id=a", "$ ls")), "c.md:3: this block is inside"),
        (format!("~~~text\n{}", block("node=h1 id=a", "$ ls")), "c.md:3: this block is inside"),
        ("```console,node=h1,id=a\n$ ls\n```\n".into(), "c.md:2: a console block needs `{node="),
        ("```sh node=h1 id=a\n$ ls\n```\n".into(), "c.md:2: a console block needs `{node="),
        ("```Console\n$ ls\n```\n".into(), "c.md:2: a console block needs `{node="),
        ("Run this: ```console {node=h1 id=a}\n".into(), "c.md:2: Markdown does not read"),
        ("{{ #include steps.md }}\n".into(), "c.md:2: `{{#include}}` of Markdown must stand"),
        ("- {{#include steps.md}}\n".into(), "c.md:2: `{{#include}}` of Markdown must stand"),
        ("```yaml {file=a.yaml}\n```sh\n```\n".into(), "the block is not closed"),
        ("```yaml {file=a.yaml to=/x}\n```\n".into(), "`to` needs `node=`"),
        ("```yaml {file=../a.yaml}\n```\n".into(), "without `..`"),
        ("```yaml {file=a.yaml lines=3..1}\n```\n".into(), "`lines` must be FIRST..LAST"),
        ("<!-- quorate: nodes = 1 -->\n".into(), "c.md:2: a chapter header must be on the first"),
        ("x\n<!-- quorate: nodes = 1 -->\n".into(), "c.md:3: a chapter header must be on the"),
    ] {
        let problems = chapter(&text).expect_err(&text);
        assert!(problems.iter().any(|p| p.contains(expected)), "{text}{problems:?}");
    }
}

#[test]
fn a_chapter_may_show_how_a_chapter_is_written() {
    let text = "````text\n<!-- quorate: nodes = 1 -->\n```console {node=h9}\n$ ls\n```\n````\n";
    assert!(chapter(text).expect("good").blocks.is_empty());
}

#[test]
fn an_id_is_unique_in_the_book() {
    let text = "```console {node=h1 id=a}\n$ ls\n```\n";
    let one = chapter(text).expect("good");
    let problems = document::duplicate_ids(&[one.clone(), one]);
    assert_eq!(problems[0].to_string(), "c.md:2: duplicate id `a`, first at c.md:2");
}

#[test]
fn file_block_has_source_node_and_target() {
    let text = "```yaml {file=examples/a/b.yaml node=h1 to=/etc/x.yaml lines=2..5}\n```\n";
    let chapter = chapter(text).expect("good");
    let Action::File(shown) = &chapter.blocks[0].action else { panic!("no file") };
    assert_eq!(shown.lines, Some((2, 5)));
    assert_eq!(shown.to.as_deref(), Some("/etc/x.yaml"));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(400))]
    // tier: repeat with PROPTEST_CASES=10000
    #[test]
    fn no_text_makes_the_reader_panic(
        text in "(```|~~~|console|yaml| |\\{|\\}|node=h1|id=a|bg=b|stop=b|file=x|exit=1|\"|\n|\\$ \
        ls|> x|\\? 1|\\.\\.\\.|\\{\\{re:|é|- |\t){0,40}"
    ) {
        let _any = chapter(&text);
    }

    #[test]
    fn any_change_inside_a_fence_changes_its_digest(word in "[a-z]{1,8}", other in "[a-z]{1,8}") {
        prop_assume!(word != other);
        let digest = |word: &str| {
            let text = format!("```console {{node=h1 id=a}}\n$ echo {word}\n{word}\n```\n");
            chapter(&text).expect("good").blocks[0].digest.clone()
        };
        prop_assert_ne!(digest(&word), digest(&other));
    }
}

#[test]
fn reference_page_has_every_word_of_the_language() {
    let page = std::fs::read_to_string(paths::root().join("book/authors/src/reference.md"));
    let page = page.expect("the page is there");
    let mut first = page.lines().filter_map(|line| line.strip_prefix("| "));
    let named: Vec<&str> = first.by_ref().filter_map(|row| row.split(" | ").next()).collect();
    let has = |word: &str| {
        let forms = [format!("`{word}`"), format!("`{word}=")];
        named.iter().any(|cell| forms.iter().any(|form| cell.contains(form)))
    };
    // Skip `reason`: the book's attribute table describes it in the row for `norun`.
    let words = attributes::KNOWN.iter().filter(|word| **word != "reason");
    for word in words.chain(&header::KEYS) {
        assert!(has(word), "`{word}` has no row");
    }
    let known = |cell: &&&str| {
        let word = cell.trim_start_matches('`').split(['=', '`']).next().unwrap_or_default();
        attributes::KNOWN.contains(&word) || header::KEYS.contains(&word)
    };
    assert!(named.iter().filter(known).count() >= 35, "{named:?}");
}

#[test]
fn mistakes_of_version_2_are_found_before_anything_runs() {
    const KILL: &str = "```text {event=\"kill web\"}\n```\n";
    for (text, expected) in [
        (format!("{KILL}```console\n$ ls\n```"), "c.md:4: `web` is off since c.md:2; use another"),
        (KILL.replace("web", "wbe"), "no node `wbe`: the chapter has web, db"),
        (KILL.replace("kill", "explode"), "attribute `event`: "),
        ("```console {host}\n$ cargo xtask doctor\n```".into(), "only under `cargo xtask book`"),
        ("```text {file=a to=/a mode=9}\n```".into(), "`mode` must be three or four octal"),
        ("```diagram {picture}\nweb -> wbe\n```".into(), "c.md:3: "),
    ] {
        let problems = second_version(&text).expect_err(&text);
        assert!(problems[0].contains(expected), "{text}: {problems:?}");
    }
    assert!(chapter(KILL).unwrap_err()[0].contains("`event` needs `language = 2`"));
}

#[test]
fn block_for_all_nodes_leaves_out_those_that_are_off() {
    let text = "```text {event=\"kill web\"}\n```\n```console {node=all}\n$ ls\n```\n";
    assert_eq!(second_version(text).unwrap().blocks[1].place, Place::Nodes(vec!["db".into()]));
}

#[test]
fn include_inside_a_line_is_reported() {
    let problems = second_version("See {{#include c.txt}}.\n").unwrap_err();
    assert!(problems[0].starts_with("c.md:2: this page can only include"), "{problems:?}");
}

#[test]
fn control_characters_in_a_problem_are_escaped() {
    let problems = with_header("<!-- quorate: \"\\u001bc\" = 1 -->", "").unwrap_err();
    assert_eq!(problems, ["c.md:1: unknown header key `\\u{1b}c`"]);
}
