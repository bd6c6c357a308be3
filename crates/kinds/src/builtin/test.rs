//! The kind `test`: a dummy resource. Use it to test graph files, and to test how values pass
//! between resources. It has a field of each type, fails on request, sends known values, and
//! changes nothing.

use std::collections::BTreeSet;
use std::sync::Arc;

use async_trait::async_trait;

use crate::kind::fields::Reader;
use crate::kind::{
    Conduct, Context, Damage, FieldDef, FieldError, Kind, Outcome, Power, Resource, Watch,
};
use quorate_base::ident::ResourceId;
use quorate_base::spec::{Fields, Value};

/// The value that the resource sends under the key `answer`.
const ANSWER: i64 = 42;

const FIELDS: &[FieldDef] = &[
    FieldDef::flag("bool", "a boolean"),
    FieldDef::text("str", "a string"),
    FieldDef::text("anotherstr", "another text"),
    FieldDef::int("int", "a whole number of 64 bits"),
    FieldDef::int("int8", "a whole number of 8 bits"),
    FieldDef::int("int16", "a whole number of 16 bits"),
    FieldDef::int("int32", "a whole number of 32 bits"),
    FieldDef::int("int64", "a whole number of 64 bits"),
    FieldDef::int("uint", "a whole number that is not negative"),
    FieldDef::int("uint8", "a whole number of 8 bits that is not negative"),
    FieldDef::int("uint16", "a whole number of 16 bits that is not negative"),
    FieldDef::int("uint32", "a whole number of 32 bits that is not negative"),
    FieldDef::int("uint64", "a whole number that is not negative"),
    FieldDef::list("slicestring", "a list of strings"),
    FieldDef::map("mapstring", "a map of strings"),
    FieldDef::flag("validate_bool", "true makes the resource invalid"),
    FieldDef::text("validate_error", "makes the resource invalid, with this error"),
    FieldDef::text("send_value", "the value to send as `hello`"),
    FieldDef::list("expect_recv", "fields that have to be set when the resource runs"),
    FieldDef::list("only_show", "the fields to show in the log; default: all"),
    FieldDef::text("comment", "a remark for people; it has no effect"),
];

const SENDS: &[FieldDef] =
    &[FieldDef::text("hello", "the value of `send_value`"), FieldDef::int("answer", "always 42")];

/// The allowed range of each integer field that has fewer than 64 bits.
const RANGES: [(&str, i64, i64); 8] = [
    ("int8", i8::MIN as i64, i8::MAX as i64),
    ("int16", i16::MIN as i64, i16::MAX as i64),
    ("int32", i32::MIN as i64, i32::MAX as i64),
    ("uint", 0, i64::MAX),
    ("uint8", 0, u8::MAX as i64),
    ("uint16", 0, u16::MAX as i64),
    ("uint32", 0, u32::MAX as i64),
    ("uint64", 0, i64::MAX),
];

const CONDUCT: Conduct = Conduct {
    power: Power::Inert,
    retries: |_| None,
    damage: Damage::NONE,
    runs_in_container: true,
};

/// The kind `test`.
pub(super) static KIND: Kind =
    Kind { checks_first: false, sends: SENDS, ..Kind::new("test", CONDUCT, FIELDS, build) };

fn build(id: &ResourceId, fields: &Fields) -> Result<Arc<dyn Resource>, Vec<FieldError>> {
    let mut reader = Reader::new(fields);
    for (name, least, most) in RANGES {
        reader.number(name, least..=most, "");
    }
    if reader.flag("validate_bool") {
        let message = "`validate_bool` is true, which makes the resource invalid".to_owned();
        reader.refuse("validate_bool", message, "remove it");
    }
    if let Some(text) = reader.owned("validate_error") {
        reader.refuse("validate_error", text, "remove it");
    }
    let expected = names("expect_recv", &mut reader);
    let only = names("only_show", &mut reader);
    let all = fields.iter().filter(|(name, _)| only.is_empty() || only.contains(*name));
    let shown = all.map(|(name, value)| format!(" {name}={value:?}")).collect();
    let missing = expected.into_iter().find(|name| !fields.contains_key(name));
    let hello = reader.raw("send_value");
    reader.done(Arc::new(Double { id: id.clone(), shown, missing, hello }) as Arc<dyn Resource>)
}

/// Reads a list of field names, and rejects names that this kind does not have.
fn names(list: &'static str, reader: &mut Reader) -> BTreeSet<String> {
    let names: BTreeSet<String> = reader.list(list).unwrap_or_default().into_iter().collect();
    for name in names.iter().filter(|name| !FIELDS.iter().any(|field| field.name == **name)) {
        let message = format!("`{list}` has the unknown field `{name}`");
        reader.refuse(list, message, "name fields of this kind");
    }
    names
}

#[derive(Debug)]
struct Double {
    id: ResourceId,
    shown: String,
    missing: Option<String>,
    hello: Option<String>,
}

#[async_trait]
impl Resource for Double {
    fn watches(&self) -> Vec<Watch> {
        Vec::new()
    }

    async fn run(&self, cx: &Context) -> Result<Outcome, String> {
        tracing::info!("{} runs with these fields:{}", self.id, self.shown);
        if let Some(name) = &self.missing {
            return Err(format!(
                "`{name}` is listed in `expect_recv`, but received no value; add it to `recv`"
            ));
        }
        if let Some(hello) = &self.hello {
            cx.outbox.put("hello", Value::Str(hello.clone()));
        }
        cx.outbox.put("answer", Value::Int(ANSWER));
        Ok(crate::kind::passed_on(cx))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kind::test_run::{build, build_values, changed, context};

    #[test]
    fn rejected_on_request_and_if_a_number_does_not_fit() {
        let list = |name: &str| Value::List(vec![Value::Str(name.to_owned())]);
        let cases: [(&str, Value); 6] = [
            ("validate_bool", Value::Bool(true)),
            ("validate_error", Value::Str("no".to_owned())),
            ("int8", Value::Int(128)),
            ("uint64", Value::Int(-1)),
            ("expect_recv", list("nothing")),
            ("only_show", list("nothing")),
        ];
        for (field, value) in cases {
            let errors = build_values("test", "t", &[(field, value)]).unwrap_err();
            assert_eq!(errors.len(), 1);
            assert_eq!(errors[0].field, Some(field));
        }
        for (name, least, most) in RANGES {
            for edge in [least, most] {
                assert!(build_values("test", "t", &[(name, Value::Int(edge))]).is_ok(), "{name}");
            }
        }
    }

    #[tokio::test]
    async fn known_values_are_sent_and_a_refresh_passes_through() {
        let cx = context();
        let test = build("test", "t", &[("send_value", "hi")]).unwrap();
        assert_eq!(test.run(&cx).await, Ok(Outcome::Unchanged));
        let sent = cx.outbox.take();
        assert_eq!(sent.get("hello"), Some(&Value::Str("hi".to_owned())));
        assert_eq!(sent.get("answer"), Some(&Value::Int(42)));
        changed(test.run(&Context { refresh: true, ..cx }).await);
    }

    #[tokio::test]
    async fn missing_received_field_is_an_error() {
        let expect = ("expect_recv", Value::List(vec![Value::Str("str".to_owned())]));
        let test = build_values("test", "t", std::slice::from_ref(&expect)).unwrap();
        let error = test.run(&context()).await.unwrap_err();
        assert_eq!(
            error,
            "`str` is listed in `expect_recv`, but received no value; add it to `recv`"
        );
        let received = ("str", Value::Str("x".to_owned()));
        let test = build_values("test", "t", &[expect, received]).unwrap();
        assert_eq!(test.run(&context()).await, Ok(Outcome::Unchanged));
    }
}
