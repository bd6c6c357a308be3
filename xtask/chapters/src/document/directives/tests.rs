//! Tests how pages are read.

use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::RngSeed;
use regex::Regex;

use super::*;
use crate::document::{Layout, Match, Mode, Pattern, Source, Step};
use crate::judge::compare;
use crate::record::{BlockResult, StepRecord};

/// Reads `body` from line 2. `@WORDS@` is a directive, and `|` a line break.
fn page(header: &str, body: &str) -> Result<Chapter, Vec<Problem>> {
    let earlier = |path: &str| match path {
        "up/a.md" => Ok(markdown("@nodes = ['db', 'web'], programs = ['x']@|```sh|first|```")),
        "p.md" => Ok(markdown("@after = 'p.md'@")),
        _ => Err(std::io::ErrorKind::NotFound.into()),
    };
    read("p.md", &markdown(&format!("@{header}@|{body}")), &earlier)
}

/// `%` stands for the `@` of a prompt.
fn markdown(text: &str) -> String {
    let text = Regex::new("@([^@]*)@").unwrap().replace_all(text, "<!-- quorate: $1 -->");
    text.replace('|', "\n").replace("t%", "t@")
}

/// The line, the nodes, the user and the first command of each block.
fn places(header: &str, body: &str) -> String {
    let place = |block: &Block| {
        let Action::Console(console) = &block.action else { return String::new() };
        let user = console.user().map(|user| format!("{user}@")).unwrap_or_default();
        let sign = if matches!(console.mode, Mode::Start(_)) { " &" } else { "" };
        format!("{} {user}{}: {}{sign}", block.at.line, block.place_name(), block.first_command())
    };
    Vec::from_iter(page(header, body).unwrap().blocks.iter().map(place)).join("; ")
}

#[test]
fn prompts_and_marked_comments_divide_a_block() {
    const NODES: &str = "nodes = ['db', 'web', 'machine-1'], hosts = { 'a.test' = 'web' }";
    for (body, expected) in [
        ("```sh|root%web:~# a|out|$ b|[kurt%db tmp]$ c|db#|```", "2 web: a; 6 kurt@db: c"),
        ("```sh|root%a.test:/etc# a|db$ b|```", "2 web: a; 4 db: b"),
        ("@run node=all@|```sh|root%any:~# a|```", "3 all nodes: a"),
        ("@run prompt='# '@|```sh|# a|out|```", "3 db: a"),
        ("```console|  $ a|  out|```", "2 db: a"),
        ("@run into=psql user=ann@|```sql|select 'a;|```", "3 ann@db: psql <<'END_OF_BLOCK'"),
        ("@run into='a && b'@|```|c|```", "3 db: { a && b; } <<'END_OF_BLOCK'"),
        ("```sh|web /etc # why|```", "2 db: web /etc # why"),
        ("```sh|a|# On web and db:|b|# web needs it|c|```", "2 db: a; 5 db, web: b"),
        ("@run split@|```sh|# Start it on web|a|# Turn on TLS on db|b|```", "3 web: a; 7 db: b"),
        ("```console|$ a|(venv) $ b|out|```|```sh|(venv) root%web:~# c|```", "2 db: a; 7 web: c"),
        ("@run split@|```sh|# on web|cat <<E|# on db|E|```", "3 web: cat <<E"),
        (
            "@run bg=x@|```sh|# on each node|a|# For machine 1|b|# web|c|```|@stop x@",
            "3 db, web, machine-1: a; 7 machine-1: b &; 9 web: c &; 11 machine-1, web: stop x",
        ),
    ] {
        assert_eq!(places(NODES, body), expected, "{body}");
    }
}

#[test]
fn earlier_page_runs_first_and_hands_down_its_header() {
    let (header, body) = ("after = 'up/a.md', programs = ['y']", "@run node=web@|```sh|second|```");
    assert_eq!(places(header, body), "2 db: first; 3 web: second");
    let header = page(header, body).unwrap().header;
    assert_eq!(header.machines.unwrap().programs, ["up/x", "y"]);
}

fn steps(body: &str) -> Vec<Step> {
    let of_block = |block: Block| match block.action {
        Action::Console(console) => console.steps,
        _ => Vec::new(),
    };
    page("", body).unwrap().blocks.into_iter().flat_map(of_block).collect()
}

#[test]
fn commands_are_found_as_people_write_them() {
    for body in [
        "```sh|# why|a \\| b||```",
        "```{.bash title=\"x\"}|$ a \\|>  b|```",
        "=== \"Tab\"||\t~~~Shell-Session|\t$ a \\|\t b|\t~~~",
        "> 1. ```bash|>    a \\|>     b|>    ```",
        "{{% tab %}}|```console\r|$ a \\\r| b\r|```\r",
        "@run@||    a \\|     b||text",
        "{/* quorate: run */}|```text|a \\| b|```",
        "```console|(.venv) $ a \\|>  b|```",
        "@setup|a \\| b|@",
        "Write `<!--`, or <!-- alone.|```sh|a \\| b|```|<!-- c -->",
    ] {
        assert_eq!(
            Vec::from_iter(steps(body).into_iter().map(|it| it.command)),
            ["a \\\n b"],
            "{body}"
        );
    }
}

#[test]
fn nothing_runs_by_accident() {
    for (body, skipped) in [
        ("<!--|```sh|a|```|-->", 0),
        ("text {/*|```sh|a|```|*/}", 0),
        ("````md|@run@|```sh|a|```|````", 0),
        ("```sh|--8<-- \"a.sh\"|```", 0),
        ("```zsh|a|```", 1),
        ("````{tab-item} A|```sh|a|```|````", 1),
        ("{% highlight bash %}|$ a|{% endhighlight %}", 1),
        ("|    $ a|    $ b", 1),
        ("|    sudo a|    sudo b||- a list||    make sure of it.", 1),
        ("```|etcdctl member list|```|```text|root%a:~# b|```|```|# apt update|```", 3),
        ("```|port = 80|```|```text|a: b|```|```ini|service a|```", 0),
        ("```|shop send|```|```powershell|tea.exe brew|```||    CREATE TABLE a;", 3),
        ("- a||    tea time", 0),
    ] {
        assert_eq!(
            (steps(body), page("", body).unwrap().skipped.len()),
            (vec![], skipped),
            "{body}"
        );
    }
}

#[test]
fn shown_output_loses_its_values_and_remarks() {
    let found = steps("@run vary='^\\w+ '@|```sh|$ a||> b|c d 10:11:12||# why|$ e|```");
    assert_eq!(found[0].expected, ["> b", "[..]d [TIME]"]);
    assert!(found[1].is_checked && !steps("```sh|$ a||# why|$ b|```")[0].is_checked);
}

#[test]
fn each_mistake_has_its_line() {
    for (header, body, expected) in [
        ("run", "", "1: the page has no header"),
        ("hosts = { a = \"b\" }", "", "1: header key `hosts`: there is no node"),
        ("internet = true", "```sh|a|```", "2: with `internet = true`"),
        ("after = 'b.md'", "", "1: header key `after`: cannot read b.md"),
        ("after = 'p.md'", "", "1: header key `after`: the pages form a circle"),
        ("values = { a = '${b.address}' }", "", "1: header key `values`: there is no node `b`"),
        ("nodes = 2", "```sh|root%a:~# b|```", "3: the prompt names `a`"),
        ("", "@file to=/a append replace@|```|a|```", "2: a block cannot have both"),
        ("", "@file to=/a hide@", "2: `hide` and `lines` need `file=PATH`"),
        ("", "@file=/a to=/a hide@", "2: `file` must be relative to the page"),
        ("", "@picture|h1 -> h7|@", "3: no node `h7`"),
        ("", "@skp@", "2: unknown directive `skp`; did you mean `skip`?"),
        ("", "@run nod=a@|```sh|a|```", "2: unknown word `nod`"),
        ("", "@run node=a@|```sh|a|```", "2: no node `a`"),
        ("", "<!-- Quorate run -->", "2: a header or a directive starts"),
        ("", "text @skip@", "2: a header or a directive starts"),
        ("", "@run@|text|```sh|a|```", "2: the directive `run` has no block"),
        ("", "@output@|```|a|```", "2: `output` needs a block"),
        ("", "```sh|a|```|@expect [1]@", "5: `expect` needs either"),
        ("", "@run into=a prompt=b@|```|c|```", "2: with `into`, the first"),
        ("", "@stop a@", "2: unknown bg name"),
        ("", "@run prompt='> '@|```sh|$ a|```", "2: no line below"),
        ("", "```sh|a|if b; then|```", "4: the command is not complete"),
        ("", "```yaml|a|```sh|b|```", "2: the code block is not closed"),
        ("", "<!--|```sh|a|```", "2: the comment is not closed"),
        ("", "```text|$ a|```", "2: the block has commands"),
        ("", "```console|# apt update|```", "2: the block has only comments"),
        ("", "```sh|a|sudo -i|```", "4: the next commands"),
        ("", "@event kill h1@|```sh|a|```", "3: `h1` is off"),
    ] {
        let found = page(header, body).unwrap_err()[0].to_string();
        assert!(found.starts_with(&format!("p.md:{expected}")), "{found}");
    }
}

#[test]
fn indented_block_keeps_lines_with_less_indentation() {
    for (body, expected) in [
        ("@skip reason=a@||     a|    b||text", " a|b"),
        ("@skip reason=a@||        a|          b", "a|  b"),
        ("@skip reason=a@||\ta|    b", "a|b"),
        ("> @skip reason=a@|>|>      a|>     b|> text", " a|b"),
        ("1. A||   @skip reason=a@||        a|       b||    text", " a|b"),
    ] {
        assert_eq!(page("", body).unwrap().blocks[0].frame.body.join("|"), expected, "{body}");
    }
}

#[test]
fn any_command_of_a_transcript_may_be_the_failing_one() {
    for (exit, body, codes, passes) in [
        ("1", "$ a|error|$ b", [1, 0], true),
        ("1", "$ a|$ b", [1, 0], true),
        ("any", "$ a|error|$ b|error", [2, 1], true),
        ("1", "$ a|error|$ b", [2, 0], false),
        ("1", "$ a|error|$ b", [0, 0], false),
        ("1", "$ a|$ b|error", [1, 1], false),
        ("1", "a|b", [1, 0], false),
    ] {
        let chapter = page("", &format!("@run exit={exit}@|```sh|{body}|```")).unwrap();
        let steps = codes.map(|exit| StepRecord { exit, ..StepRecord::default() }).to_vec();
        let seen = BlockResult { steps, ..Default::default() };
        assert_eq!(!compare::has_failed(&chapter.blocks[0], &seen), passes, "{body} {codes:?}");
    }
}

#[test]
fn session_goes_on_until_its_client_is_left() {
    let block = |line| format!("@run into=calc prompt='> '@|```|> {line}|```|");
    let blocks = page("", &["a", "quit", "b", "c"].map(block).concat()).unwrap().blocks;
    assert_eq!([0, 1, 2, 3].map(|first| sessions::start_for(&blocks, first)), [0, 0, 2, 2]);
}

#[test]
fn hidden_output_reads_as_it_was_written() {
    for line in ["plain", "a ---> b", "<!-- `c` \\<", "{{{#include a}}", "\" [\"", "```"] {
        for margin in ["", "    ", "> "] {
            let lines = ["first", "", line].map(str::to_owned).to_vec();
            let expectation = comments::Expectation {
                words: "match=subset".to_owned(),
                lines,
                layout: Layout::Hidden,
            };
            let comment = expectation.written("p.md", margin, false).join("|");
            assert_eq!(steps(&format!("```sh|a|```|{comment}"))[1].expected, expectation.lines);
        }
    }
}

#[test]
fn hidden_output_divides_no_paragraph_and_no_list() {
    let expectation =
        comments::Expectation { words: String::new(), lines: Vec::new(), layout: Layout::Hidden };
    for (text, expected) in [
        ("|```|```|more", "5:@expect []@"),
        ("!!! note|    ```|    ```", "4:|    @expect []@"),
        ("- a|  ```|  ```|- b", "4:    @expect []@"),
        ("1. a|```|```||2. b", "6:    @expect []@"),
    ] {
        let source = Source::of("p.md", &markdown(text));
        let edit = expectation.after(&Chapter { source, ..page("", "").unwrap() }, 1, 2);
        assert_eq!(format!("{}:{}", edit.at.line, edit.lines.join("\n")), markdown(expected));
    }
}

#[test]
fn empty_line_is_missing_only_if_no_other_is() {
    let pattern = Pattern::parse(&["a", "", "b"].map(str::to_owned)).unwrap();
    assert_eq!(pattern.first_missing(&["a".to_owned()], Match::Exact), Some(2));
    assert_eq!(pattern.first_missing(&["a", "b"].map(str::to_owned), Match::Exact), Some(1));
}

const PIECES: &str = "|~|~|```sh|~|```|~```~|@run@|~|@output@|~|@setup|~@~\
                      <!--~-->~{/*~*/}~$ ~> ~    ~\t~é~a~ ~\
                      \\~'~\"~`~$(~(~)~${~}~<<~-~#~if ~;fi~sudo -~ssh ~[..]~{{re:~\
                      |@run prompt=é.@|~|@run split@|~|# on h1|~|root%h1:/# ~ && ~ &~!";

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

    #[test]
    fn any_text_is_read_or_refused_without_a_panic(
        pieces in prop::collection::vec(select(Vec::from_iter(PIECES.split('~'))), 0..40),
    ) {
        for body in [pieces.concat(), format!("```sh|{}|```", pieces.concat())] {
            let lines = 2 + body.matches('|').count();
            let problems = page("", &body).err().unwrap_or_default();
            prop_assert!(problems.iter().all(|problem| (1..=lines).contains(&problem.at.line)));
        }
    }
}

#[test]
fn mark_that_cannot_work_is_reported() {
    for (body, expected) in [
        ("% quorate: skip", "is not read"),
        ("[//]: # (quorate: skip)", "is not read"),
        ("- {# quorate: skip #}", "is not read"),
        ("<!- quorate: skip ->", "is not read"),
        ("@run session@|```sh|a|```", "needs `into"),
        ("@run session into=calc@|```|a|```", "needs its `prompt"),
        ("@run answers=a bg=a@|```sh|a|```", "cannot be combined"),
    ] {
        let problem = page("nodes = 1", body).unwrap_err()[0].to_string();
        assert!(problem.starts_with("p.md:2: ") && problem.contains(expected), "{problem}");
    }
    assert!(page("nodes = 1", "# quorate: a tool|`% quorate: skip`||    % quorate: skip").is_ok());
}

#[test]
fn session_goes_on_by_name_and_waits_at_its_last_statement() {
    let block = |word| format!("@run into=psql {word} eventually=60@|```sql|a;|b|c;|-- end|```|");
    let body = ["session", "session=other", "session"].map(block).concat();
    let blocks = page("nodes = 1", &body).unwrap().blocks;
    let consoles = Vec::from_iter(blocks.iter().filter_map(Block::console));
    assert_eq!(Vec::from_iter(consoles.iter().map(|it| it.client().unwrap().since)), [0, 1, 0]);
    assert_eq!(consoles[0].steps[consoles[0].repeat_starts()[1]].command, "b");
    assert_eq!(consoles[0].eventually.unwrap().as_secs(), 60);
}

#[test]
fn only_the_text_below_an_editor_is_saved() {
    let body = "@file to=/a/b@|```|web# mkdir /a|web# vi /a/b||# why|c||db# nano d|e|db# ls|```";
    let blocks = page("nodes = ['db', 'web']", body).unwrap().blocks;
    let found = blocks.iter().map(|it| format!("{} {}", it.place_name(), it.first_command()));
    assert_eq!(Vec::from_iter(found), ["web mkdir /a", "web /a/b", "db /root/d", "db ls"]);
    assert_eq!(blocks[1].frame.body, ["# why", "c"]);

    let script = page("nodes = 1", "@file to=/edit@|```|vi /a|b|```").unwrap();
    assert_eq!(script.blocks[0].frame.body, ["vi /a", "b"]);
}
