//! Checks that the fast parser for simple YAML returns the same results as the full YAML parser.

use proptest::prelude::*;
use proptest::sample::select;

use crate::yaml::Findings;
use crate::yaml::tree::parser::{parsed_document, plain_document};

/// Whether the simple parser accepts the text. If it does, the YAML parser must return the same
/// result, including all positions.
fn is_taken(text: &str) -> bool {
    let Some(plain) = plain_document(text) else { return false };
    let mut sink = Findings::default();
    let parsed = parsed_document(text, &mut sink);
    assert!(sink.found.is_empty(), "{text:?}: {:?}", sink.found);
    let parsed = parsed.unwrap_or_else(|| panic!("the YAML parser accepts {text:?}, too"));
    assert!(parsed.is_plain, "{text:?}");
    assert_eq!(format!("{:#?}", plain.root), format!("{:#?}", parsed.root), "{text:?}");
    true
}

#[test]
fn usual_text_needs_no_parser() {
    for text in [
        "graph: g\nresources:\n  file:\n  - name: f1\n    path: /srv/f1\n    mode: '0644'\n    \
         content: \"00000001 xx\\n\"\n  - name: f2\n    path: /srv/f2\n",
        "graph: g\nresources:\n  file:\n    - name: a\n      meta:\n        noop: true\n      \
         fragments:\n      - /a\n      - /b c\n    - name: b\n  noop:\n    - name: c\nedges:\n- \
         name: e1\n  from: {kind: file, name: a}\n  to: {kind: noop, name: c}\n",
        "resources:\n  file:\n  - name: a\n  - ~\n",
        "a: b",
        "a: ''\nb: \"\"\nc: \"\\t\\n\"\nd: 'it\"s \\n # : {'\n",
        "a:\n- b:\n  - c:\n      d: e\n  f: g\n- h\ni: j\n",
        "# Größe\n---\na: b # c\n\n  # d\ne:   # f\n-   g: 'h''i'  # j\n    k: \"\\\"l\\\\\" \n",
        "a: {b: ä, c: [\"*\" , d e, {f: -1}], g: {}, h: []}\n",
        "a: http://b/#c --d=e, [f] {{ g }}\nnet.ipv4.ip_forward: 1\n",
        "a:\n- b: |\n    c\n\n      # d\n\n  # e\n  f: |-  # g\n   h\n- |\n i\n\n",
    ] {
        assert!(is_taken(text), "{text}");
    }
}

#[test]
fn ambiguous_text_is_left_to_the_parser() {
    for text in [
        "",
        "a",
        "a:\n",
        "a:\nb: c\n",
        "a: b\n  c: d\n",
        "a: b\n  c\n",
        " a: b\n",
        "- a\n",
        "a: b: c\n",
        "a: -\n",
        "a: - b\n",
        "a: {b: c, d}\n",
        "a: 'b\n  c'\n",
        "a: \"\\x41\"\n",
        "a: \"\n",
        "a: &b c\n",
        "a: *b\n",
        "a: !b c\n",
        "a: >\n  b\n",
        "a: |\n  b",
        "a: [b,\n  c]\n",
        "a: \"b\"#c\n",
        "a: {{ b }}\n",
        "a: \u{85}\n",
        "? a\n",
        "<<: a\n",
        "a: b\n...\n",
        "a: b\r\n",
        "\ta: b\n",
        "a: b\na: c\n",
        "a:\n - b\n- c\n",
        "a:\n  - b\n  c: d\n",
    ] {
        assert!(!is_taken(text), "{text:?}");
    }
}

/// Fragments for generated lines. Most resemble input that the simple parser accepts.
const PARTS: [&str; 32] = [
    "",
    "---",
    "# ä",
    "v: |",
    "w: |- # x",
    "- |",
    "-  y: z # ä",
    "y: # z",
    "z: [ä, 'b' ] ",
    "- \"c\" # d",
    "a: b",
    "b: c d",
    "c:",
    "d:",
    "- ",
    "- e",
    "- f: g",
    "- g:",
    "h: 'i j'",
    "- 'k'",
    "~",
    "- ~",
    "l: \"m\\n\"",
    "n: {o: p, q: r}",
    "- {s: t}",
    "u: /v/w.x",
    "#",
    "e: -1",
    "a: 0x1f",
    "x",
    ": ",
    "j: \"\\\"",
];

/// Returns one YAML document for each place where `value` can appear, such as in a list or as a
/// key.
fn with_value(value: &str) -> [String; 9] {
    [
        format!("a: {value}\n"),
        format!("a: \"{value}\"\n"),
        format!("a: '{value}'\n"),
        format!("a:\n- {value}\n"),
        format!("a: {{b: {value}}}\n"),
        format!("a: [{value}]\n"),
        format!("a:\n- [b, {value}, c]\n"),
        format!("a: |\n  {value}\nb: c\n"),
        format!("{value}: a\n"),
    ]
}

#[test]
fn one_letter_is_taken_in_every_place() {
    for text in with_value("a") {
        assert!(is_taken(&text), "{text:?}");
    }
}

proptest! {
    #[test]
    fn plain_reading_equals_the_parser(
        lines in prop::collection::vec((0_usize..5, select(&PARTS[..])), 1..9),
        ends in any::<bool>(),
    ) {
        let mut text = String::new();
        for (indent, part) in lines {
            text.push_str(&format!("{:1$}{part}\n", "", indent));
        }
        if !ends {
            text.pop();
        }
        is_taken(&text);
    }

    #[test]
    fn single_values_equal_those_of_the_parser(
        value in prop_oneof!["[ -~\n]{0,12}", "[-aä :#,'\"\\\\\\[\\]{}|\n]{0,8}"],
    ) {
        for text in with_value(&value) {
            is_taken(&text);
        }
    }
}
