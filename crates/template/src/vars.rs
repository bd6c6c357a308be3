//! The values that expressions and templates can use. They describe exports and this host. The
//! values are borrowed. Template syntax inside a value is treated as plain text.

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};
use std::rc::Rc;
use std::sync::Arc;

use indexmap::{Equivalent, IndexMap};

use super::tree::Macro;
use super::value::Scalar;
use super::{Dict, Named};
use quorate_base::ident::HostName;
use quorate_base::seal::PrivateKey;
use quorate_base::spec::{Fields, Value};

/// The host on which a rule is evaluated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ThisHost {
    /// The host's name.
    pub host: HostName,
    /// The labels that an operator gave the host.
    pub labels: BTreeMap<String, String>,
    /// Facts that the host has detected about itself.
    pub facts: BTreeMap<String, String>,
    /// The private key for fields that were sealed for this host. `None` if it is not available.
    pub key: Option<Arc<PrivateKey>>,
}

impl ThisHost {
    /// A host with a name, but without other data.
    pub fn new(host: HostName) -> Self {
        ThisHost { host, labels: BTreeMap::new(), facts: BTreeMap::new(), key: None }
    }
}

/// Describes one export. A rule's conditions and templates read this data.
#[derive(Clone, Copy, Debug)]
pub struct Subject<'a> {
    /// The name that the export is published under.
    pub name: &'a str,
    /// The export's kind.
    pub kind: &'a str,
    /// The exporting host.
    pub host: &'a HostName,
    /// The channel.
    pub channel: &'a str,
    /// The labels of the export.
    pub labels: &'a BTreeMap<String, String>,
    /// The labels that an operator gave the exporting host.
    pub host_labels: &'a BTreeMap<String, String>,
    /// The export's fields.
    pub fields: &'a Fields,
}

/// The variables that an expression or template can read during one evaluation.
#[derive(Clone, Debug)]
pub struct Vars<'a> {
    pub(super) me: &'a ThisHost,
    pub(super) exports: Exports<'a>,
}

#[derive(Clone, Debug)]
pub(crate) enum Exports<'a> {
    None,
    One(Subject<'a>),
    All(Vec<Subject<'a>>, Vec<ListEntries<'a>>),
}

/// The name of a list, and the positions of its entries among all gathered exports.
pub type ListEntries<'a> = (&'a str, Vec<usize>);

impl<'a> Vars<'a> {
    /// Provides the variables that describe one export, such as `name` and `fields`. The variable
    /// `me` describes this host.
    pub fn of_export(subject: &Subject<'a>, me: &'a ThisHost) -> Self {
        Vars { me, exports: Exports::One(*subject) }
    }

    /// Provides only the variable `me`, which describes this host.
    pub fn of_host(me: &'a ThisHost) -> Self {
        Vars { me, exports: Exports::None }
    }

    /// Provides the variables for a rule that combines many exports into one resource. The variable
    /// `exports` contains the given subjects, in the same order. The variable `me` describes this
    /// host. The variable `lists` exists only if there are any.
    pub fn of_lists(
        subjects: &[Subject<'a>],
        lists: Vec<ListEntries<'a>>,
        me: &'a ThisHost,
    ) -> Self {
        Vars { me, exports: Exports::All(subjects.to_vec(), lists) }
    }
}

/// A value during evaluation. Cloning does not copy the content.
#[derive(Clone, Debug)]
pub(crate) enum Val<'v> {
    None,
    Bool(bool),
    /// See [`super::Value::Word`].
    Word(bool),
    Int(i64),
    /// A finite number.
    Float(f64),
    /// A string borrowed from the template or its variables.
    Text(&'v str),
    /// See [`super::Value::Unquoted`].
    Unquoted(&'v str),
    /// See [`super::Value::Hidden`].
    Hidden,
    /// A string created during evaluation.
    Made(Rc<str>),
    /// A relative path that the `subpath` filter has checked.
    Subpath(Rc<str>),
    /// A list borrowed from the template or the site.
    Values(&'v [super::Value]),
    /// A list borrowed from an export.
    Items(&'v [Value]),
    /// A list created during evaluation.
    List(Rc<[Val<'v>]>),
    Map(Map<'v>),
    /// A map created during evaluation.
    Entries(Rc<Entries<'v>>),
    /// A list that prints in round brackets.
    Tuple(Rc<[Val<'v>]>),
    /// Stands for a name without a value. Nearly every use of it is an error.
    Undefined(Rc<str>),
    /// The result of `a if false`. It is undefined, but serves as an empty text or list.
    Blank,
    Omit,
    /// `loop` in language 3: the current iteration and all items.
    Loop(u32, Rc<[Val<'v>]>),
    /// A namespace or a module, with the index of the frame that has its names.
    Namespace(usize),
    /// A macro, with the index of the frame that defines it.
    Macro(&'v Macro, usize),
}

pub(crate) type Entries<'v> = IndexMap<Key<'v>, Val<'v>>;

/// The key of a map. It is a [`Scalar`].
#[derive(Clone, Debug)]
pub(crate) struct Key<'v>(pub(super) Val<'v>);

impl PartialEq for Key<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.0.scalar() == other.0.scalar()
    }
}

impl Eq for Key<'_> {}

impl Hash for Key<'_> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.scalar().inspect(|scalar| scalar.hash(state));
    }
}

impl Equivalent<Key<'_>> for Scalar<'_> {
    fn equivalent(&self, key: &Key<'_>) -> bool {
        key.0.scalar() == Some(*self)
    }
}

impl<'v> From<&'v super::Value> for Val<'v> {
    fn from(value: &'v super::Value) -> Self {
        use super::Value;
        match value {
            Value::None => Val::None,
            Value::Hidden => Val::Hidden,
            Value::Unquoted(text) => Val::Unquoted(text),
            Value::Bool(value) => Val::Bool(*value),
            Value::Word(value) => Val::Word(*value),
            Value::Int(number) => Val::Int(*number),
            Value::Float(number) => Val::Float(number.0),
            Value::Str(text) => Val::Text(text),
            Value::List(items) => Val::Values(items),
            Value::Map(map) => Val::Map(Map::Dict(map)),
        }
    }
}

/// A borrowed map.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Map<'v> {
    Values(&'v BTreeMap<String, Value>),
    Named(&'v Named),
    Dict(&'v Dict),
    Texts(&'v BTreeMap<String, String>),
    Fields(&'v Fields),
    Export(&'v Subject<'v>),
    Me(&'v ThisHost),
    /// The `loop` variable: the current iteration and the number of iterations.
    Turn(usize, usize),
}

impl<'v> Val<'v> {
    pub(super) fn of(value: &'v Value) -> Self {
        match value {
            Value::Bool(value) => Val::Bool(*value),
            Value::Int(value) => Val::Int(*value),
            Value::Str(text) => Val::Text(text),
            Value::List(items) => Val::Items(items),
            Value::Map(entries) => Val::Map(Map::Values(entries)),
        }
    }

    pub(super) fn scalar(&self) -> Option<Scalar<'_>> {
        match self {
            Val::Bool(value) | Val::Word(value) => Some(Scalar::Bool(*value)),
            Val::Int(value) => Some(Scalar::Int(*value)),
            Val::Text(text) | Val::Unquoted(text) => Some(Scalar::Text(text)),
            Val::Made(text) | Val::Subpath(text) => Some(Scalar::Text(text)),
            _ => None,
        }
    }

    pub(super) fn as_str(&self) -> Option<&str> {
        if let Scalar::Text(text) = self.scalar()? { Some(text) } else { None }
    }

    pub(super) fn count(count: usize) -> Self {
        Val::Int(count.try_into().unwrap_or(i64::MAX))
    }

    pub(super) fn is_undefined(&self) -> bool {
        matches!(self, Val::Undefined(_) | Val::Blank)
    }

    /// The keys of a map, in its order. `None` for any other value.
    pub(super) fn keys(&self) -> Option<Box<dyn Iterator<Item = Val<'v>> + '_>> {
        match self {
            Val::Map(map) => Some(map.keys()),
            Val::Entries(entries) => Some(Box::new(entries.keys().map(|key| key.0.clone()))),
            _ => None,
        }
    }

    pub(super) fn is_map(&self) -> bool {
        matches!(self, Val::Map(_) | Val::Entries(_))
    }

    pub(super) fn is_list(&self) -> bool {
        self.list_length().is_some()
    }

    pub(super) fn list_length(&self) -> Option<usize> {
        match self {
            Val::Values(items) => Some(items.len()),
            Val::Items(items) => Some(items.len()),
            Val::List(items) | Val::Tuple(items) => Some(items.len()),
            _ => None,
        }
    }

    /// Whether the value counts as true. Only `false`, zero and empty values count as false.
    pub(super) fn is_true(&self) -> bool {
        match self {
            _ if let Some(length) = self.list_length() => length > 0,
            Val::None | Val::Blank | Val::Undefined(_) => false,
            Val::Float(number) => *number != 0.0,
            Val::Map(_) | Val::Entries(_) => self.keys().is_some_and(|mut it| it.next().is_some()),
            scalar => !matches!(
                scalar.scalar(),
                Some(Scalar::Bool(false) | Scalar::Int(0) | Scalar::Text(""))
            ),
        }
    }

    /// The type of the value, for messages.
    pub(super) fn named(&self) -> &'static str {
        match self {
            Val::None => "null",
            Val::Hidden => "a secret",
            Val::Float(_) => "a fraction",
            Val::Undefined(_) | Val::Blank => "no value",
            Val::Omit => "`omit`",
            Val::Loop(..) => "`loop`",
            Val::Namespace(_) => "a namespace",
            Val::Macro(..) => "a macro",
            Val::Tuple(_) => "a tuple",
            Val::Bool(_) | Val::Word(_) => "true or false",
            Val::Int(_) => "a number",
            Val::Text(_) | Val::Unquoted(_) | Val::Made(_) | Val::Subpath(_) => "a string",
            Val::Items(_) | Val::Values(_) | Val::List(_) => "a list",
            Val::Map(_) | Val::Entries(_) => "a map",
        }
    }
}

impl<'v> Map<'v> {
    pub(super) fn get(self, key: &str) -> Option<Val<'v>> {
        let number = |number: usize| Some(Val::count(number));
        match (self, key) {
            (Map::Values(map), _) => map.get(key).map(Val::of),
            (Map::Named(map), _) => map.get(key).map(|value| Val::from(&**value)),
            (Map::Dict(map), _) => map.get(Scalar::Text(key)).map(Val::from),
            (Map::Texts(map), _) => map.get(key).map(|text| Val::Text(text)),
            (Map::Fields(fields), _) => fields.get(key).map(Val::of),
            (Map::Export(one), "name") => Some(Val::Text(one.name)),
            (Map::Export(one), "kind") => Some(Val::Text(one.kind)),
            (Map::Export(one), "host") => Some(Val::Text(one.host.as_str())),
            (Map::Export(one), "channel") => Some(Val::Text(one.channel)),
            (Map::Export(one), "labels") => Some(Val::Map(Map::Texts(one.labels))),
            (Map::Export(one), "host_labels") => Some(Val::Map(Map::Texts(one.host_labels))),
            (Map::Export(one), "fields") => Some(Val::Map(Map::Fields(one.fields))),
            (Map::Me(me), "host") => Some(Val::Text(me.host.as_str())),
            (Map::Me(me), "labels") => Some(Val::Map(Map::Texts(&me.labels))),
            (Map::Me(me), "facts") => Some(Val::Map(Map::Texts(&me.facts))),
            (Map::Turn(at, _), "index") => number(at + 1),
            (Map::Turn(at, _), "index0") => number(at),
            (Map::Turn(_, of), "length") => number(of),
            (Map::Turn(at, _), "first") => Some(Val::Bool(at == 0)),
            (Map::Turn(at, of), "last") => Some(Val::Bool(at + 1 == of)),
            _ => None,
        }
    }

    pub(super) fn keys(self) -> Box<dyn Iterator<Item = Val<'v>> + 'v> {
        match self {
            Map::Values(map) => Box::new(map.keys().map(|key| Val::Text(key))),
            Map::Named(map) => Box::new(map.keys().map(|key| Val::Text(key))),
            Map::Texts(map) => Box::new(map.keys().map(|key| Val::Text(key))),
            Map::Fields(fields) => Box::new(fields.keys().map(Val::Text)),
            Map::Dict(map) => Box::new(map.iter().map(|(key, _)| key.into())),
            Map::Export(_) => Box::new(
                ["channel", "fields", "host", "host_labels", "kind", "labels", "name"]
                    .into_iter()
                    .map(Val::Text),
            ),
            Map::Me(_) => Box::new(["facts", "host", "labels"].into_iter().map(Val::Text)),
            Map::Turn(..) => {
                Box::new(["first", "index", "index0", "last", "length"].into_iter().map(Val::Text))
            }
        }
    }
}
