//! The values that a site gives to the templates of a collect rule.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use super::{FullRule, Value};

/// The key in [`FullRule::set`] that holds the bindings. No kind has such a field, so no file can
/// set it. A field of `FullRule` would break the programs that build a rule with a struct literal.
const KEY: &str = "(site)";

/// Values by name. Hosts and declarations share them without copies.
pub(crate) type Named = BTreeMap<String, Arc<Value>>;

/// The values of a site (`language: 2`) that the templates of one collect rule read. The rule
/// evaluates its templates later, when the exports are known.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct Bindings {
    pub(crate) vars: Named,
    pub(crate) params: Named,
    pub(crate) outputs: Named,
    pub(crate) me: Named,
    pub(crate) item: Option<Value>,
    /// Whether a value comes from a secret or an output, so that no message may show a result.
    pub(crate) is_hidden: bool,
}

impl fmt::Debug for Bindings {
    /// Omits the values, because they may be secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Bindings").finish_non_exhaustive()
    }
}

impl FullRule {
    /// Makes this the rule of a site, whose templates read these values.
    pub(crate) fn bind(&mut self, bindings: Bindings) {
        let Bindings { vars, params, outputs, me, item, is_hidden } = bindings;
        let map = |named: Named| {
            Value::Map(named.into_iter().map(|(key, it)| (key, Arc::unwrap_or_clone(it))).collect())
        };
        let parts = [Value::Bool(is_hidden), map(vars), map(params), map(outputs), map(me)];
        self.set.insert(KEY.to_owned(), Value::List(parts.into_iter().chain(item).collect()));
    }

    /// The values that [`FullRule::bind`] has stored. `None` if the rule is not part of a site.
    pub(crate) fn bindings(&self) -> Option<Arc<Bindings>> {
        let Value::List(parts) = self.set.get(KEY)? else { return None };
        let [Value::Bool(is_hidden), vars, params, outputs, me, item @ ..] = parts.as_slice()
        else {
            return None;
        };
        let [vars, params, outputs, me] = [vars, params, outputs, me].map(|part| match part {
            Value::Map(map) => {
                map.iter().map(|(key, it)| (key.clone(), it.clone().into())).collect()
            }
            _ => Named::new(),
        });
        let (item, is_hidden) = (item.first().cloned(), *is_hidden);
        Some(Arc::new(Bindings { vars, params, outputs, me, item, is_hidden }))
    }

    /// The fields that the rule sets, without its bindings.
    pub(crate) fn settings(&self) -> BTreeMap<String, Value> {
        let fields = self.set.iter().filter(|(name, _)| *name != KEY);
        fields.map(|(name, value)| (name.clone(), value.clone())).collect()
    }
}
