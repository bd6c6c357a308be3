//! The kind `puppet`: the resources of a catalog that Puppet has compiled. No file can declare it.
//!
//! `worker` has the Ruby processes, `process` talks to them, and `catalog` has their answers.
//! `applied` runs one resource there. `native` says which resources need no Ruby.
//!
//! Outputs cannot be passed to a Puppet class, and `quorate test` applies the whole catalog, so
//! resources that need a real machine fail there.

mod applied;
pub mod catalog;
pub mod native;
mod process;
mod worker;

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;

pub use self::applied::Applied;
pub use self::worker::{Compiler, Exports, Recheck, Worker};
use crate::kind::{
    Conduct, Context, Damage, FieldDef, FieldError, Kind, Outcome, Power, Resource, Watch,
    str_field,
};
use crate::names::PUPPET;
use quorate_base::ident::{NAME_BYTES_MAX, ResourceId, shown_up_to};
use quorate_base::spec::{Fields, Value};

/// The field of an export. It has JSON in the format of a resource in Puppet's catalogs.
pub const DATA: &str = "data";
/// The field with the path, package, unit or account of a resource, as the ledger names it.
pub const OBJECT: &str = "object";
/// The field with a resource of quorate that does the same; see [`twin`].
pub const TWIN: &str = "twin";
/// A resource has this field if it has a secret.
pub const SENSITIVE: &str = "sensitive";
/// The longest message of Puppet that is passed on, in characters.
const MESSAGE_MAX: usize = 1_500;

const CONDUCT: Conduct = Conduct {
    power: Power::Powerful,
    retries: |_| None,
    damage: Damage::NONE,
    runs_in_container: true,
};

/// Only exports are built from their fields. They go to the compiler, and never run.
pub static KIND: Kind = Kind {
    sealable: &[DATA],
    flapping_cause: |_| Some("it does not keep its state, or another program changes it"),
    ..Kind::new(PUPPET, CONDUCT, &[FieldDef::text(DATA, "the attributes and tags")], build)
};

/// Rules and the policy see only the name of an export, so its data must have no other.
fn build(own: &ResourceId, fields: &Fields) -> Result<Arc<dyn Resource>, Vec<FieldError>> {
    #[derive(serde::Deserialize)]
    struct Data {
        r#type: String,
        title: String,
        #[serde(rename = "tags")]
        _tags: Vec<String>,
    }
    match str_field(fields, DATA).and_then(|data| serde_json::from_str::<Data>(data).ok()) {
        Some(data) if id(&format!("{}[{}]", data.r#type, data.title)) == *own => {
            Ok(Arc::new(Idle::Fragment))
        }
        _ => {
            let message = "`data` is no resource of Puppet with this name".to_owned();
            Err(vec![FieldError { field: Some(DATA), message, help: None }])
        }
    }
}

/// The ID for a reference such as `Service[web]`. A name that must be changed gets a digest.
pub fn id(reference: &str) -> ResourceId {
    if reference.len() <= NAME_BYTES_MAX && !reference.contains(char::is_control) {
        return ResourceId::new(PUPPET, reference);
    }
    let start = shown_up_to(&reference.replace(char::is_control, " "), NAME_BYTES_MAX / 5);
    ResourceId::new(PUPPET, format!("{start} {:.12}", crate::ledger::digest(reference)))
}

pub fn texts<'a>(all: impl IntoIterator<Item = (&'static str, &'a str)>) -> Fields {
    let mut fields = Fields::new();
    for (name, text) in all {
        fields.insert(name, Value::Str(text.to_owned()));
    }
    fields
}

/// The value of the field [`TWIN`].
pub fn twin_field(declared: &catalog::Declared) -> Option<Value> {
    let (kind, name, fields) = declared.twin.clone()?;
    let fields =
        fields.into_iter().map(|(name, text)| (name, Value::Str(text))).collect::<BTreeMap<_, _>>();
    Some(Value::List(vec![Value::Str(kind), Value::Str(name), Value::Map(fields)]))
}

/// The resource of quorate that does the same as a resource of a catalog with these fields.
pub fn twin(fields: &Fields) -> Option<(ResourceId, Fields)> {
    let Value::List(parts) = fields.get(TWIN)? else { return None };
    let [Value::Str(kind), Value::Str(name), Value::Map(own)] = &parts[..] else { return None };
    Some((ResourceId::new(kind.as_str(), name.as_str()), own.clone().into()))
}

fn quoted(message: &str) -> String {
    shown_up_to(&quorate_base::secrets::hide(message), MESSAGE_MAX)
}

/// A vertex of a catalog that needs no Ruby.
#[derive(Debug)]
pub enum Idle {
    /// The begin or the end of a class, which passes a refresh on.
    Border,
    /// A refresh ends here.
    Fragment,
    /// A compilation that is due, but is left out.
    Outdated,
}

#[async_trait]
impl Resource for Idle {
    fn watches(&self) -> Vec<Watch> {
        Vec::new()
    }

    fn is_border(&self) -> bool {
        true
    }

    async fn run(&self, cx: &Context) -> Result<Outcome, String> {
        Ok(match self {
            Idle::Border => crate::kind::passed_on(cx),
            Idle::Fragment => Outcome::Unchanged,
            Idle::Outdated => Outcome::WouldChange("compiled".to_owned()),
        })
    }
}
