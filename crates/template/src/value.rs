//! The values of variables, parameters and items. Unlike the value of a field, they can be none or
//! a fraction, and their maps have an order.

use std::collections::BTreeMap;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use indexmap::{Equivalent, IndexMap};

use super::numeral::Number;
use super::{Dialect, numeral};
use quorate_base::spec;

/// Values by name. Hosts and declarations share them without copies.
pub type Named = BTreeMap<String, Arc<Value>>;

/// A value of a site. Two values are equal only if no template can tell them apart.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Value {
    None,
    Bool(bool),
    /// A boolean that the file spells `yes`, `no`, `on` or `off`.
    Word(bool),
    Int(i64),
    Float(Float),
    Str(String),
    /// A text without quotes that YAML takes for a date or a number, such as `2024-01-31` or
    /// `0.50`.
    Unquoted(String),
    List(Vec<Value>),
    Map(Dict),
    /// Stands for a secret inside a list or a map. A template can move it, but not read it.
    Hidden,
}

impl Value {
    /// Reads a YAML scalar. A number keeps its spelling, or else stays a text. Returns `None` if
    /// the scalar gives no value.
    pub fn of_scalar(text: &str, plain: bool, dialect: Dialect) -> Option<Value> {
        let is_new = dialect == Dialect::Site3;
        let whole = || text.parse::<i64>().ok().filter(|number| number.to_string() == text);
        let fraction = || text.parse().ok().map(Float).filter(|it| it.to_string() == text);
        Some(match text {
            _ if !plain => text.into(),
            "" => return None,
            "~" | "null" | "Null" | "NULL" => return is_new.then_some(Value::None),
            "true" | "false" => Value::Bool(text == "true"),
            _ if let Some(number) = whole() => Value::Int(number),
            _ if !is_new => text.into(),
            _ if text
                .bytes()
                .map(|it| if it.is_ascii_digit() { b'0' } else { it })
                .eq(*b"0000-00-00") =>
            {
                Value::Unquoted(text.to_owned())
            }
            "True" | "TRUE" => Value::Bool(true),
            "False" | "FALSE" => Value::Bool(false),
            "yes" | "Yes" | "YES" | "on" | "On" | "ON" => Value::Word(true),
            "no" | "No" | "NO" | "off" | "Off" | "OFF" => Value::Word(false),
            _ if let Some(number) = fraction().filter(|_| text.contains('.')) => {
                Value::Float(number)
            }
            _ if numeral::parse(text).is_some() => Value::Unquoted(text.to_owned()),
            _ => text.into(),
        })
    }

    /// The number that Ansible reads where this is a text such as `0.50` or `0644`.
    pub fn numeral(&self) -> Option<Value> {
        let Value::Unquoted(text) = self else { return None };
        Some(match numeral::parse(text)? {
            Number::Whole(number) => Value::Int(number),
            Number::Fraction(number) => Value::Float(Float(number)),
        })
    }

    /// The value as the key of a map, if it can be one.
    fn scalar(&self) -> Option<Scalar<'_>> {
        match self {
            Value::Bool(value) | Value::Word(value) => Some(Scalar::Bool(*value)),
            Value::Int(number) => Some(Scalar::Int(*number)),
            Value::Str(text) | Value::Unquoted(text) => Some(Scalar::Text(text)),
            Value::None | Value::Float(_) | Value::List(_) | Value::Map(_) | Value::Hidden => None,
        }
    }

    /// The value of a key, if this is a map.
    pub fn get(&self, key: &str) -> Option<&Value> {
        if let Value::Map(map) = self { map.get(Scalar::Text(key)) } else { None }
    }

    /// A single value as YAML spells it. Empty for any other value.
    pub fn into_text(self) -> String {
        match self {
            Value::Bool(value) | Value::Word(value) => value.to_string(),
            Value::Int(number) => number.to_string(),
            Value::Float(number) => number.to_string(),
            Value::Str(text) | Value::Unquoted(text) => text,
            Value::None | Value::List(_) | Value::Map(_) | Value::Hidden => String::new(),
        }
    }

    /// Converts the value for a field. None leaves the field, the item or the key out.
    pub(super) fn into_field(self) -> Option<spec::Value> {
        let entry = |(key, value): (Value, Value)| Some((key.into_text(), value.into_field()?));
        Some(match self {
            Value::None | Value::Hidden => return None,
            Value::Bool(value) | Value::Word(value) => spec::Value::Bool(value),
            Value::Int(number) => spec::Value::Int(number),
            Value::Float(_) | Value::Str(_) | Value::Unquoted(_) => {
                spec::Value::Str(self.into_text())
            }
            Value::List(items) => {
                spec::Value::List(items.into_iter().filter_map(Value::into_field).collect())
            }
            Value::Map(map) => {
                spec::Value::Map(map.into_iter().filter_map(entry).collect::<BTreeMap<_, _>>())
            }
        })
    }
}

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        Value::Str(text.to_owned())
    }
}

impl From<&spec::Value> for Value {
    fn from(value: &spec::Value) -> Self {
        match value {
            spec::Value::Bool(value) => Value::Bool(*value),
            spec::Value::Int(number) => Value::Int(*number),
            spec::Value::Str(text) => Value::Str(text.clone()),
            spec::Value::List(items) => Value::List(items.iter().map(Value::from).collect()),
            spec::Value::Map(map) => map.into(),
        }
    }
}

impl From<&BTreeMap<String, spec::Value>> for Value {
    fn from(map: &BTreeMap<String, spec::Value>) -> Self {
        Value::Map(map.iter().map(|(key, value)| (key.as_str().into(), value.into())).collect())
    }
}

/// A key has the hash of its `Scalar`, so that a lookup needs no copy.
impl Hash for Value {
    fn hash<H: Hasher>(&self, state: &mut H) {
        match self {
            Value::Float(number) => number.0.to_bits().hash(state),
            Value::List(items) => ('[', items).hash(state),
            Value::Map(map) => ('{', map.0.as_slice()).hash(state),
            _ if let Some(scalar) = self.scalar() => scalar.hash(state),
            _ => '~'.hash(state),
        }
    }
}

impl Equivalent<Value> for Scalar<'_> {
    fn equivalent(&self, key: &Value) -> bool {
        key.scalar() == Some(*self)
    }
}

/// A fraction, which prints as in Python.
#[derive(Clone, Copy, Debug, serde::Serialize, serde::Deserialize)]
pub struct Float(pub(super) f64);

impl PartialEq for Float {
    fn eq(&self, other: &Self) -> bool {
        self.0.to_bits() == other.0.to_bits()
    }
}

impl Eq for Float {}

impl fmt::Display for Float {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&with_long_exponent(format!("{:?}", self.0)))
    }
}

/// Turns Rust's `1e5` into Python's `1e+05`.
pub(crate) fn with_long_exponent(number: String) -> String {
    match number.split_once('e').map(|(digits, power)| (digits, power.parse::<i32>())) {
        Some((digits, Ok(power))) => format!("{digits}e{power:+03}"),
        _ => number,
    }
}

/// A map that keeps its order. Its keys are texts, whole numbers or booleans.
#[derive(Clone, Debug, Eq)]
pub struct Dict(Box<IndexMap<Value, Value>>);

impl Dict {
    pub(super) fn get(&self, key: Scalar<'_>) -> Option<&Value> {
        self.0.get(&key)
    }

    /// The value of a key of any type.
    pub fn value_of(&self, key: &Value) -> Option<&Value> {
        self.0.get(key)
    }

    pub fn iter(&self) -> indexmap::map::Iter<'_, Value, Value> {
        self.0.iter()
    }

    /// Sorts the keys, as all maps before language 3 have them.
    pub fn sorted(mut self) -> Self {
        self.0.sort_by(|a, _, b, _| a.scalar().cmp(&b.scalar()));
        self
    }
}

/// A list of pairs, because JSON has neither ordered maps nor numbers as keys.
impl serde::Serialize for Dict {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0.iter())
    }
}

impl<'de> serde::Deserialize<'de> for Dict {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        <Vec<(Value, Value)> as serde::Deserialize>::deserialize(deserializer).map(Dict::from_iter)
    }
}

impl PartialEq for Dict {
    fn eq(&self, other: &Self) -> bool {
        self.0.as_slice() == other.0.as_slice()
    }
}

impl FromIterator<(Value, Value)> for Dict {
    fn from_iter<I: IntoIterator<Item = (Value, Value)>>(entries: I) -> Self {
        Dict(Box::new(entries.into_iter().collect()))
    }
}

impl IntoIterator for Dict {
    type Item = (Value, Value);
    type IntoIter = indexmap::map::IntoIter<Value, Value>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter()
    }
}

/// A string, a number or a boolean. Before language 3, only these can be compared and printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Scalar<'v> {
    Bool(bool),
    Int(i64),
    Text(&'v str),
}
