//! Checks that evaluating an expression or template stays within the limits, for any source text
//! and any exports. The limits are 64 MiB of memory and, in a release build, 50 ms of CPU time.
//!
//! `QUORATE_CASES=N` tries N random templates. A failure prints the template.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::Duration;

use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike;
use proptest::prelude::*;
use proptest::test_runner::TestRunner;
use quorate::ident::HostName;
use quorate::matching::{Scope, Subject, Template, ThisHost, Vars};
use quorate::spec::{Fields, Value};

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

/// Evaluates a template. Returns the time and memory used, or an error if either exceeds its limit.
fn evaluate(source: &str, vars: &Vars<'_>) -> Result<(Duration, u64), String> {
    std::fs::write("/proc/self/clear_refs", "5").expect("the peak memory can be reset");
    let (before, memory) = (processor(), kilobytes("VmRSS"));
    drop(Template::new(source, Scope::Gather).map(|template| template.value(vars)));
    let took = processor() - before;
    let grown = kilobytes("VmHWM").saturating_sub(memory) << 10;
    match took > TIME_MAX || grown > MEMORY_MAX {
        true => Err(format!("{took:?} and {grown} bytes for {source}")),
        false => Ok((took, grown)),
    }
}

#[test]
fn evaluation_stays_within_64_mib_and_50_ms() {
    let host = HostName::parse("web1").expect("a name");
    let (labels, large, small) = (BTreeMap::new(), fields(1 << 20), fields(100));
    let subject = Subject {
        name: "a",
        kind: "file",
        host: &host,
        channel: "default",
        labels: &labels,
        host_labels: &labels,
        fields: &large,
    };
    let me = ThisHost::new(host.clone());
    let all = [
        Vars::of_all(&[subject; 1000], &me),
        Vars::of_all(&[Subject { fields: &small, ..subject }; 10_000], &me),
    ];
    let most = Cell::new((Duration::ZERO, 0));
    let within = |source: &str| {
        all.iter().try_for_each(|vars| {
            let (took, grown) = evaluate(source, vars)?;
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
