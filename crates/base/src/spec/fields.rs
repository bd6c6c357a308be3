//! The fields of a resource: a small map that is cheap to copy.
//!
//! A resource has only a few fields, so a linear search is enough.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, LazyLock};

use super::Value;

/// A field's name and value. The name is usually borrowed from the static table that lists the
/// fields of the resource kind.
type Field = (Cow<'static, str>, Value);

/// The fields of a resource, sorted by name. Absent fields, and those that are null in the file,
/// are not included. Clones share their data until one of them is modified. This saves memory,
/// because the parsed program and the graph both hold the fields of up to ten thousand resources.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Fields(Arc<Vec<Field>>);

/// An empty list of fields. All resources without fields share this one allocation.
static NONE: LazyLock<Arc<Vec<Field>>> = LazyLock::new(Arc::default);

#[cfg(debug_assertions)]
thread_local! {
    /// The names that were looked up, while [`Fields::names_read_by`] is running.
    static READ: std::cell::RefCell<Option<Vec<String>>> = const { std::cell::RefCell::new(None) };
}

impl Default for Fields {
    fn default() -> Self {
        Fields(Arc::clone(&NONE))
    }
}

impl Fields {
    /// No fields.
    pub fn new() -> Self {
        Fields::default()
    }

    /// Creates an empty map with space for this number of fields.
    pub fn with_room(fields: usize) -> Self {
        Fields(Arc::new(Vec::with_capacity(fields)))
    }

    /// Whether `self` and `other` are unmodified clones that share one allocation.
    pub fn is_copy_of(&self, other: &Fields) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    /// The number of fields.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether there are no fields.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the value of the field called `name`.
    pub fn get(&self, name: &str) -> Option<&Value> {
        #[cfg(debug_assertions)]
        READ.with_borrow_mut(|read| {
            if let Some(read) = read {
                read.push(name.to_owned());
            }
        });

        self.0.iter().find(|(own, _)| own == name).map(|(_, value)| value)
    }

    /// The names of all fields that `work` looks up. A test finds misspelt names with this.
    #[cfg(debug_assertions)]
    pub fn names_read_by(work: impl FnOnce()) -> Vec<String> {
        READ.set(Some(Vec::new()));
        work();
        READ.take().unwrap_or_default()
    }

    /// Whether a field with this name exists.
    pub fn contains_key(&self, name: &str) -> bool {
        self.get(name).is_some()
    }

    /// Sets a field and returns its previous value.
    pub fn insert(&mut self, name: impl Into<Cow<'static, str>>, value: Value) -> Option<Value> {
        let (name, fields) = (name.into(), Arc::make_mut(&mut self.0));
        match fields.binary_search_by(|(own, _)| own.cmp(&name)) {
            Ok(at) => Some(std::mem::replace(&mut fields[at].1, value)),
            Err(at) => {
                fields.insert(at, (name, value));
                None
            }
        }
    }

    /// Removes a field.
    pub fn remove(&mut self, name: &str) -> Option<Value> {
        let at = self.0.iter().position(|(own, _)| own == name)?;
        Some(Arc::make_mut(&mut self.0).remove(at).1)
    }

    /// Removes all fields.
    pub fn clear(&mut self) {
        *self = Fields::new();
    }

    /// Keeps only the fields for which `keep` returns true.
    pub fn retain(&mut self, mut keep: impl FnMut(&str, &mut Value) -> bool) {
        Arc::make_mut(&mut self.0).retain_mut(|(name, value)| keep(name, value));
    }

    /// All fields, sorted by name.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (&str, &Value)> {
        self.0.iter().map(|(name, value)| (&**name, value))
    }

    /// All field names, sorted.
    pub fn keys(&self) -> impl DoubleEndedIterator<Item = &str> {
        self.0.iter().map(|(name, _)| &**name)
    }

    /// All values, sorted by field name.
    pub fn values(&self) -> impl DoubleEndedIterator<Item = &Value> {
        self.0.iter().map(|(_, value)| value)
    }
}

impl fmt::Debug for Fields {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

impl From<BTreeMap<String, Value>> for Fields {
    fn from(map: BTreeMap<String, Value>) -> Self {
        map.into_iter().collect()
    }
}

impl<Name: Into<Cow<'static, str>>, const N: usize> From<[(Name, Value); N]> for Fields {
    fn from(fields: [(Name, Value); N]) -> Self {
        fields.into_iter().collect()
    }
}

impl<Name: Into<Cow<'static, str>>> FromIterator<(Name, Value)> for Fields {
    fn from_iter<I: IntoIterator<Item = (Name, Value)>>(fields: I) -> Self {
        let mut all = Fields::new();
        all.extend(fields);
        all
    }
}

impl<Name: Into<Cow<'static, str>>> Extend<(Name, Value)> for Fields {
    fn extend<I: IntoIterator<Item = (Name, Value)>>(&mut self, fields: I) {
        for (name, value) in fields {
            self.insert(name, value);
        }
    }
}

impl IntoIterator for Fields {
    type Item = Field;
    type IntoIter = std::vec::IntoIter<Field>;

    fn into_iter(self) -> Self::IntoIter {
        Arc::unwrap_or_clone(self.0).into_iter()
    }
}

impl<'a> IntoIterator for &'a Fields {
    type Item = (&'a str, &'a Value);
    type IntoIter =
        std::iter::Map<std::slice::Iter<'a, Field>, fn(&'a Field) -> (&'a str, &'a Value)>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.iter().map(|(name, value)| (&**name, value))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_copy_shares_the_fields_until_it_is_changed() {
        let first = Fields::from([("a".to_owned(), Value::Int(1))]);
        let mut second = first.clone();
        assert!(Arc::ptr_eq(&first.0, &second.0));
        second.insert("b".to_owned(), Value::Int(2));
        assert_eq!((first.len(), second.len()), (1, 2));
    }

    proptest! {
        #[test]
        fn fields_are_the_map_that_the_same_changes_make(
            changes in prop::collection::vec(("[a-e]", prop::option::of(any::<i64>())), 0..20),
        ) {
            let (mut fields, mut map) = (Fields::new(), BTreeMap::new());
            for (name, value) in changes {
                let results = match value.map(Value::Int) {
                    Some(value) => {
                        (fields.insert(name.clone(), value.clone()), map.insert(name, value))
                    }
                    None => (fields.remove(&name), map.remove(&name)),
                };
                prop_assert_eq!(results.0, results.1);
            }
            prop_assert!(fields.iter().eq(map.iter().map(|(name, value)| (name.as_str(), value))));
            prop_assert_eq!(Fields::from(map), fields);
        }
    }
}
