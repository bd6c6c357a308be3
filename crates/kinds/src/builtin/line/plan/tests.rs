//! Tests the edits of patterns and blocks on texts.

use dice::Dice;

use super::*;
use crate::builtin::line::spans::{self, Original};
use crate::builtin::line::{KIND, fields};
use crate::kind::fields::Reader;
use quorate_base::ident::ResourceId;
use quorate_base::spec::{Fields, Value};

/// Reads `NAME:TEXT;FLAG`.
fn fields_of(declaration: &str) -> Fields {
    let field = |field: &str| match field.split_once(':') {
        Some((name, text)) => (name.to_owned(), Value::Str(text.to_owned())),
        None => (field.to_owned(), Value::Bool(true)),
    };
    declaration.split(';').map(field).collect()
}

fn wanted(declaration: &str) -> Option<Wanted> {
    let fields = fields_of(declaration);
    let mut reader = Reader::new(&fields);
    let wanted = fields::read(&mut reader);
    reader.done(wanted).ok()
}

fn edited(declaration: &str, old: &str) -> Result<String, Refusal> {
    let edit = wanted(declaration).unwrap().plan(old.as_bytes())?;
    Ok(edit.map_or(old.to_owned(), |edit| String::from_utf8(edit.content).unwrap()))
}

#[test]
fn patterns_and_blocks_reach_their_result_in_one_run() {
    for (declaration, old, new) in [
        ("regexp:^a;content:a3", "a1\na2\nb", "a1\na3\nb"),
        ("regexp:^a;content:a3;firstmatch", "a1\na2\n", "a3\na2\n"),
        ("regexp:^a.$;content:a3", "\u{feff}a1\r\nb\n", "\u{feff}a3\r\nb\n"),
        ("regexp:^#a;content:a", "#a\nb\n#a", "a\nb\na\n"),
        ("regexp:^a;content:a;insertafter:b {", "b {\n}\n", "b {\na\n}\n"),
        ("regexp:^a;state:absent", "a1\nb\na2", "b\n"),
        (r"regexp:^(a+)=;content:\g<1>=2;backrefs", "aa=1\n", "aa=2\n"),
        (r"regexp:^(a+)=;content:\1=2;backrefs", "b", "b"),
        ("content:a;insertbefore:BOF", "b\r\n", "a\r\nb\r\n"),
        ("content:a;insertbefore:c", "b", "b\na\n"),
        ("content:a;insertbefore:b", "b\na\n", "b\na\n"),
        ("content:a\r\nb\r\n", "b\na\n", "b\na\na\nb\n"),
        ("content:a\nb;state:absent", "b\na\nb\na\n", "b\na\n"),
        ("marker:{mark};content:a", "x", "x\nBEGIN\na\nEND\n"),
        ("marker:{mark};content:a", "BEGIN\r\nb\r\nEND\r\nx", "BEGIN\r\na\r\nEND\r\nx"),
        ("marker:{mark};content:a", "BEGIN\na\nx\n", "BEGIN\na\nEND\nx\n"),
        ("marker:{mark};content:a", "x\na\nEND\n", "x\nBEGIN\na\nEND\n"),
        (
            "marker:{mark};content:a",
            "BEGIN\nb\nEND\nBEGIN\nEND\n",
            "BEGIN\na\nEND\nBEGIN\na\nEND\n",
        ),
        ("marker:{mark};content:", "BEGIN\nb\nEND\nBEGIN 2\nEND 2\n", "BEGIN 2\nEND 2\n"),
    ] {
        assert_eq!(edited(declaration, old).as_deref(), Ok(new), "{declaration}");
        assert_eq!(edited(declaration, new).as_deref(), Ok(new), "{declaration}");
    }
}

#[test]
fn pattern_keeps_out_of_the_block_of_another_resource() {
    for (declaration, new) in [
        ("content:x;insertbefore:a", "x\nBEGIN\na\nEND\nz\n"),
        ("content:x;insertafter:a", "BEGIN\na\nEND\nx\nz\n"),
        ("content:a2;regexp:^a", "BEGIN\na\nEND\nz\na2\n"),
    ] {
        let blocks_in_file = [wanted("marker:{mark};content:a").unwrap()].into();
        let line = Wanted { blocks_in_file, ..wanted(declaration).unwrap() };
        let edit = line.plan(b"BEGIN\na\nEND\nz\n").unwrap().unwrap();
        assert_eq!(String::from_utf8(edit.content).unwrap(), new, "{declaration}");
    }
}

#[test]
fn endless_rewrite_and_open_block_are_refused() {
    assert_eq!(edited(r"regexp:^(a.*);content:\1 x;backrefs", "b\na\n"), Err(Refusal::Restless(2)));
    assert_eq!(edited("marker:{mark};content:a", "BEGIN\nx\n"), Err(Refusal::LoneMarker(1)));
}

#[test]
fn resources_that_would_fight_over_a_line_conflict() {
    let aspects =
        |declaration| KIND.aspects(&ResourceId::new("line", "/f"), &fields_of(declaration));
    for (one, other, is_certain) in [
        ("regexp:^a;content:a1", "regexp:^a.;content:a2", Some(true)),
        ("regexp:^a;state:absent", "content:a2", Some(true)),
        ("marker:{mark};content:a", "marker:{mark};content:b", Some(true)),
        ("regexp:^a;content:a1", "content:a2", Some(false)),
        ("regexp:^a;content:a1", "regexp:^b;content:b1", None),
    ] {
        let found = crate::kind::conflict(&aspects(one), &aspects(other));
        assert_eq!(found.map(|found| found.certain), is_certain, "{one} and {other}");
    }
}

#[test]
fn random_edits_come_to_rest_and_can_be_undone() {
    let mut edits = 0;
    for seed in 0..1500 {
        let mut dice = Dice::new(seed);
        let mut text = |pieces: &[&str], most| {
            String::from_iter((0..=dice.below(most)).map(|_| *dice.pick(pieces).unwrap()))
        };
        let old = text(&["a\n", "b\r\n", "ab\n", "\n", "BEGIN\n", "END\n"], 6);
        let pattern = text(&["a", "(b)", "^", "$", "(.*)", "[", "{", "é"], 3);
        let content = text(&["a", "b", "\n", "\\", "\\1", "g<", ">", "é"], 3);
        let form =
            text(&["regexp", "backrefs;regexp", "insertafter", "marker:{mark};insertbefore"], 1);
        let Some(wanted) = wanted(&format!("{form}:{pattern};content:{content}")) else { continue };
        let Ok(Some(edit)) = wanted.plan(old.as_bytes()) else { continue };
        assert_eq!(wanted.plan(&edit.content), Ok(None), "seed {seed}");

        let old = old.as_bytes();
        let splices = wanted.splices(old).unwrap();
        let originals = Vec::from_iter(splices.iter().map(|splice| Original::of(splice, old)));
        let token = spans::token(splices.iter().map(|splice| &splice.new[..]));
        let undone = spans::put_back(&edit.content, &originals, &token, &Default::default());
        assert_eq!(undone.as_deref(), Some(old), "seed {seed}");
        edits += 1;
    }
    assert!(edits > 300, "{edits}");
}
