//! Tests how pages are read.

use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::RngSeed;

use super::*;

/// Reads `body` from line 2. `@WORDS@` is a mark, and `|` a line break.
fn page(header: &str, body: &str) -> Result<Chapter, Vec<Problem>> {
    let text = format!("@{header}@|{body}").replace('|', "\n");
    read("p.md", &Regex::new("@([^@]*)@").unwrap().replace_all(&text, "<!-- quorate: $1 -->"))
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
    assert_eq!(found[0].expected, ["> b", "[VARY]d [TIME]"]);
    assert!(found[1].is_checked && !steps("```sh|$ a||# why|$ b|```")[0].is_checked);
}

#[test]
fn each_mistake_has_its_line() {
    for (header, body, expected) in [
        ("run", "", "1: the page has no header"),
        ("hosts = { a = \"b\" }", "", "1: header key `hosts`: there is no node"),
        ("internet = true", "```sh|a|```", "2: with `internet = true`"),
        ("", "@skp@", "2: unknown mark `skp`; did you mean `skip`?"),
        ("", "@run nod=a@|```sh|a|```", "2: unknown word `nod`"),
        ("", "@run node=a@|```sh|a|```", "2: no node `a`"),
        ("", "<!-- Quorate run -->", "2: a header or a mark starts"),
        ("", "text @skip@", "2: a header or a mark starts"),
        ("", "@run@|text|```sh|a|```", "2: the mark `run` has no block"),
        ("", "@output@|```|a|```", "2: `output` needs a block"),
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

const PIECES: &str = "|~|~|```sh|~|```|~```~|@run@|~|@output@|~|@setup|~@~\
                      <!--~-->~{/*~*/}~$ ~> ~    ~\t~é~a~ ~\
                      \\~'~\"~`~$(~(~)~${~}~<<~-~#~if ~;fi~sudo -~ssh ~[..]~{{re:~\
                      |@run prompt=é.@|";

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
