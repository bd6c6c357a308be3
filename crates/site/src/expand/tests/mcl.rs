//! Tests mcl with the programs in `tests/mcl/`, and with a table of answers in place of an agent.
//!
//! A case starts with `=== accepts: NAME` or `=== rejects: NAME`, and `--- PATH` starts a further
//! file. With a `site.yaml`, the program is the role `a`. If any line ends with `# error`, exactly
//! these lines must get one error each. `QUORATE_BLESS=1` records the outputs.

use std::fs;
use std::path::PathBuf;

use proptest::prelude::*;
use proptest::sample::Index;
use proptest::test_runner::{Config, RngSeed};

use super::*;
use crate::mcl::{Answer, Query};
use quorate_base::spec::Meta;
use quorate_template::CollectRule;

const SUBJECTS: [&str; 9] = [
    "syntax",
    "scopes",
    "imports",
    "types",
    "resources",
    "functions",
    "templates",
    "evaluation",
    "sites",
];

fn path_of(subject: &str, end: &str) -> PathBuf {
    format!("{}/../../tests/mcl/{subject}.{end}", env!("CARGO_MANIFEST_DIR")).into()
}

/// The title and the text of each case.
fn cases(subject: &str) -> Vec<(String, String)> {
    let text = format!("\n{}", fs::read_to_string(path_of(subject, "txt")).unwrap());
    let all = text.split("\n=== ").skip(1).flat_map(|case| case.split_once('\n'));
    all.map(|(title, text)| (title.to_owned(), text.to_owned())).collect()
}

fn compiled(text: &str) -> Reading {
    match text.split_once("--- site.yaml\n") {
        Some((role, site)) => {
            reading(&format!("language: 3\n{site}\n--- roles/a/role.mcl\n{role}"))
        }
        None => {
            Source::read_mcl("g", None, Arc::new(InMemory::new(&format!("--- main.mcl\n{text}"))))
                .unwrap()
        }
    }
}

fn previewed(text: &str) -> (Expansion, Arc<Sources>) {
    let Reading { source, findings, sources } = compiled(text);
    let host = Machine {
        facts: Facts::from_json(&json!({"os": "debian", "cpus": 4})),
        ..Machine::new("h1")
    };
    let mut expansion =
        source.map(|it| it.for_host(host.preview(), &mut Memo::default())).unwrap_or_default();
    expansion.findings.splice(..0, findings);
    (expansion, sources)
}

fn described(program: &Program) -> Vec<String> {
    let fields = |all: BTreeMap<String, Value>| values::one_line(&(&all).into());
    let meta =
        |meta: &Meta| if *meta == Meta::default() { String::new() } else { format!(" {meta:?}") };
    let mut lines = Vec::new();
    for spec in &program.resources {
        let own =
            fields(spec.fields.iter().map(|(key, value)| (key.into(), value.clone())).collect());
        lines.push(format!("{} {own}{}", spec.id, meta(&spec.meta)));
        lines.extend(
            spec.receives.iter().map(|(field, it)| {
                format!("  {field} from {}.{}", it.receive.from, it.receive.key)
            }),
        );
        lines.extend(spec.export.iter().map(|it| {
            format!("  to {:?}, seal {:?}, hidden {}", it.terms.to, it.terms.seal, it.hidden)
        }));
    }
    for rule in &program.collect {
        let CollectRule::Full(rule) = rule else { continue };
        lines.push(format!("rule {} {:?}{}", rule.id, rule.filter, meta(&rule.meta)));
        lines.push(format!(
            "  {} {:?} {:?} {:?}",
            fields(rule.set.clone()),
            rule.within,
            rule.take,
            rule.allow
        ));
        lines.push(format!(
            "  after {:?}, before {:?}, notify {:?}",
            rule.after, rule.before, rule.notify
        ));
    }
    [lines, edges(program)].concat()
}

#[test]
fn programs_give_their_recorded_outputs() {
    for subject in SUBJECTS {
        let mut all = String::new();
        for (title, text) in cases(subject) {
            let (Expansion { program, findings, .. }, sources) = previewed(&text);
            let report = lines_of(&findings, &sources);
            let errors = Vec::from_iter(findings.iter().filter(|found| found.is_error()));
            assert_eq!(errors.is_empty(), title.starts_with("accepts"), "{title}\n{report}");
            let has_next_step = |it: &&Diagnostic| it.help.is_some() || it.message.contains("; ");
            assert!(errors.iter().all(has_next_step), "{title}\n{report}");
            if let marks @ 1.. = text.matches("# error").count() {
                let line = |span: Span| sources.locate(span).1.lines().nth(span.line - 1).unwrap();
                let marked = errors.iter().filter(|found| line(found.span).ends_with("# error"));
                let places: BTreeSet<String> =
                    marked.map(|found| sources.place(found.span)).collect();
                assert_eq!([errors.len(), places.len()], [marks; 2], "{title}\n{report}");
            }
            let graph =
                program.filter(|_| errors.is_empty()).map(|it| described(&it)).unwrap_or_default();
            all += &format!("=== {title}\n");
            all.extend(
                report
                    .lines()
                    .chain(graph.iter().map(String::as_str))
                    .flat_map(|line| [line, "\n"]),
            );
        }
        if std::env::var_os("QUORATE_BLESS").is_some() {
            fs::write(path_of(subject, "expected"), &all).unwrap();
        }
        assert_eq!(all, fs::read_to_string(path_of(subject, "expected")).unwrap());
    }
}

#[test]
fn lone_carriage_return_ends_a_line() {
    let program = previewed("noop \"a\" {} # a\rnoop \"b\" {\r}\r").0.program.unwrap();
    assert_eq!(ids(&program), ["noop[a]", "noop[b]"]);
}

#[test]
fn byte_order_mark_and_crlf_change_nothing() {
    let text = "# a\nfile \"/f\" { # b\n\tcontent => \"one\ntwo\",\n}\n";
    let [clean, other] = [text.to_owned(), format!("\u{feff}{}", text.replace('\n', "\r\n"))];
    assert_eq!(
        described(&previewed(&other).0.program.unwrap()),
        described(&previewed(&clean).0.program.unwrap())
    );
}

/// Repeats a line. `N` counts from 0, and `M` is the next number.
fn chain(count: usize, line: &str) -> String {
    (0..count)
        .map(|n| line.replace('N', &n.to_string()).replace('M', &(n + 1).to_string()) + "\n")
        .collect()
}

/// The thread of a test has the same stack as those of the agent.
#[track_caller]
fn is_stopped(text: &str, message: &str) {
    let (expansion, sources) = previewed(&format!("import \"iter\"\nimport \"golang\"\n{text}"));
    let report = lines_of(&expansion.findings, &sources);
    assert!(report.contains(message), "{text:.200}\n{report:.2000}");
}

#[test]
fn deep_programs_end_with_an_error() {
    for level in ["(", "[", "not ", "1 + ", "func() {", "struct{a => ", "len(", "if true {1} else "]
    {
        is_stopped(&format!("$x = {}", level.repeat(1_000)), "more than 128 levels");
    }
    for level in ["if true {\n", "class a {\n", "for $i, $x in [] {\n"] {
        is_stopped(&level.repeat(1_000), "more than 128 levels");
    }
    is_stopped(&format!("$x = {}", "(".repeat(100_000)), "more than 128 levels");
    is_stopped(&(chain(200, "$vM = [$vN]") + "$v0 = 1"), "a type has more than 128 levels");
    is_stopped(
        &chain(1_000, "class cN { include cM }").replace("class c0", "if true"),
        "inside each other",
    );
    let bodies = [
        "$vN",
        "[[[[$vN]]]][0][0][0][0]",
        "len([len([len([$vN])])])",
        "f(f(f(f(f($vN)))))",
        "iter.map([1], func($x) { $vN })[0]",
        "1 + (1 + (1 + (1 + (1 + $vN))))",
    ];
    for body in bodies {
        // In the first order, only the evaluation goes deep.
        let text = format!(
            "func f($x) {{ $x }}\n$v0 = 1\n{}panic($v400 == 0)",
            chain(400, &format!("$vM = {body}"))
        );
        is_stopped(&text, "inside each other");
        is_stopped(&Vec::from_iter(text.lines().rev()).join("\n"), "inside each other");
    }
    let inner = format!("{}golang_template . .{}", "not (".repeat(31), ")".repeat(31));
    is_stopped(
        &format!("$t = \"{{{{ {inner} }}}}\"\npanic(golang.template($t, $t))"),
        "inside each other",
    );
}

#[test]
fn growing_programs_end_with_an_error() {
    for text in [
        chain(40, "func fN() { fM() + fM() }") + "func f40() { 1 }\npanic(f0() == 0)",
        chain(40, "$fN = func() { $fM() + $fM() }") + "$f40 = func() { 1 }\npanic($f0() == 0)",
        chain(40, "$vM = $vN + $vN") + "$v0 = \"a\"\npanic($v40)",
        chain(40, "$vM = [$vN, $vN]") + "$v0 = 1\npanic($v40 == $v40)",
    ] {
        is_stopped(&text, "too much time or memory");
    }
}

proptest! {
    #![proptest_config(Config { cases: 2_000, rng_seed: RngSeed::Fixed(1), ..Config::default() })]

    // tier: repeat with PROPTEST_CASES=10000
    #[test]
    fn damaged_program_gets_errors_with_places(
        places in any::<[Index; 4]>(),
        lengths in [0..12_usize, 0..24],
    ) {
        static TEXTS: LazyLock<Vec<String>> = LazyLock::new(|| {
            let all = SUBJECTS.into_iter().flat_map(cases).map(|(_, text)| text);
            all.filter(|text| !text.contains("--") && text.len() < 800).collect()
        });
        let [(text, cut), (other, part)] = [0, 1].map(|at| {
            let text = places[at].get(&TEXTS);
            let start = text.floor_char_boundary(places[at + 2].index(text.len()));
            (text, start..text.floor_char_boundary(start + lengths[at]))
        });
        let mut text = text.clone();
        text.replace_range(cut, &other[part]);
        let (expansion, sources) = previewed(&text);
        let report = sources.render(&expansion.findings, false);
        prop_assert!(expansion.program.is_some() || !report.is_empty(), "{text}");
        prop_assert!(expansion.findings.iter().all(|it| it.span.line > 0), "{text}\n{report}");
        prop_assert!(!report.contains("the check has missed"), "{text}\n{report}");
    }
}

/// A program on a host, whose answers the test gives.
struct Running {
    source: Source,
    memo: Memo,
    private: Private,
}

impl Running {
    fn new(text: &str) -> Self {
        let Reading { source, findings, sources } = compiled(text);
        let source = source.unwrap_or_else(|| panic!("{}", lines_of(&findings, &sources)));
        Running { source, memo: Memo::default(), private: Private::default() }
    }

    fn with(&mut self, answers: impl IntoIterator<Item = (Query, Answer)>) -> Expansion {
        Arc::make_mut(&mut self.memo.mcl.answers).extend(answers);
        self.source.for_host(Machine::new("h1").with(&self.private), &mut self.memo)
    }

    fn with_file(&mut self, path: &str, text: &str) -> Expansion {
        self.with([(Query::File(path.to_owned()), Answer::Value(text.into()))])
    }
}

#[test]
fn host_asks_only_what_its_branches_need() {
    let mut host = Running::new(
        r#"import "os"
        noop (if os.readfile("/a") == "on" { os.system("x") } else { "off" }) {}
        noop os.readfile("/b") <|> os.system("y") {}"#,
    );
    assert!(!host.with([]).knows_all_resources);
    assert_eq!(
        host.memo.mcl.awaited(),
        [r#"os.readfile("/a") at main.mcl:2"#, r#"os.readfile("/b") at main.mcl:3"#]
    );
    host.with_file("/a", "off");
    let whole = host.with_file("/b", "b");
    assert_eq!(ids(whole.program.as_ref().unwrap()), ["noop[off]", "noop[b]"]);
    assert_eq!(host.with_file("/a", "on").program, whole.program);
    assert_eq!(host.memo.mcl.awaited(), ["os.system at main.mcl:2"]);
}

#[test]
fn conflict_from_a_live_value_fails_only_its_use() {
    let mut host = Running::new(
        "import \"os\"\nnoop os.readfile(\"/a\") { comment => \"mcl\" }\n--- site.yaml\n\
         roles: [a]\nresources: {noop: [{name: taken}]}",
    );
    let good = host.with_file("/a", "free");
    let kept = host.with_file("/a", "taken");
    assert_eq!((kept.program, kept.fallback_errors.len()), (good.program, 1));
    let mended = host.with_file("/a", "other");
    assert_eq!(ids(&mended.program.unwrap()), ["noop[taken]", "noop[other]"]);
    assert_eq!(mended.fallback_errors, [""; 0]);
}

#[test]
fn waiting_role_holds_up_the_successors_that_it_names() {
    let mut host = Running::new(
        r#"import "os"
        noop os.readfile("/a") { Before => Noop["late"], Depend => Noop["early"] }
        --- site.yaml
resources: {noop: [{name: early}, {name: late}]}
roles: [a]"#,
    );
    assert_eq!(edges(&host.with([]).program.unwrap()), ["roles/a/role.mcl:1 -> late"]);
}

#[test]
fn commands_go_on_while_their_result_is_kept() {
    let mut host = Running::new("import \"os\"\nnoop os.readfile(\"/a\") + os.system(\"c\") {}");
    let command = Query::Command("c".to_owned());
    host.with([(command.clone(), Answer::Value("1".into()))]);
    host.with_file("/a", "a");
    assert_eq!(
        host.with([(Query::File("/a".to_owned()), Answer::Missing)]).fallback_errors.len(),
        1
    );
    assert!(host.memo.mcl.queries.contains_key(&command));
}

#[test]
fn role_at_the_limit_leaves_the_others_running() {
    let role = chain(9, "panic(strings.left_pad(\"\", \"x\", 30000000) == \"\")");
    let site = "roles: [a]\nresources: {noop: [{name: other}]}";
    let mut host = Running::new(&format!("import \"strings\"\n{role}--- site.yaml\n{site}"));
    assert_eq!(ids(&host.with([]).program.unwrap()), ["noop[other]", "noop[roles/a/role.mcl:1]"]);
}

#[test]
fn new_answer_builds_only_the_changed_resource() {
    let mut host = Running::new(
        "import \"os\"\nfile \"/x\" { content => \"x\" }\n\
         file \"/y\" { content => os.readfile(\"/a\") }",
    );
    let [old, new] = ["1", "2"].map(|text| host.with_file("/a", text).program.unwrap());
    assert_eq!(
        [0, 1].map(|at| new.resources[at].fields.is_copy_of(&old.resources[at].fields)),
        [true, false]
    );
}

#[test]
fn errors_quote_no_secret_and_no_live_value() {
    let uses = [
        r#"content => {"a" => "b"}[$x]"#,
        "content => net.cidr_to_ip($x)",
        r#"content => golang.template("{{ ${x} }}")"#,
        r#"content => golang.template("{{ index . .A }}", struct{a => $x})"#,
        "content => deploy.readfile($x)",
        "url => $x",
        "state => $x",
        "source => $x",
    ];
    for (entry, origin) in
        uses.into_iter().flat_map(|it| [(it, "$vars.pw"), (it, "os.readfile(\"/a\")")])
    {
        let mut host = Running::new(&format!(
            "import \"os\"\nimport \"net\"\nimport \"golang\"\nimport \"deploy\"\n\
             $x str = {origin}\n\
             file \"/f\" {{ mode => \"0600\", {entry} }}\n--- site.yaml\nvars: {{pw: }}\n\
             overrides: [{{hosts: [h1], secrets: {{pw: pw.age}}}}]\nroles: [a]\n--- pw.age\n"
        ));
        host.private.secrets.insert("pw.age".to_owned(), Ok("hunter2".to_owned()));
        let expansion = host.with_file("/a", "hunter2");
        assert!(expansion.findings.iter().any(Diagnostic::is_error), "{entry}");
        assert!(!format!("{expansion:?}").contains("hunter2"), "{:?}", expansion.findings);
    }
}

#[test]
fn times_are_local() {
    let mut host = Running::new(
        r#"import "datetime" as *
        import "golang"
        panic(hour(now()) != 17)
        noop [weekday(now()), format(now(), "Mon Monday Jan January Month")] {}
        noop golang.template("{{ datetime_print . }}", now()) {}"#,
    );
    let zone = jiff::tz::TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap();
    let expansion = host.with([
        (Query::Zone, Answer::Zone(zone)),
        (Query::Now, Answer::Value(1_933_515_000.into())),
    ]);
    assert_eq!(
        ids(&expansion.program.unwrap()),
        [
            "noop[wednesday]",
            "noop[Wed Wednesday Apr April Month]",
            "noop[2031-04-09 17:30:00 +0200 CEST]"
        ]
    );
}

#[test]
fn number_of_queries_is_limited() {
    for (function, limit) in [("readfile", 1_000), ("system", 32)] {
        let lines = chain(limit + 1, &format!("panic(os.{function}(\"/N\"))"));
        let mut host = Running::new(&format!("import \"os\"\n{lines}"));
        let lines = Vec::from_iter(host.with([]).findings.iter().map(|found| found.span.line));
        assert_eq!((lines, host.memo.mcl.queries.len()), (vec![limit + 2], limit));
    }
}

/// The first three statements are fixed. Each later one gets a live value in another way.
const PARTLY_LIVE: &str = r#"import "os"
    for $i, $name in ["a", "b"] { noop $name { comment => $vars.text, Before => Noop["plain"] } }
    file "/token" { content => $vars.token, mode => "0600" }
    noop "plain" { comment => if false { $a } else { "never" } }
    $a = os.readfile("/a")
    noop "first" { comment => $a }
    noop "again" { comment => $a }
    $pair = ["x", $a]
    noop "item" { comment => $pair[1] }
    func later($text) { func() { $text } }
    $get = later($a)
    noop "closure" { comment => $get() }
    class both($text) {
        noop "in ${text}" {}
        pkg "vim" { state => if $text == "on" { "newest" } else { "installed" } }
    }
    include both("fixed")
    include both($a)
    if os.readfile("/b") == "on" { noop "on" {} } else { noop "off" {} }
    for $i, $name in ["c", "d"] { noop $name { comment => $a } }
--- site.yaml
roles: [a]
vars: {text: '{{ me.facts.ip }}', token: }
overrides: [{hosts: [h1], secrets: {token: token.age}}]
--- token.age
"#;

#[test]
fn kept_statements_give_what_a_whole_evaluation_gives() {
    let mut host = Running::new(PARTLY_LIVE);
    host.private.secrets.insert("token.age".to_owned(), Ok("hunter2".to_owned()));
    // Each bit of the step changes one answer or one input.
    for step in (0..8).chain([5, 1, 3, 0, 4, 6, 2]) {
        let answers = [("/a", 1), ("/b", 2)].map(|(path, bit)| {
            let text = if step & bit == 0 { "off" } else { "on" };
            (Query::File(path.to_owned()), Answer::Value(text.into()))
        });
        let machine = Machine::new("h1").at(if step & 4 == 0 { "10.0.0.1" } else { "10.0.0.2" });
        let [fast, slow] = [&mut host.memo, &mut Memo::default()].map(|memo| {
            memo.mcl.answers = Arc::new(answers.clone().into());
            host.source.for_host(machine.with(&host.private), memo)
        });
        assert_eq!(lines_of(&fast.findings, host.source.sources()), "", "step {step}");
        assert_eq!(fast.program, slow.program, "step {step}");
        assert_eq!(fast.secret_holders.resources, [ResourceId::new("file", "/token")].into());
    }
}

#[test]
fn change_of_a_live_value_skips_the_fixed_statements() {
    let mut host = Running::new(PARTLY_LIVE);
    host.private.secrets.insert("token.age".to_owned(), Ok("hunter2".to_owned()));
    host.with_file("/a", "off");
    host.with_file("/b", "off");
    // Those are the first loop, the token, `plain`, both of the first include, and one branch.
    assert_eq!(host.memo.mcl.kept_statements(), 6);
}

#[test]
fn live_value_between_loops_patches_only_its_resource() {
    let text = r#"import "os"
        import "iter"
        import "convert"
        for $i, $n in iter.range(10) { noop "a" + convert.int_to_str($n) {} }
        noop "live" { comment => os.readfile("/a") }
        for $i, $n in iter.range(10) { noop "b" + convert.int_to_str($n) {} }
    "#;
    let mut host = Running::new(text);
    host.with_file("/a", "first");
    for content in ["second", "third", "first"] {
        let version = host.memo.version;
        let patched = host.with_file("/a", content).program;
        assert_eq!(patched, Running::new(text).with_file("/a", content).program);
        assert_eq!(host.memo.edited_since(version), Some(&[10][..]));
    }
}

#[test]
fn secret_value_follows_the_rules_of_secrets() {
    let expand = |statement: &str| {
        let mut host = Running::new(&format!(
            "import \"value\"\nimport \"strings\"\n$sent = value.get_str(\"pw\")\n\
             $text = strings.to_upper($sent->value)\nif $sent->ready {{ {statement} }}"
        ));
        let answer = (Query::Sent("pw".to_owned()), Answer::Secret("sesame".to_owned()));
        let expansion = host.with([answer]);
        let report = lines_of(&expansion.findings, host.source.sources());
        (expansion, report)
    };

    let (good, report) = expand(
        r#"file "/f" { content => $text, mode => "0600" }
        value "v" { any => $text }"#,
    );
    assert_eq!(report, "");
    assert!(good.secret_holders.resources.contains(&ResourceId::new("file", "/f")));
    let program = good.program.unwrap();
    assert_eq!(field(&program, "file[/f]", "content").unwrap(), "SESAME");
    assert!(field(&program, "value[v]", quorate_kinds::names::SECRET).is_some());

    for (statement, wanted) in [
        ("noop $text {}", "a name cannot read the secret value[pw]"),
        (r#"print "p" { msg => $text }"#, "`msg` cannot contain the secret value[pw]"),
        (r#"kv "k" { value => $text }"#, "`value` cannot contain the secret value[pw]"),
        (r#"value "v" { any => $text, Meta:export => ["*"] }"#, "exports the secret"),
        (r#"collect value "v" { any => $text }"#, "`any` cannot contain the secret"),
    ] {
        let (_, report) = expand(statement);
        assert!(report.contains(wanted) && !report.contains("SESAME"), "{report}");
    }
}
