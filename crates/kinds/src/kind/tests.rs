//! Tests what must hold for every kind.

use std::collections::BTreeSet;

use super::*;
use super::{exportable, find};
use crate::builtin::all;
use crate::builtin::noop::idle;
use quorate_base::ident::ResourceId;
use quorate_base::spec::rule::Allowance;

#[test]
fn kinds_that_can_take_over_a_host_stay_powerful() {
    let names = "archive cron exec group gzip hostname line mount output pkg probe repository \
                 setting ssh:authorized_key svc sysctl tar user puppet";
    for name in names.split(' ') {
        assert_eq!(find(name).unwrap().power(), Power::Powerful, "{name}");
    }
    for name in ["file", "kv"] {
        assert_eq!(find(name).unwrap().power(), Power::Content, "{name}");
    }
}

#[test]
fn choices_have_the_words_that_each_kind_offers() {
    for kind in all() {
        for field in kind.fields() {
            let fields = Fields::from([(field.name, Value::Str("odd".to_owned()))]);
            // Some kinds read their fields only if the name is valid.
            let ids = ["a", "/a", "a.b"].map(|name| ResourceId::new(kind.name(), name));
            let errors = ids.iter().filter_map(|id| kind.build(id, &fields).err());
            let refusal = errors.flatten().find(|error| {
                ["unknown value `odd`", "cannot be `odd`"]
                    .iter()
                    .any(|end| error.message.ends_with(end))
            });
            let help = refusal.and_then(|error| error.help).unwrap_or_default();
            let offered: BTreeSet<_> =
                help.split('`').skip(1).step_by(2).filter(|word| !word.contains('*')).collect();
            assert_eq!(
                BTreeSet::from_iter(field.words().iter().copied()),
                offered,
                "{} {}",
                kind.name(),
                field.name
            );
        }
    }
}

#[test]
fn collected_tree_or_pattern_needs_consent() {
    let text = |text: &str| Value::Str(text.to_owned());
    let tree = Fields::from([("recurse", Value::Bool(true)), ("owner", text("app"))]);
    for (kind, fields, needed) in [
        ("file", tree, Allowance::Power),
        ("file", Fields::from([("mode", text("u+s"))]), Allowance::Setid),
        ("line", Fields::from([("regexp", text("."))]), Allowance::Remove),
        ("line", Fields::from([("marker", text("# {mark}"))]), Allowance::Remove),
    ] {
        let kind = exportable().find(|it| it.name == kind).unwrap();
        let needs = (kind.needed_allowances)(&fields, &fields);
        assert_eq!(Vec::from_iter(needs.into_iter().map(|(allowance, _)| allowance)), [needed]);
    }
}

/// Only a debug build records which fields are read.
#[cfg(debug_assertions)]
mod declared_fields {
    use super::*;
    use crate::builtin::all;

    const SAMPLE_TEXT: &str = "/a";

    fn sample(field: &FieldDef) -> (&'static str, Value) {
        let text = Value::Str(SAMPLE_TEXT.to_owned());
        let value = match field.ty {
            FieldType::Str => text,
            FieldType::Bool => Value::Bool(true),
            FieldType::Int => Value::Int(1),
            FieldType::StrList => Value::List(vec![text]),
            FieldType::StrMap => Value::Map([("a".to_owned(), text)].into()),
        };
        (field.name, value)
    }

    fn call_each_function(kind: &Kind, id: &ResourceId, fields: &Fields) {
        drop(kind.build(id, fields));
        kind.warnings(id, fields);
        kind.inverse(fields);
        kind.subject(id, fields);
        kind.managed_object(id, fields);
        kind.aspects(id, fields);
        if let Some(paths) = kind.paths {
            (paths.of)(id, fields);
        }
        kind.flapping_cause(fields);
        (kind.needed_allowances)(fields, fields);
        for name in kind.inputs(fields).iter().chain(kind.places).chain(kind.sealable) {
            fields.get(name);
        }
        if let Some(undo) = kind.undo {
            undo.claims(id, fields);
            undo.acts(fields);
            undo.wants(id, fields);
            undo.unit(id, fields);
        }
    }

    /// Tries the kind without fields, with all of them, and with each pair.
    fn undeclared_reads(kind: &Kind) -> BTreeSet<String> {
        let mut samples = vec![Fields::new(), kind.fields.iter().map(sample).collect()];
        for (at, first) in kind.fields.iter().enumerate() {
            for second in &kind.fields[at..] {
                samples.push(Fields::from([sample(first), sample(second)]));
            }
        }

        let mut read = Fields::names_read_by(|| {
            for name in ["a", "/b/"] {
                for fields in &samples {
                    call_each_function(kind, &ResourceId::new(kind.name, name), fields);
                }
            }
        });
        // The agent adds marks in parentheses, which no file can set.
        read.retain(|name| !name.starts_with('(') && kind.fields.iter().all(|it| it.name != name));
        // The kind `test` looks up the names that `expect_recv` lists.
        read.retain(|name| name != SAMPLE_TEXT);
        read.into_iter().collect()
    }

    #[test]
    fn kinds_read_only_the_fields_that_they_declare() {
        let mut reads =
            Vec::from_iter(all().iter().map(|kind| (kind.name, undeclared_reads(kind))));
        reads.retain(|(_, names)| !names.is_empty());
        assert_eq!(reads, []);
    }

    #[test]
    fn misspelt_read_is_found() {
        const FIELDS: &[FieldDef] = &[FieldDef::text("colour", "")];
        let kind = Kind::new("paint", Conduct::IDLE, FIELDS, |id, fields| {
            str_field(fields, "color");
            Ok(idle(id))
        });
        assert_eq!(undeclared_reads(&kind), ["color".to_owned()].into());
    }
}
