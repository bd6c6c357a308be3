//! Tests for `recv`. The tests define their own resource kinds to send values.

use std::sync::Arc;

use crate::yaml::parse_with;
use quorate_base::diag::Diagnostic;
use quorate_base::ident::ResourceId;
use quorate_base::spec::{Fields, Receive};
use quorate_engine::graph::{Compiled, compile_with};
use quorate_kinds::kind::{Conduct, FieldDef, FieldError, Kind, Resource, find};

const TABLE: &[FieldDef] = &[FieldDef::text("text", "a text"), FieldDef::int("number", "a number")];

/// A resource kind with the fields `text` and `number`. It also sends two values with these names,
/// which other resources can receive with `recv`.
static THING: Kind = Kind { sends: TABLE, ..Kind::new("thing", Conduct::IDLE, TABLE, build) };

/// Sends nothing.
static MUTE: Kind = Kind::new("mute", Conduct::IDLE, TABLE, build);

const KINDS: &[&Kind] = &[&MUTE, &THING];

fn build(id: &ResourceId, _: &Fields) -> Result<Arc<dyn Resource>, Vec<FieldError>> {
    find("noop").expect("it is a kind").build(id, &Fields::new())
}

/// Returns a graph file with three resources: `mute[m]`, `thing[a]` and `thing[b]`. The argument
/// `recv` is inserted as the `recv` setting of `thing[b]`.
fn file(recv: &str) -> String {
    format!(
        "graph: g\nresources:\n  mute:\n  - name: m\n  thing:\n  - name: a\n  - name: b\n    \
         recv: {recv}\n"
    )
}

fn refused(text: &str) -> Vec<Diagnostic> {
    let (program, found) = parse_with(KINDS, text);
    assert!(program.is_none(), "{text}");
    found
}

fn compiled(text: &str) -> Compiled {
    let (program, found) = parse_with(KINDS, text);
    let program = program.unwrap_or_else(|| panic!("{found:?}"));
    compile_with(KINDS, &program, &[]).expect("there is no mistake in it")
}

#[test]
fn sender_runs_before_the_receiver() {
    let graph = compiled(&file("{text: {kind: thing, name: a, key: text}}")).graph;
    let [a, b] = ["a", "b"].map(|name| ResourceId::new("thing", name));
    assert!(graph.edges.keys().eq([&(a.clone(), b.clone())]));
    let receive = Receive { from: a, key: "text".to_owned() };
    assert_eq!(graph.vertices[&b].receives["text"], receive);
}

#[test]
fn a_written_edge_of_the_same_ends_keeps_its_notify() {
    let text = file("{text: {kind: thing, name: a, key: text}}")
        + "edges:\n- from: {kind: thing, name: a}\n  to: {kind: thing, name: b}\n  notify: true\n";
    let graph = compiled(&text).graph;
    assert!(graph.edges.len() == 1 && graph.edges.values().all(|edge| edge.notify));
}

#[test]
fn each_mistake_is_named_where_it_stands() {
    let table = [
        ("{tex: {kind: thing, name: a, key: text}}", 12, "kind `thing` has no field `tex`"),
        ("{text: {kind: thin, name: a, key: text}}", 25, "unknown kind `thin`"),
        ("{text: {kind: thing, name: c, key: text}}", 38, "thing[c] is not declared"),
        ("{text: {kind: thing, name: a, key: txt}}", 46, "`thing` sends no `txt`"),
        ("{text: {kind: mute, name: m, key: text}}", 45, "`mute` sends no values"),
        (
            "{text: {kind: thing, name: b, key: text}}",
            38,
            "thing[b] cannot receive a value from itself",
        ),
        ("{text: {kind: thing, name: a, kee: text}}", 41, "unknown key `kee`"),
        ("{text: {kind: thing, name: a}}", 18, "`recv.text` has no `key`"),
        ("{text: a}", 18, "`recv.text` must be a map"),
        ("[a]", 11, "`recv` must be a map"),
        ("{text: {kind: [a], name: a, key: text}}", 25, "`kind` takes a string"),
    ];
    for (recv, column, message) in table {
        let found = refused(&file(recv));
        let [one] = &found[..] else { panic!("{recv}: {found:?}") };
        assert!(one.message.starts_with(message), "{}", one.message);
        assert_eq!((one.span.line, one.span.column), (8, column), "{recv}");
    }
}

#[test]
fn a_value_of_another_type_than_the_field_is_refused() {
    let found = refused(&file("{number: {kind: thing, name: a, key: text}}"));
    assert_eq!(
        found[0].message,
        "field `number` of kind `thing` takes a whole number, but the value `text` that kind \
         `thing` sends is a string"
    );
}

#[test]
fn the_nearest_name_of_each_part_is_offered() {
    for (recv, help) in [
        ("{nubmer: {kind: thing, name: a, key: text}}", "did you mean `number`?"),
        ("{text: {kind: thing, name: a, key: nubmer}}", "did you mean `number`?"),
        ("{text: {kind: thign, name: a, key: text}}", "did you mean `thing`?"),
    ] {
        assert_eq!(refused(&file(recv))[0].help.as_deref(), Some(help), "{recv}");
    }
}

#[test]
fn mutual_receivers_are_a_cycle() {
    let recv = |from: &str| format!("recv: {{text: {{kind: thing, name: {from}, key: text}}}}");
    let text = format!(
        "graph: g\nresources:\n  thing:\n  - name: a\n    {}\n  - name: b\n    {}\n",
        recv("b"),
        recv("a")
    );
    let found = refused(&text);
    assert!(found[0].message.contains("thing[a] -> thing[b] -> thing[a]"), "{found:?}");
}

#[test]
fn paths_cannot_be_received() {
    for (kind, field) in [("file", "path"), ("file", "basename"), ("line", "file"), ("tar", "path")]
    {
        let text = format!(
            "graph: g\nresources:\n  exec:\n  - name: e\n  {kind}:\n  - name: /x/y\n    \
             recv: {{{field}: {{kind: exec, name: e, key: stdout}}}}\n"
        );
        let (program, found) = crate::yaml::parse(&text);
        assert!(program.is_none());
        let wanted = format!("field `{field}` of kind `{kind}` cannot be set with `recv`");
        assert!(found.iter().any(|one| one.message == wanted), "{found:?}");
    }
}

#[test]
fn an_exported_resource_receives_nothing() {
    let text = file("{text: {kind: thing, name: a, key: text}}");
    let hidden = text.replace("name: b", "name: '@@b'");
    let shared = text.replace("name: b", "name: b\n    export: true");
    for text in [hidden, shared] {
        let found = "thing[b] is exported, but received values cannot be exported";
        assert_eq!(refused(&text)[0].message, found);
    }
}

#[test]
fn receiving_nothing_is_allowed() {
    for recv in ["{}", "~", ""] {
        assert!(compiled(&file(recv)).graph.edges.is_empty());
    }
}
