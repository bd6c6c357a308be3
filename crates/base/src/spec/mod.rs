//! The data types for the parts of a graph file: fields, meta parameters, lifetimes and collect
//! rules.
//!
//! The store uses a separate format for this data: see `exchange::records`.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::diag::Span;
use crate::ident::ResourceId;

mod fields;
mod health_terms;
pub mod lifetime;
mod meta;
pub mod rule;
mod undo_policy;

pub use fields::Fields;
pub use health_terms::HealthTerms;
pub use meta::{Limit, Meta, Retry, Semaphore, SemaphoreError};
pub use rule::{HostSelector, Terms};
pub use undo_policy::{UndoPolicy, UndoTerms, UndoWhen};

/// The value of one field. The value already has the type that the resource kind declares for this
/// field.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Value {
    /// A boolean.
    Bool(bool),
    /// A whole number.
    Int(i64),
    /// Text. An unquoted scalar keeps its spelling, so `0741` stays `0741`.
    Str(String),
    /// A list.
    List(Vec<Value>),
    /// A map with text keys.
    Map(BTreeMap<String, Value>),
}

impl Value {
    pub fn to_json(&self) -> serde_json::Value {
        match self {
            Value::Bool(flag) => (*flag).into(),
            Value::Int(number) => (*number).into(),
            Value::Str(text) => text.as_str().into(),
            Value::List(items) => items.iter().map(Value::to_json).collect(),
            Value::Map(map) => map.iter().map(|(key, it)| (key.clone(), it.to_json())).collect(),
        }
    }
}

/// How a resource is published to other hosts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Export {
    /// Whether the resource is only exported and not applied on this host. In a graph file, the
    /// prefix `@@` on the resource's name sets this flag.
    pub hidden: bool,
    /// The settings under the key `export`, such as `to` and `channel`. Most exports use the
    /// defaults.
    pub terms: Arc<Terms>,
}

impl Default for Export {
    fn default() -> Self {
        Export { hidden: false, terms: Terms::usual() }
    }
}

/// Identifies a value that one resource receives from another resource. In a graph file, the key
/// `recv` assigns such a value to a field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Receive {
    /// The resource that sends the value. It runs first.
    pub from: ResourceId,
    /// The name of the value to receive, such as `stdout`.
    pub key: String,
}

/// One entry under the key `recv`, with the positions of its parts in the graph file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReceiveSpec {
    /// Where the value comes from.
    pub receive: Receive,
    /// The position of the receiving field's name in the graph file.
    pub span: Span,
    /// The position of the sending resource's name in the graph file.
    pub from_span: Span,
}
