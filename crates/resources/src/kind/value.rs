//! The kind `value`: sends a value to other resources. The value comes from the graph file or from
//! another resource.
//!
//! The resource watches nothing. When another resource refreshes it, the `value` resource reports a
//! change. That change in turn refreshes the resources that the `value` resource notifies.

use std::sync::Arc;

use async_trait::async_trait;

use super::fields::Reader;
use super::{Context, FieldDef, FieldError, FieldType, Kind, Outcome, Resource, Watch};
use quorate_base::ident::ResourceId;
use quorate_base::spec::{Fields, Value};

const FIELDS: &[FieldDef] = &[FieldDef {
    name: "any",
    ty: FieldType::Str,
    doc: "the value, as text; without this field, nothing is sent",
}];

const SENDS: &[FieldDef] = &[
    FieldDef { name: "any", ty: FieldType::Str, doc: "the value" },
    FieldDef { name: "value", ty: FieldType::Str, doc: "the same as `any`" },
];

/// The kind `value`.
pub(super) static KIND: Kind = Kind { sends: SENDS, ..Kind::new("value", FIELDS, build) };

fn build(_: &ResourceId, fields: &Fields) -> Result<Arc<dyn Resource>, Vec<FieldError>> {
    let reader = Reader::new(fields);
    let any = reader.raw("any");
    reader.done(Arc::new(Handed { any }) as Arc<dyn Resource>)
}

#[derive(Debug)]
struct Handed {
    any: Option<String>,
}

#[async_trait]
impl Resource for Handed {
    fn watches(&self) -> Vec<Watch> {
        Vec::new()
    }

    async fn run(&self, cx: &Context) -> Result<Outcome, String> {
        if let Some(any) = &self.any {
            for sent in SENDS {
                cx.outbox.put(sent.name, Value::Str(any.clone()));
            }
        }
        Ok(super::passed_on(cx))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kind::test_run::{build, changed, context, would_change};

    #[tokio::test]
    async fn value_is_sent_if_there_is_one() {
        let cx = context();
        for text in ["0741", ""] {
            let value = build("value", "v", &[("any", text)]).unwrap();
            assert_eq!(value.run(&cx).await, Ok(Outcome::Unchanged));
            let sent = Value::Str(text.to_owned());
            let expected = [("any", &sent), ("value", &sent)];
            let found = cx.outbox.take();
            assert_eq!(found.iter().collect::<Vec<_>>(), expected);
        }
        build("value", "v", &[]).unwrap().run(&cx).await.unwrap();
        assert_eq!(cx.outbox.take(), Fields::new());
    }

    #[tokio::test]
    async fn refresh_is_passed_on() {
        let value = build("value", "v", &[]).unwrap();
        let refreshed = Context { refresh: true, ..context() };
        changed(value.run(&refreshed).await);
        would_change(value.run(&Context { apply: false, ..refreshed }).await);
    }
}
