//! Table-driven tests and property tests of the chapter parser.

use std::time::Duration;

use super::directives;
use super::notation::DIRECTIVES;
use super::{Action, Chapter, Made, Mode, Place, Problem, header};
use lab::paths;

/// Reads a recorded chapter on three nodes with an agent. `text` starts at line 2.
pub(crate) fn chapter(text: &str) -> Result<Chapter, Vec<String>> {
    page(&format!("@nodes = 3, agent = 'auto'\n{text}"))
}

/// Like [`chapter`], on the nodes `web` and `db` without an agent.
pub(crate) fn on_machines(text: &str) -> Result<Chapter, Vec<String>> {
    page(&format!("@nodes = ['web', 'db']\n{text}"))
}

/// Reads a recorded chapter. A line that starts with `@` is a comment for the checker.
pub(crate) fn page(text: &str) -> Result<Chapter, Vec<String>> {
    let line = |line: &str| match line.strip_prefix('@') {
        Some(directive) => format!("<!-- quorate: {directive} -->\n"),
        None => format!("{line}\n"),
    };
    let read = |path: &str| match path {
        "redactions.toml" => Ok(RULES.to_owned()),
        _ => Err(std::io::ErrorKind::NotFound.into()),
    };
    match directives::read("c.md", &text.lines().map(line).collect::<String>(), &read) {
        Ok(chapter) => Ok(Chapter { name: "c".to_owned(), is_recorded: true, ..chapter }),
        Err(problems) => Err(problems.iter().map(Problem::to_string).collect()),
    }
}

const RULES: &str = "[[rule]]\nname = 'id'\nregex = '(id-[0-9]+)'\nstem = 'ID'\nnumbered = true\n";

#[test]
fn console_block_is_parsed_with_all_its_parts() {
    let text = "Words.\n\n@run node=h1,h2 id=two exit=1 eventually=15s\n```console\n\
                $ cat <<EOF\n> text\n> EOF\ntext\n...\n```\n";
    let chapter = chapter(text).expect("good");
    let block = &chapter.blocks[0];
    assert_eq!(block.place, Place::Nodes(vec!["h1".into(), "h2".into()]));
    assert_eq!((block.at.line, block.id.as_deref()), (5, Some("two")));
    let Action::Console(console) = &block.action else { panic!("no console: {block:?}") };
    assert_eq!(console.eventually, Some(Duration::from_secs(15)));
    assert_eq!(console.steps.len(), 1);
    assert_eq!(console.steps[0].command, "cat <<EOF\ntext\nEOF");
    assert_eq!(console.steps[0].expected, ["text", "..."]);
    assert_eq!(console.steps[0].exit, Some(1));
    assert_eq!(chapter.source.lines[console.steps[0].first], "text");
}

#[test]
fn list_in_exit_gives_each_command_its_code() {
    let chapter = chapter("@run exit=1,0,any\n```console\n$ false\n$ true\n$ ls\n```\n").unwrap();
    let exits = chapter.blocks[0].console().unwrap().steps.iter().map(|step| step.exit);
    assert_eq!(Vec::from_iter(exits), [Some(1), Some(0), None]);
}

#[test]
fn a_block_shows_a_part_of_the_schema_or_a_graph() {
    let text = "@schema=rule\n|`a`|b|\n\n@graph=site.yaml caption=\"all\"\n";
    let chapter = chapter(text).expect("good");
    let Action::Made { made, .. } = &chapter.blocks[0].action else { panic!("nothing made") };
    assert_eq!(*made, Made::Fields("rule".into()));
    let Action::Made { made, caption } = &chapter.blocks[1].action else { panic!("no picture") };
    assert_eq!((made, caption.as_str()), (&Made::Graph("site.yaml".into()), "all"));
    assert!(!chapter.prose().concat().contains("`a`"), "the table is no prose");
}

#[test]
fn background_command_can_be_stopped() {
    let text = "@run bg=agent\n```console\n$ quorate run empty\nstarted\n```\n\
                @stop agent signal=TERM exit=any\n@output\n```\nstopped\n```\n";
    let chapter = chapter(text).expect("good");
    let Action::Console(console) = &chapter.blocks[1].action else { panic!("no console") };
    assert_eq!(console.mode, Mode::Stop { name: "agent".into(), signal: "TERM".into() });
    assert_eq!(console.steps[0].expected, ["stopped"]);
}

#[test]
fn every_mistake_is_reported_with_its_line() {
    let block = |words: &str, body: &str| format!("@run {words}\n```console\n{body}\n```\n");
    for (text, expected) in [
        (block("host node=h1", "$ cargo xtask x"), "both `host` and `node=`"),
        (block("host", "$ rm -r /"), "a host block may run only `cargo xtask ...`"),
        (block("node=h4", "$ ls"), "c.md:2: no node `h4`: the chapter has h1 to h3"),
        (block("id=A", "$ ls"), "id `A`: only a-z, 0-9 and - are allowed"),
        (block("id=a id=b", "$ ls"), "word `id` appears twice"),
        (block("exit=x", "$ ls"), "`exit=x` is neither a number nor `any`"),
        (block("exit=0,1", "$ ls"), "one code for each command"),
        (block("timeout=5x", "$ ls"), "word `timeout`: "),
        (block("match=exakt", "$ ls"), "`exakt`; did you mean `exact`?"),
        (block("eventually=5s exit=any", "$ ls"), "would match at once"),
        (block("", "$ ls\nx\n{{re: ( }}"), "c.md:6: bad regular expression"),
        (block("", "$ ls\nx") + r#"@expect ["y [..]"]"#, "c.md:7: `y [..]` matches no further"),
        (block("host stderr=drop", "$ cargo xtask x"), "`stderr` and `tty` work only for"),
        (block("stderr=split tty=80x24", "$ ls"), "with `bg`, `stop`, `tty`"),
        (block("capture=x:(a)", "$ ls"), "NAME may contain only"),
        (block("capture=X:(a)(b)", "$ ls"), "at most one group"),
        (block("tty=80", "$ ls"), "`tty` must be WIDTHxHEIGHT"),
        ("@file=a lines=3..1\n```\n```\n".into(), "`lines` must be FIRST..LAST"),
        ("@file=a to=/a mode=9 hide".into(), "`mode` must be three or four octal"),
        ("@event explode h1".into(), "`event`: "),
    ] {
        let problems = chapter(&text).expect_err(&text);
        assert!(problems.iter().any(|p| p.contains(expected)), "{text}{problems:?}");
    }
    let problems = on_machines(&block("host", "$ cargo xtask doctor")).unwrap_err();
    assert!(problems[0].contains("only under `cargo xtask book`"), "{problems:?}");
}

#[test]
fn old_braces_are_refused_and_those_of_a_generator_stay() {
    for (info, is_refused) in [
        ("console {norun reason=\"a\"}", true),
        ("console {id=a}", true),
        ("sh {title=\"a\" node=h1}", true),
        ("yaml {file=a.yaml}", true),
        ("sh {title=\"the host is\"}", false),
        ("sh {id=\"a\" .copy}", false),
        ("js {1,3}", false),
        ("{graph} a", false),
    ] {
        let problems = chapter(&format!("```{info}\nls\n```\n")).err().unwrap_or_default();
        assert_eq!(problems.concat().contains("convert`"), is_refused, "{info}: {problems:?}");
    }
    assert!(chapter("````text\n```console {node=h9}\n$ ls\n```\n````\n").is_ok());
}

#[test]
fn declared_fences_run_and_all_others_but_data_are_counted() {
    let text = "@fences = { command = 'run', result = 'output', file = 'file' }\n\
                ```command\na\n```\n```result\nb\n```\n```file {title=\"/etc/c\"}\nc\n```\n\
                ```file\nd\n```\n```other\ne\n```\n```text\nf\n```\n```yaml\ng\n```\n";
    let page = page(text).unwrap();
    let firsts = page.blocks.iter().map(|block| (block.first_command(), block.compares_output()));
    assert_eq!(Vec::from_iter(firsts), [("a".into(), true), ("/etc/c".into(), false)]);
    assert_eq!(Vec::from_iter(page.skipped.iter().map(|code| &code.command)), ["d", "e", "f"]);
    assert!(page.header.is_strict);
}

#[test]
fn shown_values_count_only_where_no_pattern_covers_them() {
    let block = |output: &str| {
        let text = format!("```console\n$ a\n{output}\n```\n@expect [\"pid [..]\"]");
        chapter(&text).unwrap().blocks.remove(0)
    };
    let first = block("id-1 is up\npid 7");
    assert_eq!(first.console().unwrap().steps[0].expected, ["[ID] is up", "pid [..]"]);
    assert_eq!(first.digest, block("id-22 is up\npid 815").digest);
    assert_ne!(first.digest, block("id-1 is down\npid 7").digest);
}

#[test]
fn an_id_is_unique_in_the_book() {
    let one = chapter("@run id=a\n```console\n$ ls\n```\n").expect("good");
    let problems = super::duplicate_ids(&[one.clone(), one]);
    assert_eq!(problems[0].to_string(), "c.md:3: duplicate id `a`, first at c.md:3");
}

#[test]
fn reference_page_has_every_word_of_the_language() {
    let page = std::fs::read_to_string(paths::root().join("book/authors/src/reference.md"));
    let page = page.expect("the page is there");
    let words = DIRECTIVES
        .iter()
        .flat_map(|(directive, words)| words.split_whitespace().chain([*directive]));
    for word in words.chain(header::KEYS) {
        let forms = ['`', '=', ' '].map(|end| format!("`{word}{end}"));
        assert!(forms.iter().any(|form| page.contains(form)), "`{word}` is not explained");
    }
}

#[test]
fn block_for_all_nodes_leaves_out_those_that_are_off() {
    let text = "@event kill web\n@run node=all\n```console\n$ ls\n```\n";
    assert_eq!(on_machines(text).unwrap().blocks[1].place, Place::Nodes(vec!["db".into()]));
}

#[test]
fn control_characters_in_a_problem_are_escaped() {
    let problems = page("@\"\\u001bc\" = 1").unwrap_err();
    assert_eq!(problems, ["c.md:1: unknown header key `\\u{1b}c`"]);
}
