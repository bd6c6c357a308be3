//! Values, each with the secrets and the live values that it is made from.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use serde_json::Value as Json;

use super::fault::{Fault, Outcome};
use super::frames::FrameId;
use super::syntax::{LambdaId, Type};
use quorate_base::ident::shown;

/// The largest text or list, in bytes.
pub(super) const BYTES_MAX: usize = 64 << 20;
pub(super) const ITEM_BYTES: usize = size_of::<Value>();

#[derive(Clone, PartialEq)]
pub struct Value {
    pub(crate) data: Data,
    /// The items of a list, a map or a struct can have more.
    pub(crate) origins: Origins,
}

#[derive(Clone, PartialEq)]
pub(crate) enum Data {
    /// Made from a query without an answer, or from a placeholder.
    Unknown,
    Bool(bool),
    Int(i64),
    /// Always finite.
    Float(f64),
    Str(Arc<str>),
    List(Arc<[Value]>),
    /// Sorted by key.
    Map(Arc<[(Value, Value)]>),
    Struct(Arc<[(Arc<str>, Value)]>),
    Function(LambdaId, FrameId),
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Origin {
    /// A secret or an output. The [`super::World`] chooses the number.
    Private(usize),
    /// A live function, by its name.
    Live(&'static str),
    /// Other hosts choose the value.
    OtherHosts,
}

/// Most values have none, which costs nothing.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct Origins(Option<Arc<BTreeSet<Origin>>>);

impl Origins {
    pub(crate) fn of(origin: Origin) -> Self {
        Origins(Some(Arc::new([origin].into())))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    pub(crate) fn add(&mut self, other: &Origins) {
        match (&mut self.0, &other.0) {
            (Some(own), Some(more)) if !more.is_subset(own) => Arc::make_mut(own).extend(&**more),
            (own @ None, more) => own.clone_from(more),
            _ => {}
        }
    }

    fn iter(&self) -> impl Iterator<Item = Origin> {
        self.0.iter().flat_map(|all| all.iter().copied())
    }

    pub(crate) fn private(&self) -> impl Iterator<Item = usize> {
        self.iter()
            .filter_map(|it| if let Origin::Private(number) = it { Some(number) } else { None })
    }

    pub(crate) fn live(&self) -> impl Iterator<Item = &'static str> {
        self.iter().filter_map(|it| if let Origin::Live(name) = it { Some(name) } else { None })
    }

    pub(crate) fn has_other_hosts(&self) -> bool {
        self.iter().any(|origin| origin == Origin::OtherHosts)
    }
}

macro_rules! values_from {
    ($($ty:ty => $variant:ident),*) => {$(
        impl From<$ty> for Value {
            fn from(value: $ty) -> Self {
                Data::$variant(value.into()).into()
            }
        }
    )*};
}
values_from!(bool => Bool, i64 => Int, f64 => Float);
values_from!(&str => Str, String => Str, Vec<Value> => List);

impl From<Data> for Value {
    fn from(data: Data) -> Self {
        Value { data, origins: Origins::default() }
    }
}

impl Value {
    pub(crate) fn unknown(origins: Origins) -> Self {
        Value { data: Data::Unknown, origins }
    }

    pub fn structure(fields: impl IntoIterator<Item = (impl Into<Arc<str>>, Value)>) -> Self {
        Data::Struct(fields.into_iter().map(|(name, value)| (name.into(), value)).collect()).into()
    }

    /// Of equal keys, the last wins.
    pub fn map(mut entries: Vec<(Value, Value)>) -> Self {
        entries.reverse();
        entries.sort_by(|a, b| a.0.order(&b.0));
        entries.dedup_by(|a, b| a.0.order(&b.0).is_eq());
        Data::Map(entries.into()).into()
    }

    pub(super) fn count(count: usize) -> Self {
        i64::try_from(count).unwrap_or(i64::MAX).into()
    }

    pub(super) fn finite(number: f64) -> Outcome {
        if number.is_finite() { Ok(number.into()) } else { Err(Fault::overflow()) }
    }

    #[must_use]
    pub(crate) fn with(mut self, origins: &Origins) -> Self {
        self.origins.add(origins);
        self
    }

    pub(crate) fn is_unknown(&self) -> bool {
        matches!(self.data, Data::Unknown)
    }

    /// Gives the whole value the origins of its parts, and makes it unknown if one part is. Also
    /// returns its size. Parts can be shared, so the count stops after [`BYTES_MAX`].
    pub(crate) fn as_whole(&self) -> (Value, usize) {
        let mut whole = (self.clone(), 0);
        self.add_to(&mut whole);
        whole
    }

    fn add_to(&self, whole: &mut (Value, usize)) {
        whole.0.origins.add(&self.origins);
        whole.1 += ITEM_BYTES;
        match &self.data {
            _ if whole.1 > BYTES_MAX => {}
            Data::Unknown => whole.0.data = Data::Unknown,
            Data::Str(text) => whole.1 += text.len(),
            Data::List(items) => items.iter().for_each(|item| item.add_to(whole)),
            Data::Map(entries) => {
                entries.iter().flat_map(|(key, value)| [key, value]).for_each(|it| it.add_to(whole))
            }
            Data::Struct(fields) => {
                for (name, value) in fields.iter() {
                    whole.1 += name.len();
                    value.add_to(whole);
                }
            }
            Data::Bool(_) | Data::Int(_) | Data::Float(_) | Data::Function(..) => {}
        }
    }

    /// Compares two values of one type. Values of different types are unequal.
    pub(super) fn order(&self, other: &Value) -> Ordering {
        fn each<T>(a: &[T], b: &[T], order: fn(&T, &T) -> Ordering) -> Ordering {
            let first = a.iter().zip(b).map(|(a, b)| order(a, b)).find(|order| order.is_ne());
            first.unwrap_or(a.len().cmp(&b.len()))
        }
        match (&self.data, &other.data) {
            (Data::Bool(a), Data::Bool(b)) => a.cmp(b),
            (Data::Int(a), Data::Int(b)) => a.cmp(b),
            (Data::Float(a), Data::Float(b)) => a.partial_cmp(b).unwrap_or(Ordering::Less),
            (Data::Str(a), Data::Str(b)) => a.cmp(b),
            (Data::List(a), Data::List(b)) => each(a, b, Value::order),
            (Data::Map(a), Data::Map(b)) => {
                each(a, b, |a, b| a.0.order(&b.0).then(a.1.order(&b.1)))
            }
            (Data::Struct(a), Data::Struct(b)) => each(a, b, |a, b| a.1.order(&b.1)),
            _ => Ordering::Less,
        }
    }

    pub(super) fn what(&self) -> &'static str {
        match self.data {
            Data::Unknown => "unknown",
            Data::Bool(_) => "`bool`",
            Data::Int(_) => "`int`",
            Data::Float(_) => "`float`",
            Data::Str(_) => "`str`",
            Data::List(_) => "a list",
            Data::Map(_) => "a map",
            Data::Struct(_) => "a struct",
            Data::Function(..) => "a function",
        }
    }

    /// Only templates and computed formats can bring a value of the wrong type.
    pub(super) fn is_not(&self, wanted: &str) -> Fault {
        match self.data {
            Data::Unknown => Fault::unknown().with(&self.origins),
            _ => Fault::fatal(
                format!("a value must be {wanted}, but is {}", self.what()),
                "convert it first",
            ),
        }
    }

    pub(super) fn bool(&self) -> Outcome<bool> {
        if let Data::Bool(flag) = self.data { Ok(flag) } else { Err(self.is_not("`bool`")) }
    }

    pub(super) fn int(&self) -> Outcome<i64> {
        if let Data::Int(number) = self.data { Ok(number) } else { Err(self.is_not("`int`")) }
    }

    pub(super) fn float(&self) -> Outcome<f64> {
        if let Data::Float(number) = self.data { Ok(number) } else { Err(self.is_not("`float`")) }
    }

    pub(crate) fn text(&self) -> Outcome<&str> {
        if let Data::Str(text) = &self.data { Ok(text) } else { Err(self.is_not("`str`")) }
    }

    pub(crate) fn list(&self) -> Outcome<&[Value]> {
        if let Data::List(items) = &self.data { Ok(items) } else { Err(self.is_not("a list")) }
    }

    pub(super) fn entries(&self) -> Outcome<&[(Value, Value)]> {
        if let Data::Map(entries) = &self.data { Ok(entries) } else { Err(self.is_not("a map")) }
    }

    pub(super) fn fields(&self) -> Outcome<&[(Arc<str>, Value)]> {
        if let Data::Struct(fields) = &self.data {
            Ok(fields)
        } else {
            Err(self.is_not("a struct"))
        }
    }

    pub(super) fn length(&self) -> Outcome<usize> {
        match &self.data {
            Data::Str(text) => Ok(text.len()),
            Data::Map(entries) => Ok(entries.len()),
            Data::Struct(fields) => Ok(fields.len()),
            _ => self.list().map(<[Value]>::len),
        }
    }

    pub(crate) fn field(&self, name: &str) -> Outcome {
        match self.fields()?.iter().find(|(own, _)| **own == *name) {
            Some((_, value)) => Ok(value.clone().with(&self.origins)),
            None => Err(Fault::missing(format!("the struct has no field `{}`", shown(name)))),
        }
    }

    /// The item of a list or a map. The key must be a whole.
    pub(super) fn item(&self, key: &Value) -> Outcome {
        let mut origins = self.origins.clone();
        origins.add(&key.origins);
        let (found, lack) = match &self.data {
            _ if self.is_unknown() || key.is_unknown() => return Ok(Value::unknown(origins)),
            Data::List(items) => (
                usize::try_from(key.int()?).ok().and_then(|at| items.get(at)),
                "the list has no index",
            ),
            _ => {
                let entries = self.entries()?;
                let at = entries.binary_search_by(|(own, _)| own.order(key));
                (at.ok().map(|at| &entries[at].1), "the map has no key")
            }
        };
        let missing = || Fault::missing(format!("{lack} {}", key.quoted())).with(&origins);
        Ok(found.ok_or_else(missing)?.clone().with(&origins))
    }

    /// A whole value for a message, unless it is secret or live.
    pub(crate) fn quoted(&self) -> String {
        if self.origins.is_empty() { shown(&format!("{self:#}")) } else { "***".to_owned() }
    }

    /// Converts an input or a JSON text. The error says which part does not fit, without its value.
    pub(crate) fn of_json(json: &Json, ty: &Type) -> Result<Value, String> {
        let part = |json, ty, name: &dyn fmt::Display| {
            Value::of_json(json, ty).map_err(|why| format!("has {name} that {why}"))
        };
        Ok(match (json, ty) {
            (Json::Bool(flag), Type::Bool) => (*flag).into(),
            (Json::String(text), Type::Str) => text.as_str().into(),
            (Json::Bool(_) | Json::Number(_), Type::Str) => json.to_string().into(),
            (_, Type::Int) if let Some(number) = json.as_i64() => number.into(),
            (_, Type::Float) if let Some(number) = json.as_f64() => number.into(),
            (Json::Array(items), Type::List(ty)) => items
                .iter()
                .map(|item| part(item, ty, &"an item"))
                .collect::<Result<Vec<_>, _>>()?
                .into(),
            (Json::Object(entries), Type::Map(types)) => {
                let mut all = Vec::new();
                for (key, value) in entries {
                    let typed = (types[0] != Type::Str).then(|| key.parse().ok()).flatten();
                    let key =
                        Value::of_json(&typed.unwrap_or_else(|| key.as_str().into()), &types[0]);
                    all.push((
                        key.map_err(|why| format!("has a key that {why}"))?,
                        part(value, &types[1], &"a value")?,
                    ));
                }
                Value::map(all)
            }
            (Json::Object(entries), Type::Struct(fields)) => {
                let mut all = Vec::new();
                for (name, ty) in fields {
                    let value =
                        entries.get(&**name).ok_or_else(|| format!("lacks the key `{name}`"))?;
                    all.push((name.clone(), part(value, ty, &format_args!("a `{name}`"))?));
                }
                Value::structure(all)
            }
            _ => {
                let found = match json {
                    Json::Null => "empty",
                    Json::Bool(_) => "`bool`",
                    Json::Number(number) if number.is_i64() => "`int`",
                    Json::Number(_) => "`float`",
                    Json::String(_) => "`str`",
                    Json::Array(_) => "a list",
                    Json::Object(_) => "a map",
                };
                return Err(format!("must be `{ty}`, but is {found}"));
            }
        })
    }
}

/// Prints as `%v` does. With `#`, a text has quotes.
impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let joined = |parts: &mut dyn Iterator<Item = String>, by| Vec::from_iter(parts).join(by);
        match &self.data {
            Data::Unknown | Data::Function(..) => f.write_str(self.what()),
            Data::Bool(flag) => write!(f, "{flag}"),
            Data::Int(number) => write!(f, "{number}"),
            Data::Float(number) => write!(f, "{number}"),
            Data::Str(text) if f.alternate() => write_quoted(text, f),
            Data::Str(text) => f.write_str(text),
            Data::List(items) => {
                write!(f, "[{}]", joined(&mut items.iter().map(|it| format!("{it:#}")), ", "))
            }
            Data::Map(entries) => {
                let entries = &mut entries.iter().map(|(key, value)| format!("{key:#}: {value:#}"));
                write!(f, "{{{}}}", joined(entries, ", "))
            }
            Data::Struct(fields) => {
                let fields = &mut fields.iter().map(|(name, value)| format!("{name}: {value:#}"));
                write!(f, "struct{{{}}}", joined(fields, "; "))
            }
        }
    }
}

/// Uses the escapes of Go.
fn write_quoted(text: &str, out: &mut impl fmt::Write) -> fmt::Result {
    out.write_char('"')?;
    for letter in text.chars() {
        match u32::from(letter) {
            0x22 | 0x5c => write!(out, "\\{letter}"),
            code @ 7..=13 => write!(out, "\\{}", char::from(b"abtnvfr"[code as usize - 7])),
            code @ (..0x20 | 0x7f) => write!(out, "\\x{code:02x}"),
            code if letter != ' ' && (letter.is_control() || letter.is_whitespace()) => {
                write!(out, "\\u{code:04x}")
            }
            _ => out.write_char(letter),
        }?;
    }
    out.write_char('"')
}
