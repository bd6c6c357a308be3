//! Tests the judge with prepared observations.

use std::io;
use std::time::Duration;

use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::RngSeed;

use super::accept::{self, hidden};
use super::units::{self, Health};
use super::{Drift, Policy, compare};
use crate::document::redact::Memory;
use crate::document::{self, Chapter, Role, directives, edit};
use crate::record::{BlockResult, ChapterResult, Line, Outputs, StepRecord, Unit};

fn page(text: &str) -> Chapter {
    directives::read("p.md", text, &|_| Err(io::ErrorKind::NotFound.into()))
        .unwrap_or_else(|problems| panic!("{problems:?}\n{text}"))
}

/// A page with these lines. `@` starts a directive, and `¶` ends a line.
fn short_page(lines: &str) -> Chapter {
    let line = |line: &str| match line.strip_prefix('@') {
        Some(mark) => format!("<!-- quorate: {mark} -->\n"),
        None => format!("{line}\n"),
    };
    page(&format!("@nodes = 2¶{lines}").split('¶').map(line).collect::<String>())
}

/// A run in which the last command of the last block prints these lines.
fn printing(chapter: &Chapter, lines: &[&str]) -> Outputs {
    printing_at(chapter, chapter.blocks.len() - 1, lines)
}

fn printing_at(chapter: &Chapter, index: usize, lines: &[&str]) -> Outputs {
    let console = chapter.blocks[index].console().unwrap();
    let last = console.steps.iter().rposition(|step| step.role != Role::Output).unwrap();
    let lines = Vec::from_iter(lines.iter().map(|line| (*line).to_owned()));

    let rules = &chapter.rules;
    let mut seen = BlockResult { date: Some("2026-03-01".into()), ..BlockResult::default() };
    for (number, step) in console.steps.iter().enumerate() {
        let lines = compare::trim_output(step, if number < last { &[] } else { &lines });
        let line = |text: &String| Line::of(rules.pieces(text, &mut Memory::default()));
        let real = Vec::from_iter(lines.iter().map(line));
        let lines = real.iter().map(Line::compared).collect();
        seen.steps.push(StepRecord { lines, ..StepRecord::default() });
        seen.real.push(real);
    }
    Outputs::from([(index, seen)])
}

/// What a strict check reports.
fn check(chapter: &Chapter, lines: &[&str]) -> String {
    let observed = ChapterResult { blocks: printing(chapter, lines), ..ChapterResult::default() };
    let policy = Policy { is_strict: true, ..Policy::default() };
    policy.judge(chapter, &observed).drifts.iter().map(Drift::report).collect()
}

fn accepted(chapter: &Chapter, first: &[&str], second: &[&str]) -> String {
    let edits = accept::edits(chapter, &printing(chapter, first), &printing(chapter, second));
    edit::apply(&chapter.source.text(), &Vec::from_iter(&edits))
}

#[test]
fn error_of_a_client_fails_and_is_not_recorded() {
    for (text, error) in [
        ("@run into=psql¶```sql¶SELECT a || b;¶```", "ERROR:  no"),
        ("@run into=mariadb session¶```sql¶a;¶```", "ERROR 1064 (42000): no"),
        ("```sh¶su postgres -c 'psql -f a'¶```", "psql:a:1: ERROR:  no"),
        ("```sh¶./setup¶```", "ERROR:  no"),
        ("```sh¶$ redis-cli set a 1¶OK¶```", "READONLY You can't write"),
        ("```sh¶$ sqlite3 <a¶[..]¶```", "Parse error near line 1: no"),
        ("```sh¶$ psql <a¶ERROR:  permission denied¶```", "ERROR:  syntax error"),
        ("@event kill h2¶```sh¶psql <a¶```", "ERROR:  syntax error"),
        ("```sh¶redis-cli get a¶```", "CLUSTERDOWN The cluster is down"),
        ("```sh¶redis-cli sentinel failover a¶```", "NOGOODSLAVE No suitable replica"),
    ] {
        let mut chapter = short_page(text);
        assert!(check(&chapter, &[error]).contains(error), "{text}");
        hidden::collect(&mut chapter);
        assert_eq!(accepted(&chapter, &[error], &[error]), chapter.source.text());
    }
}

#[test]
fn error_that_is_shown_expected_or_caused_passes() {
    for (text, error) in [
        ("```sh¶$ psql <a¶ERROR:  [..]¶```", "ERROR:  no"),
        ("@run into=psql session¶```sql¶a;¶```¶@output¶```¶ERROR:  no¶```", "ERROR:  no"),
        ("@run exit=any into=psql¶```sql¶a;¶```", "ERROR:  no"),
        ("@run lenient¶```sh¶psql <a¶```", "ERROR:  no"),
        ("```sh¶psql <a || true¶```", "ERROR:  no"),
        ("```sh¶until psql -c a; do sleep 1; done¶```", "ERROR:  no"),
        ("```sh¶tail log¶```", "ERROR:  no"),
        ("```sh¶redis-cli get a¶```", "HELLO WORLD"),
        ("```sh¶psql <a¶```", " ERROR:  in a cell"),
        ("@event kill h2¶```sh¶redis-cli get a¶```", "CLUSTERDOWN The cluster is down"),
    ] {
        assert_eq!(check(&short_page(text), &[error]), "", "{text}");
    }
}

#[test]
fn output_after_a_failure_is_not_accepted_or_advised() {
    let first = "```sh¶$ psql <a¶CREATE¶```";
    let later = "```sh¶$ count¶3 rows¶```";
    for (between, printed, is_written) in
        [("", "ERROR:  no", false), ("", "CREATED", true), ("@event reset", "ERROR:  no", true)]
    {
        let chapter = short_page(&format!("{first}¶{between}¶{later}"));
        let mut seen = Outputs::from([(1, BlockResult::default())]);
        seen.extend(printing_at(&chapter, 0, &[printed]));
        seen.extend(printing(&chapter, &["0 rows"]));
        let mut observed = ChapterResult { blocks: seen, ..ChapterResult::default() };

        let drifts = Policy::default().judge(&chapter, &observed).drifts;
        assert_eq!(drifts[0].advice.contains("accept"), printed == "CREATED", "{drifts:?}");
        assert_eq!(drifts[1].advice.contains("accept"), is_written, "{drifts:?}");

        accept::hold_consequences(&chapter, &mut observed);
        let edits = accept::edits(&chapter, &observed.blocks, &observed.again);
        assert_eq!(edits.iter().any(|edit| edit.lines == ["0 rows"]), is_written, "{edits:?}");
    }
}

#[test]
fn accept_never_removes_a_line_that_a_block_waits_for() {
    for block in [
        "@run eventually=2s¶```sh¶$ ask¶one answers¶two answers¶```",
        "@run eventually=2s match=unordered¶```sh¶$ ask¶two answers¶one answers¶```",
        r#"@run eventually=2s¶```sh¶ask¶```¶@expect ["one answers", "two answers"]"#,
    ] {
        let chapter = short_page(block);
        let mut seen = printing(&chapter, &["one answers"]);
        seen.get_mut(&0).unwrap().has_waited_out = true;
        assert_eq!(accept::edits(&chapter, &seen, &seen), [], "{block}");
        assert!(!check(&chapter, &["one answers"]).contains("accept"), "{block}");
    }
}

#[test]
fn wrong_output_of_a_script_shows_all_its_commands() {
    let chapter = short_page(r#"```sh¶dig a¶grep -q b c¶```¶@expect ["1"]"#);
    let report = check(&chapter, &[]);
    assert!(report.contains("3 | $ dig a\n    4 | $ grep -q b c\n"), "{report}");
}

#[test]
fn title_of_a_table_with_other_rows_gets_no_remark() {
    let chapter = short_page("```sh¶$ list¶id |  name¶1 | kettle¶(1 row)¶```");
    let has_remark = |lines: &[&str]| check(&chapter, lines).contains("spaces or tabs");
    assert!(!has_remark(&["id | name", "(0 rows)"]));
    assert!(has_remark(&["id | name", "1 | kettle", "(1 row)"]));
}

#[test]
fn report_shortens_the_output_of_a_background_command() {
    let chapter = short_page("@run bg=a¶```sh¶$ ping a¶...¶pong¶```");
    let unfinished = Vec::from_iter((1..=60).map(|number| format!("reply {number}")));
    let seen =
        BlockResult { unfinished, abort_reason: Some("late".into()), ..BlockResult::default() };
    let report = compare::find_drift(&chapter, &chapter.blocks[0], &seen).unwrap().report();
    assert!(report.contains("(50 more lines)") && report.contains("reply 60"), "{report}");
}

fn shop(properties: &str) -> Unit {
    let text = format!("Id=shop.service InvocationID=1 ActiveState=active {properties}");
    Unit::parse(&Vec::from_iter(text.split(' ').map(str::to_owned))).unwrap()
}

#[test]
fn unit_must_stay_up_for_longer_after_a_crash() {
    for (properties, uptime, waited, expected) in [
        ("", 0, 0, Health::Undecided),
        ("", 2, 0, Health::Fine),
        ("ActiveState=inactive", 0, 0, Health::Fine),
        ("ActiveState=failed", 9, 0, Health::Failed),
        ("NRestarts=3", 9, 9, Health::Undecided),
        ("NRestarts=3", 10, 9, Health::Fine),
        ("NRestarts=3", 3, 20, Health::KeepsCrashing),
        ("SubState=auto-restart Result=signal", 60, 20, Health::KeepsCrashing),
        ("SubState=auto-restart Result=success", 0, 0, Health::Fine),
    ] {
        let [uptime, waited] = [uptime, waited].map(Duration::from_secs);
        assert_eq!(units::health(&shop(properties), uptime, waited), expected, "{properties}");
    }
}

#[test]
fn only_units_that_the_text_starts_are_watched() {
    for (command, now, expected) in [
        ("sudo systemctl enable --now shop", "", true),
        ("systemctl stop shop; service shop start", "", true),
        ("systemctl start shop; systemctl stop other", "", true),
        ("./install", "InvocationID=2", true),
        ("systemctl restart store", "InvocationID=2 NRestarts=5 Names=store.service", true),
        ("systemctl start shop; pkill -9 shop", "InvocationID=2", false),
        ("systemctl start shopping", "ActiveState=failed", false),
        ("ls", "InvocationID=2 NRestarts=1", false),
        ("ls", "InvocationID=2 TriggeredBy=shop.timer", false),
    ] {
        let block = &short_page(&format!("```sh¶{command}¶```")).blocks[0];
        assert_eq!(units::is_started_by(block, Some(&shop("")), &shop(now)), expected, "{command}");
    }
}

#[test]
fn unit_may_fail_only_where_the_text_says_so() {
    for (later, expected) in [
        ("```sh¶systemctl is-failed shop¶```", true),
        ("@run exit=3¶```sh¶systemctl status shop¶```", true),
        ("```sh¶$ systemctl --failed¶shop.service loaded failed¶```", true),
        ("```sh¶systemctl is-failed shop¶systemctl reset-failed shop¶```", true),
        ("```sh¶systemctl status shop || true¶```", false),
        ("```sh¶systemctl is-failed other¶```", false),
        ("@run node=h2¶```sh¶systemctl is-failed shop¶```", false),
        ("@run exit=3¶```sh¶systemctl stop shop¶systemctl status shop¶```", false),
    ] {
        let chapter = short_page(&format!("```sh¶systemctl start shop¶```¶{later}"));
        assert_eq!(units::may_fail(&chapter, 0, &"h1".into(), "shop.service"), expected, "{later}");
    }
}

#[test]
fn accept_indents_the_lines_that_it_keeps() {
    let output = ["a:", "  b:", "    c: 1"];
    let text = accepted(&short_page("```sh¶$ a¶a:¶  c: [..]¶```"), &output, &output);
    assert!(text.contains("a:\n  b:\n    c: [..]\n"), "{text}");
}

#[test]
fn accept_writes_no_empty_line_that_a_check_would_drop() {
    let chapter = short_page("@run match=unordered¶```sh¶$ show¶{}¶```");
    let output = ["  a", "", "a"];
    assert_eq!(accepted(&chapter, &output, &output), chapter.source.text());
}

/// The page after `accept --hidden`, for a script that has printed these lines in two runs.
fn with_hidden(mark: &str, command: &str, first: &[&str], second: &[&str]) -> String {
    let mut chapter = short_page(&format!("@run {mark}¶```sh¶{command}¶```"));
    hidden::collect(&mut chapter);
    accepted(&chapter, first, second)
}

#[test]
fn hidden_output_pins_no_order_id_date_or_version() {
    // Each case has two runs of today, a right run of another day, and a wrong one.
    for runs in [
        ["a|b", "a|b", "b|a", "a|c"],
        ["17, one|28, two", "33, two|41, one", "5, two|6, one", "5, two|6, three"],
        ["812|done", "977|done", "5|done", "5|failed"],
        ["on 01 Mar 2026 in 0.01s", "on 01 Mar 2026 in 0.01s", "on 2 May 2027 in 3s", "failed"],
        ["tea (1.2-3+deb13u1)", "tea (1.2-3+deb13u1)", "tea (1.2-3+deb13u2)", "no tea"],
        ["id 8e9e05c52164694d", "id 8e9e05c52164694d", "id 91bc3c398fb3c146", "none"],
        ["x 1 y|x 2", "x 3 y|x 4", "x 5|x 6 y", "x 5|x 6"],
    ] {
        let [first, second, right, wrong] = runs.map(|run| Vec::from_iter(run.split('|')));
        let text = with_hidden("", "show", &first, &second);
        assert_eq!(check(&page(&text), &right), "", "{text}");
        assert_ne!(check(&page(&text), &wrong), "", "{text}");
        assert!(!text.contains("\n[..]\n"), "{text}");
    }
}

#[test]
fn hidden_output_of_a_server_is_its_last_common_line() {
    for (mark, first, second, wanted) in [
        ("bg=a", "hello|pid 812 is ready|retry", "hello|pid 977 is ready", "pid [..] is ready"),
        ("bg=a node=all", "h1:|up|leader|h2:|up|follower", "h1:|up|leader|h2:|up|follower", "up"),
    ] {
        let [first, second] = [first, second].map(|run| Vec::from_iter(run.split('|')));
        let text = with_hidden(mark, "serve", &first, &second);
        assert!(text.contains(&format!("```\n<!-- quorate: expect\n{wanted}\n-->")), "{text}");
    }
}

#[test]
fn hidden_output_that_proves_nothing_is_listed() {
    for (mark, command, [first, second], why) in [
        ("eventually=15s", "show", ["old", "old"], "write the line to wait for"),
        ("eventually=16s", "show", ["old", "old"], "write the line to wait for"),
        ("", "sudo apt install curl", ["0 upgraded", "0 upgraded"], "apt"),
        ("", "show", ["812", "977"], "no line"),
        ("bg=a", "serve", ["", ""], "no line"),
        ("", "show", ["it is starting", "it is ready"], "after a pause"),
    ] {
        let mut chapter = short_page(&format!("@run {mark}¶```sh¶{command}¶```"));
        hidden::collect(&mut chapter);
        assert_eq!(accepted(&chapter, &[first], &[second]), chapter.source.text());

        let seen = printing(&chapter, &[first]);
        let observed = ChapterResult {
            blocks: seen,
            again: printing(&chapter, &[second]),
            ..ChapterResult::default()
        };
        let left_out = accept::left_out(&chapter, &observed);
        assert!(left_out[0].1.contains(why), "{}", left_out[0].1);
    }
}

#[test]
fn corrected_line_of_a_page_pins_no_date() {
    let output = ["saved on 01 Mar 2026"];
    let text = accepted(&short_page("```sh¶$ save¶stored¶```"), &output, &output);
    assert!(text.contains("\nsaved on [..]\n"), "{text}");
}

#[test]
fn block_that_has_exit_is_not_advised_to_add_it() {
    for (text, exits, advice) in [
        ("@run exit=any¶```sh¶a¶b¶```", &[1][..], "add `|| true`"),
        ("@run exit=any¶```sh¶$ a¶$ b¶```", &[1, 1], "show the command's error"),
        ("@run exit=2¶```sh¶a¶```", &[1], "change the block's `exit` to exit=1"),
        ("@run exit=2¶```sh¶a¶```", &[0], "remove `exit`"),
        ("```sh¶a¶```", &[1], "add exit=1"),
    ] {
        let chapter = short_page(text);
        let steps = exits.iter().map(|exit| StepRecord { exit: *exit, ..StepRecord::default() });
        let seen = BlockResult { steps: steps.collect(), ..BlockResult::default() };
        let next = compare::find_drift(&chapter, &chapter.blocks[0], &seen).unwrap().advice;
        assert!(next.contains(advice), "{text}: {next}");
    }
}

#[test]
fn output_in_a_comment_is_named_as_not_compared() {
    let script = "```sh¶expr 6 + 1¶# => 7¶```";
    let doubts = document::doubts::of(&short_page(script));
    assert!(doubts[0].to_string().contains("is not compared"), "{doubts:?}");
    assert_eq!(document::doubts::of(&short_page(&format!("{script}¶@expect [\"7\"]"))), []);
}

const SHOWN: [&str; 12] =
    ["a", "b", "  a", "    a", "  a: 1", "    a: [..]", "a  b", "", "...", "[..]", "{}", "# a"];

const PRINTED: [&str; 19] = [
    "a",
    "b",
    "  a",
    "    a",
    "  a: 1",
    "      a: 2",
    "a    b",
    "\ta",
    "",
    "...",
    "[..]",
    "{}",
    "# a",
    "$",
    "$ a",
    "> a",
    "```",
    "-->",
    "at 2026-03-01T10:00:00Z",
];

/// Each place for expected output, as the text before and after it. The first is recorded.
const FORMS: [(&str, &str); 5] = [
    ("<!-- quorate: run id=a WORDS -->\n```console\n$ show\n", "```"),
    ("<!-- quorate: run WORDS -->\n```console\n$ show\n", "```"),
    ("```sh\nshow\n```\n<!-- quorate: output WORDS -->\n```\n", "```"),
    ("```sh\nshow\n```\n<!-- quorate: expect WORDS\n", "-->"),
    ("<!-- quorate: run WORDS -->\n```sh\nshow\n```\n\n", ""),
];

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

    #[test]
    fn check_passes_whatever_accept_has_written(
        form in 0..FORMS.len(),
        how in select(&["exact", "exact", "exact", "subset", "unordered", "json"][..]),
        shown in prop::collection::vec(select(&SHOWN[..]), 0..5),
        first in prop::collection::vec(select(&PRINTED[..]), 0..5),
        change in prop::option::weighted(0.3, (0..5_usize, select(&PRINTED[..]))),
    ) {
        let read = |text: &str| Chapter { is_recorded: form == 0, ..page(text) };
        let (before, after) = FORMS[form];
        let before = before.replace("WORDS", &format!("match={how}"));
        let shown: String = shown.iter().flat_map(|line| [*line, "\n"]).collect();
        let old = format!("<!-- quorate: -->\n{before}{shown}{after}\n");

        let mut second = first.clone();
        match change {
            Some((at, line)) if at < second.len() => second[at] = line,
            Some((_, line)) => second.push(line),
            None => {}
        }

        let mut chapter = read(&old);
        hidden::collect(&mut chapter);
        let new = accepted(&chapter, &first, &second);
        if new != old {
            let chapter = read(&new);
            prop_assert_eq!(check(&chapter, &first) + &check(&chapter, &second), "", "{}", new);
            prop_assert_eq!(accepted(&chapter, &first, &second), new);
        }
    }
}
