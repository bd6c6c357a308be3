//! The values that a site gives to the templates of a collect rule.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use super::Value;

/// Values by name. Hosts and declarations share them without copies.
pub type Named = BTreeMap<String, Arc<Value>>;

/// The values of a site (`language: 2`) that the templates of one collect rule read. The rule
/// evaluates its templates later, when the exports are known.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Bindings {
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
