//! The tree of a YAML document: raw texts with their positions. Aliases and merge keys are
//! resolved.
//!
//! Scalars have no type yet, because the type depends on the field that a scalar belongs to.

use std::rc::Rc;

use quorate_base::diag::Span;

/// One value of the document.
#[derive(Clone, Debug)]
pub(crate) struct Node {
    pub(crate) span: Span,
    pub(crate) data: Data,
    pub(crate) weight: Weight,
}

/// The size of a value and everything nested in it, with aliases expanded.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Weight {
    pub(crate) values: usize,
    /// The total length of all scalars in the value, in bytes.
    pub(crate) bytes: usize,
}

impl Weight {
    /// Adds two weights.
    pub(crate) fn and(self, other: Weight) -> Weight {
        Weight {
            values: self.values.saturating_add(other.values),
            bytes: self.bytes.saturating_add(other.bytes),
        }
    }
}

/// The data in a YAML node: a scalar, a list or a map.
#[derive(Clone, Debug)]
pub(crate) enum Data {
    Scalar {
        text: String,
        /// Whether the scalar is plain in YAML's sense: it has no quotes, no `|` or `>`, and no
        /// `!!str` tag. Only a plain scalar can stand for null, a number or a boolean.
        plain: bool,
    },
    List(Vec<Rc<Node>>),
    /// The entries in file order, with merged entries last. If a key is duplicated, both entries
    /// are included. The parser has already reported the duplicate.
    Map(Vec<Entry>),
}

/// One entry of a map.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    pub(crate) key: Key,
    pub(crate) value: Rc<Node>,
}

/// The key of an entry.
#[derive(Clone, Debug)]
pub(crate) struct Key {
    /// The text of the key. Equal keys share one allocation.
    pub(crate) text: Rc<str>,
    pub(crate) span: Span,
}

impl Node {
    /// Whether the value is null. A field that is set to null gets its default value.
    pub(crate) fn is_null(&self) -> bool {
        match &self.data {
            Data::Scalar { text, plain: true } => {
                matches!(text.as_str(), "" | "~" | "null" | "Null" | "NULL")
            }
            _ => false,
        }
    }

    /// The text of a scalar.
    pub(crate) fn text(&self) -> Option<&str> {
        match &self.data {
            Data::Scalar { text, .. } => Some(text),
            Data::List(_) | Data::Map(_) => None,
        }
    }

    /// The items of a list, or a single value as the only item. Null and a map have none.
    pub(crate) fn items(&self) -> Option<Vec<&Node>> {
        match &self.data {
            Data::List(items) => Some(items.iter().map(|item| &**item).collect()),
            Data::Scalar { .. } if !self.is_null() => Some(vec![self]),
            Data::Scalar { .. } | Data::Map(_) => None,
        }
    }

    /// The type of the value, for messages.
    pub(crate) fn what(&self) -> &'static str {
        match &self.data {
            _ if self.is_null() => "nothing",
            Data::Scalar { plain: true, .. } => "a single value",
            Data::Scalar { plain: false, .. } => "a quoted text",
            Data::List(_) => "a list",
            Data::Map(_) => "a map",
        }
    }
}
