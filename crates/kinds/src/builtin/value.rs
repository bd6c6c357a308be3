//! The kind `value`: sends a value to other resources. The value comes from the graph file or from
//! another resource.
//!
//! The resource watches nothing. When another resource refreshes it, the `value` resource reports a
//! change. That change in turn refreshes the resources that the `value` resource notifies.
//!
//! A sealed value, or one that is made from a secret, has the mark [`SECRET`]. It sends the mark
//! with its text, so that each reader knows where the text may go.

use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;

use crate::kind::fields::Reader;
use crate::kind::{
    Conduct, Context, Damage, FieldDef, FieldError, Kind, Outcome, Power, Resource, Watch, private,
};
use crate::names::SECRET;
use quorate_base::ident::ResourceId;
use quorate_base::secrets;
use quorate_base::spec::{Fields, Value};

/// The name of this kind.
pub const VALUE: &str = "value";
/// The field that holds the text.
pub const ANY: &str = "any";

const FIELDS: &[FieldDef] =
    &[FieldDef::text(ANY, "the string that other resources or hosts receive").also_called("value")];

const SENDS: &[FieldDef] =
    &[FieldDef::text("any", "the value"), FieldDef::text("value", "the same as `any`")];

const CONDUCT: Conduct = Conduct {
    power: Power::Inert,
    retries: |_| None,
    damage: Damage::NONE,
    runs_in_container: true,
};

/// The kind `value`.
pub(super) static KIND: Kind =
    Kind { sends: SENDS, sealable: &[ANY], ..Kind::new(VALUE, CONDUCT, FIELDS, build) };

/// Marks the fields of a `value` as secret, and the content of another kind as private.
pub fn mark_secret(kind: &Kind, fields: &mut Fields) {
    if kind.name() == VALUE {
        fields.insert(SECRET, Value::Bool(true));
    } else {
        private::mark(kind.name(), fields);
    }
}

fn build(_: &ResourceId, fields: &Fields) -> Result<Arc<dyn Resource>, Vec<FieldError>> {
    let reader = Reader::new(fields);
    let any = reader.raw(ANY);
    let is_secret = fields.contains_key(SECRET);
    reader.done(Arc::new(Handed { any, is_secret, is_private: private::is_marked(fields) })
        as Arc<dyn Resource>)
}

#[derive(Debug)]
struct Handed {
    any: Option<String>,
    is_secret: bool,
    is_private: bool,
}

#[async_trait]
impl Resource for Handed {
    fn watches(&self) -> Vec<Watch> {
        Vec::new()
    }

    fn recall_secrets(&self, id: &ResourceId, _: &Path) {
        if let Some(any) = &self.any
            && self.is_secret
        {
            secrets::keep(&id.to_string(), any);
        }
    }

    async fn run(&self, cx: &Context) -> Result<Outcome, String> {
        if let Some(any) = &self.any {
            if self.is_secret {
                secrets::keep(&cx.in_graph.id().to_string(), any);
                cx.outbox.put(SECRET, Value::Bool(true));
            } else if self.is_private {
                cx.outbox.put(private::MARK, Value::Bool(true));
            }
            for sent in SENDS {
                cx.outbox.put(sent.name, Value::Str(any.clone()));
            }
        }
        Ok(crate::kind::passed_on(cx))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kind::test_run::{build, changed, context, would_change};
    use crate::names::SECRET;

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

    #[tokio::test]
    async fn secret_value_is_hidden_and_sent_with_its_mark() {
        let mut fields = Fields::from([(ANY, Value::Str("marked-sesame".to_owned()))]);
        mark_secret(&KIND, &mut fields);
        let cx = context();
        let value = KIND.build(&ResourceId::new(VALUE, "v"), &fields).unwrap();
        value.run(&cx).await.unwrap();
        assert!(cx.outbox.take().contains_key(SECRET));
        assert_eq!(secrets::hide("is marked-sesame"), "is ***");
    }
}
