//! `export.while`, and the keys that go with it.

use std::time::Duration;

use super::{Terms, Value};
use crate::ident::ResourceId;

/// The entry of [`Terms::set`] that holds the [`HealthTerms`]. No field has such a name.
const KEY: &str = "(while)";

/// How an export follows the health of its service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HealthTerms {
    /// The probe or `svc` that must be healthy.
    pub check: ResourceId,
    /// The resources that restart the service. With `None`, the graph shows them.
    pub services: Option<Vec<ResourceId>>,
    /// How long a restart waits for the collectors.
    pub drain_limit: Duration,
    /// How long it then waits for open requests.
    pub linger: Duration,
}

impl Terms {
    #[doc(hidden)]
    pub fn set_health(&mut self, health: &HealthTerms) {
        let id = |id: &ResourceId| {
            Value::List(vec![Value::Str(id.kind().into()), Value::Str(id.name().into())])
        };
        let time = |time: Duration| Value::Int(time.as_millis().try_into().unwrap_or(i64::MAX));
        let mut parts = vec![id(&health.check), time(health.drain_limit), time(health.linger)];
        parts.extend(health.services.as_ref().map(|all| Value::List(all.iter().map(id).collect())));
        self.set.insert(KEY.to_owned(), Value::List(parts));
    }

    #[doc(hidden)]
    pub fn health(&self) -> Option<HealthTerms> {
        let id = |value: &Value| match items(value)? {
            [Value::Str(kind), Value::Str(name)] => Some(ResourceId::new(&**kind, &**name)),
            _ => None,
        };
        let [check, Value::Int(limit), Value::Int(linger), rest @ ..] = items(self.set.get(KEY)?)?
        else {
            return None;
        };
        Some(HealthTerms {
            check: id(check)?,
            services: rest.first().and_then(items).map(|all| all.iter().filter_map(id).collect()),
            drain_limit: Duration::from_millis(limit.unsigned_abs()),
            linger: Duration::from_millis(linger.unsigned_abs()),
        })
    }

    /// The fields that the user has written under `set`.
    #[doc(hidden)]
    pub fn settings(&self) -> impl Iterator<Item = (&String, &Value)> {
        self.set.iter().filter(|(name, _)| *name != KEY)
    }
}

fn items(value: &Value) -> Option<&[Value]> {
    match value {
        Value::List(items) => Some(items),
        _ => None,
    }
}
