//! Checks that evaluating an expression or template stays within the limits, for any source text
//! and any exports. A small input has 64 MiB of memory and, in a release build, 50 ms of CPU time.
//! A large one has 16 times as much. The template of a site has 256 MiB and 3 s. Only `--long`
//! measures this; the other tests check the errors.
//!
//! `QUORATE_CASES=N` tries N random templates. A failure prints the template.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike;
use proptest::prelude::*;
use proptest::test_runner::TestRunner;
use quorate::ident::HostName;
use quorate_base::facts::Facts;
use quorate_base::spec::{Fields, Value};
use quorate_site::expand::{Files, Host, Memo, Roles, Source};
use quorate_template::{Scope, Subject, Template, ThisHost, Vars};

const MEMORY_MAX: u64 = 64 << 20;
/// The time limit of one evaluation. It is higher in debug builds, which are much slower.
const TIME_MAX: Duration = Duration::from_millis(if cfg!(debug_assertions) { 2000 } else { 50 });

/// Templates that used to take seconds and gigabytes to evaluate.
const GREEDY: &[&str] = &[
    "{% set a = exports %}{% set a = [a,a,a,a,a,a,a,a] %}{% set a = [a,a,a,a,a,a,a,a] %}\
     {% set a = [a,a,a,a,a,a,a,a] %}{{ (a ~ '')|length }}",
    "{% set a = exports %}{% set b = [a,a,a,a,a,a,a,a] %}{% set b = [b,b,b,b,b,b,b,b] %}\
     {% set c = [a,a,a,a,a,a,a,a] %}{% set c = [c,c,c,c,c,c,c,c] %}{{ b == c }}{{ b < c }}",
    "{{ [1] * 100000000 == [1] * 100000000 }}",
    "{{ [1] * 100000000 ~ '' }}",
    "{% for e in exports %}{% for f in exports %}{{ 'x' if e.fields.text == f.fields.same }}\
     {% endfor %}{% endfor %}",
    "{% for e in exports %}{{ 'x' if e.fields == (exports|last).fields }}{% endfor %}",
    "{% for e in exports %}{{ 'x' if 'b' in e.fields.text }}{% endfor %}",
    "{% for e in exports %}{{ 'x' if e in exports }}{% endfor %}",
    "{% for e in exports %}{{ 'x' if e.fields.text in exports|map(attribute='fields.same') }}\
     {% endfor %}",
    "{{ exports|map(attribute='fields.text')|join(',')|length }}",
    "{{ exports|map(attribute='fields.list')|join(',')|length }}",
    "{{ exports|map(attribute='fields.text')|sort|length }}",
    "{{ exports|map(attribute='fields')|sort|length }}",
    "{{ exports|map(attribute='fields.text')|unique|length }}",
    "{{ exports|map(attribute='fields')|unique|length }}",
    "{% for e in exports %}{{ e.fields.text[1:]|length }}{% endfor %}",
    "{% for e in exports %}{{ e.fields.list[::-1]|length }}{% endfor %}",
    "{% set a = 'aaaaaaaaaaaaaaaa' * 65536 %}{% for e in exports %}{{ 'x' if a < a ~ 'a' }}\
     {% endfor %}",
    "{% for e in exports %}{{ e.fields.text|replace('', 'aaaaaaaaaaaaaaaa')|length }}{% endfor %}",
    "{% for e in exports %}{{ e.fields.text|upper|lower|trim('a')|length }}{% endfor %}",
    "{% for e in exports %}{{ e.fields|tojson|length }}{% endfor %}",
    "{{ exports|tojson|length }}",
    "{{ exports }}",
    "{% for e in exports %}{{ e.fields.map[e.fields.text]|default('') }}{% endfor %}",
    "{% for a in exports %}{% for b in exports %}{% for c in exports %}{% endfor %}{% endfor %}\
     {% endfor %}",
];

/// Builds the fields of an export. The parameter is the approximate size of each field, in bytes.
fn fields(bytes: usize) -> Fields {
    let text = "a".repeat(bytes);
    let list = (0..).take(bytes / 20).map(Value::Int).collect();
    let map = (0..bytes / 100).map(|at| (format!("{text:.100}{at}"), Value::Bool(true))).collect();
    Fields::from([
        ("list", Value::List(list)),
        ("map", Value::Map(map)),
        ("same", Value::Str(text.clone())),
        ("text", Value::Str(text)),
    ])
}

fn kilobytes(name: &str) -> u64 {
    let about = std::fs::read_to_string("/proc/self/status").expect("it is there");
    let line = about.lines().find_map(|line| line.strip_prefix(name)).expect("it is in there");
    let number = line.trim_start_matches(':').trim().trim_end_matches(" kB");
    number.parse().expect("it is a number")
}

fn processor() -> Duration {
    let usage = getrusage(UsageWho::RUSAGE_THREAD).expect("the kernel counts");
    let time = usage.user_time() + usage.system_time();
    Duration::from_micros(time.num_microseconds().unsigned_abs())
}

/// A grammar for random templates. Each entry is `(symbol, n, replacements)`. For example, the
/// symbol `S` can become `{{ T }}`, and then `T` is replaced in turn. At the maximum depth, only
/// the first `n` replacements are allowed, so that the recursion ends.
const GRAMMAR: &[(char, usize, &[&str])] = &[
    (
        'S',
        2,
        &[
            "{{ T|length }}",
            "{{ T }}",
            "{% set t = T %}S",
            "{% set l = L %}S",
            "{% for e in exports %}SS{% endfor %}",
            "{% for t in L %}SS{% endfor %}",
            "{% if B %}S{% endif %}S",
        ],
    ),
    (
        'T',
        4,
        &[
            "t",
            "'a'",
            "e.fields.text",
            "e.fields.same",
            "(T ~ T)",
            "(T|upper)",
            "(T|slug)",
            "(T|trim(T))",
            "(T|replace(T, T))",
            "(T|replace('', T))",
            "(L|join(T))",
            "(L|first|default(T))",
            "(L|tojson)",
            "(e.fields|tojson)",
            "(T if B else T)",
        ],
    ),
    (
        'L',
        5,
        &[
            "l",
            "exports",
            "e.fields.list",
            "e.fields.map",
            "(exports|map(attribute='fields.text'))",
            "(L|sort)",
            "(L|unique)",
            "(exports|sort(T))",
            "(L|map('tojson'))",
            "(L|map('upper'))",
            "(L|map(attribute=T, default=T))",
            "(exports|selectattr('fields.text', 'in', T))",
            "(L|rejectattr(T))",
        ],
    ),
    ('B', 1, &["t", "T == T", "T < T", "T in T", "T in L", "T is endingwith T", "e.fields.map[T]"]),
];

/// Replaces a symbol of `GRAMMAR`, such as `S`, with template text. `choices` selects among the
/// possible replacements. If `letter` is not a symbol, it is returned unchanged.
fn grown(letter: char, depth: usize, choices: &mut impl Iterator<Item = usize>) -> String {
    let Some((_, ends, forms)) = GRAMMAR.iter().find(|(own, ..)| *own == letter) else {
        return letter.to_string();
    };
    let forms = if depth == 0 { &forms[..*ends] } else { forms };
    let form = forms[choices.next().unwrap_or(0) % forms.len()];
    let below = depth.saturating_sub(1);
    form.chars().map(|letter| grown(letter, below, choices)).collect()
}

/// The time and the memory that `work` uses.
fn measure(work: impl FnOnce()) -> (Duration, u64) {
    std::fs::write("/proc/self/clear_refs", "5").expect("the peak memory can be reset");
    let before = processor();
    let memory = kilobytes("VmRSS");
    work();
    (processor() - before, kilobytes("VmHWM").saturating_sub(memory) << 10)
}

/// Evaluates a template. Returns the time and memory used, or an error if either exceeds its limit.
fn evaluate(source: &str, vars: &Vars<'_>, shares: u32) -> Result<(Duration, u64), String> {
    let (took, grown) =
        measure(|| drop(Template::new(source, Scope::Gather).map(|template| template.value(vars))));
    match took > shares * TIME_MAX || grown > u64::from(shares) * MEMORY_MAX {
        true => Err(format!("{took:?} and {grown} bytes for {source}")),
        false => Ok((took, grown)),
    }
}

/// Tries greedy and random templates, which may use `shares` times the limits. Each input is a
/// number of exports, and the size of their fields.
fn assert_bounded(inputs: &[(usize, usize)], shares: u32) {
    let host = HostName::parse("web1").expect("a name");
    let labels = BTreeMap::new();
    let inputs = Vec::from_iter(inputs.iter().map(|(count, bytes)| (*count, fields(*bytes))));
    let subject = |fields| Subject {
        name: "a",
        kind: "file",
        host: &host,
        channel: "default",
        labels: &labels,
        host_labels: &labels,
        fields,
    };
    let me = ThisHost::new(host.clone());
    let all =
        Vec::from_iter(inputs.iter().map(|(count, fields)| {
            Vars::of_lists(&vec![subject(fields); *count], Vec::new(), &me)
        }));
    let most = Cell::new((Duration::ZERO, 0));
    let within = |source: &str| {
        all.iter().try_for_each(|vars| {
            let (took, grown) = evaluate(source, vars, shares)?;
            most.set((most.get().0.max(took), most.get().1.max(grown)));
            Ok::<(), String>(())
        })
    };
    let wrong: Vec<String> = GREEDY.iter().filter_map(|source| within(source).err()).collect();
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    let cases = std::env::var("QUORATE_CASES").ok().and_then(|cases| cases.parse().ok());
    let mut runner = TestRunner::new(ProptestConfig::with_cases(cases.unwrap_or(20)));
    let choices = prop::collection::vec(0..1000_usize, 0..60);
    let found = runner.run(&choices, |choices| {
        let source = grown('S', 7, &mut choices.into_iter());
        let source =
            format!("{{% set t = 'a' %}}{{% set l = [1] %}}{{% set e = exports[0] %}}{source}");
        within(&source).map_err(TestCaseError::fail)
    });
    println!("at most {:?} and {} bytes", most.get().0, most.get().1);
    found.unwrap_or_else(|why| panic!("{why}"));
}

/// A site with one template. The file `N` includes the file `N - 1` ten times.
struct OneTemplate(String);

impl Files for OneTemplate {
    fn read(&self, path: &str) -> Result<Vec<u8>, String> {
        Ok(match path.parse::<u32>() {
            Ok(0) => Vec::new(),
            Ok(number) => format!("{{% include '{}' %}}", number - 1).repeat(10).into(),
            Err(_) => self.0.clone().into(),
        })
    }

    fn roles(&self) -> Vec<String> {
        Vec::new()
    }

    fn locate(&self, path: &str) -> Result<String, String> {
        Ok(path.to_owned())
    }
}

/// Checks that a site rejects a template with an error that has these words.
fn assert_stopped(language: u32, source: &str, words: &str) {
    let site =
        format!("language: {language}\ngraph: g\nresources: {{file: [{{name: /f, template: t}}]}}");
    let me = ThisHost::new(HostName::parse("web1").expect("a name"));
    let files = Arc::new(OneTemplate(source.into()));
    let reading = Source::read("site.yaml", site, files, Roles::Used);
    let host = Host { me: &me, facts: &Facts::default(), private: None };
    let found = match reading.source {
        Some(site) => site.for_host(host, &mut Memo::default()).findings,
        None => reading.findings,
    };
    assert!(
        found.iter().any(|finding| finding.is_error() && finding.message.contains(words)),
        "{source}: {found:?}"
    );
}

/// Like [`assert_stopped`], and checks the time and the memory that this takes.
fn assert_stopped_early(language: u32, source: &str, words: &str) {
    let (took, grown) = measure(|| assert_stopped(language, source, words));
    println!("{took:.1?} and {} MiB for {source:.200}", grown >> 20);
    assert!(took <= 60 * TIME_MAX && grown <= 4 * MEMORY_MAX, "{source}");
}

const SPENT: &str = "too much time or memory";

#[test]
fn sites_stop_templates_that_grow() {
    try_growing_templates(assert_stopped);
}

fn try_growing_templates(check: fn(u32, &str, &str)) {
    for language in [2, 3] {
        check(language, "{{ range(999999999999) | length }}", SPENT);
        check(language, "{{ 'a\\nb' | indent(999999999999) }}", SPENT);
        check(
            language,
            &("{% set a = 'a' %}".to_owned() + &"{% set a = a ~ a %}".repeat(60)),
            SPENT,
        );
    }
    for expression in [
        "'a' * n",
        "[1] * n",
        "'a' | center(n)",
        "'a'.zfill(n)",
        "[[1]] | to_json(indent=n)",
        "('%' ~ n ~ 's') % 1",
        "'a' | comment(prefix_count=n)",
        "range(9999) | product(range(9999))",
        "('a' * 99999) | replace('a', 'b' * 99999)",
        "range(9999) | join('a' * 99999)",
    ] {
        check(3, &format!("{{% set n = 2 ** 62 %}}{{{{ {expression} }}}}"), SPENT);
    }
    check(3, "{% include '12' %}", "included files");
}

#[test]
fn deep_templates_fit_into_the_stack() {
    try_deep_templates(assert_stopped);
}

fn try_deep_templates(check: fn(u32, &str, &str)) {
    let nested =
        |start: &str, core: &str, end: &str, times| start.repeat(times) + core + &end.repeat(times);
    for body in [
        "{{ m() }}".to_owned(),
        nested("{% for a in [1] %}", "{{ m() }}", "{% endfor %}", 31),
        nested("{% filter trim %}", "{{ m() }}", "{% endfilter %}", 31),
        nested("{% block b %}", "", "{% endblock %}", 99),
        format!("{{{{ {} }}}}", nested("[", "m()", "]", 40)),
        format!("{{{{ {} }}}}", nested("1 | d(", "m()", ")", 40)),
        format!("{{{{ {} }}}}", nested("", "m()", " ~ 1", 250)),
        format!("{{{{ 'a' | map({}'upper') }}}}", "'map', ".repeat(999)),
    ] {
        check(3, &format!("{{% macro m() %}}{body}{{% endmacro %}}{{{{ m() }}}}"), "nested");
    }
    for deeper in ["[ns.a]", "ns.a | batch(1)", "ns.a | zip", "dict(a=ns.a)"] {
        let turns =
            format!("{{% for i in range(99999) %}}{{% set ns.a = {deeper} %}}{{% endfor %}}");
        check(3, &format!("{{% set ns = namespace(a=[1]) %}}{turns}"), "nested");
    }
    check(3, "{% include '99' %}", "nested");
}

mod long {
    use super::*;

    #[test]
    #[ignore = "slow"]
    fn evaluation_stays_within_64_mib_and_50_ms() {
        support::process::isolated(|| {
            assert_bounded(&[(1, 2_000), (10, 100)], 1);
        });
    }

    #[test]
    #[ignore = "slow"]
    fn sites_stop_templates_within_their_limits() {
        support::process::isolated(|| {
            try_growing_templates(assert_stopped_early);
            try_deep_templates(assert_stopped_early);
        });
    }

    #[test]
    #[ignore = "slow"]
    fn limits_stop_growing_with_a_huge_input() {
        support::process::isolated(|| {
            assert_bounded(&[(1_000, 1 << 20), (10_000, 100)], 16);
        });
    }

    /// Repeats each expression until the budget ends, and keeps its results.
    #[test]
    #[ignore = "slow"]
    fn filters_and_macros_pay_for_their_work() {
        support::process::isolated(|| {
            let start = "{% set t = 'é <\\n\\x01' * 9999 %}{% set l = range(9999) %}\
                {% set all = [] %}\
                     {% set m = dict(l | zip(l)) %}{% macro f(n) %}{{ f(n - 1) ~ f(n - 1) if n }}\
                     {% endmacro %}";
            for expression in [
                "f(30)",
                "namespace(a=t)",
                "t | list",
                "t | title",
                "t.split()",
                "t[::-1]",
                "t | comment",
                "t | trim(t)",
                "t | urlencode",
                "t | hash",
                "t is version(t)",
                "t | regex_findall('')",
                "t | regex_replace('(?s).*x|.', '')",
                "t is search('(?s).{999}x')",
                "'' is match('(?i)[\\\\w]{9}' ~ i)",
                "([t] * 9999) | string",
                "([t] * 9999) | tojson",
                "([t] * 9999) | to_yaml",
                "([l] * 9999) | flatten",
                "([t] * 9999) | sort",
                "l | sort",
                "l | batch(1) | unique",
                "l | union(l)",
                "l | select('in', l)",
                "l | map('to_yaml')",
                "l | batch(1) | sum(start=[])",
                "l | map(attribute='a.b')",
                "l | map('round', 9)",
                "m | dict2items",
                "m | combine(m)",
                "m | dictsort",
                "m == m",
                "m | to_json | from_json",
                "'%.300f' % 1e300",
            ] {
                let turns = format!(
                    "{{% for i in l %}}{{% for j in l %}}{{{{ all.append({expression}) }}}}"
                );
                println!("{expression}");
                assert_stopped_early(
                    3,
                    &format!("{start}{turns}{{% endfor %}}{{% endfor %}}"),
                    SPENT,
                );
            }
        });
    }
}
