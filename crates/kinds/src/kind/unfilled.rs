//! A resource may need a value that has not been sent yet. This module provides a substitute that
//! runs instead of that resource.
//!
//! Without this substitute, the resource would run with incomplete settings. For instance, a `kv`
//! resource with no value would delete its key from the store.

use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;

use super::{Context, Hints, Outcome, Relations, Resource, Watch};
use quorate_base::ident::ResourceId;

/// Creates the substitute for a resource whose `recv` value has not arrived yet.
///
/// - `field` is the field that will receive the value.
/// - `from` is the sending resource.
/// - `key` is the sender's name for the value, such as `stdout`.
pub fn unfilled(field: &str, from: &ResourceId, key: &str) -> Arc<dyn Resource> {
    let why = format!(
        "the field `{field}` has no value yet, because {from} has not sent its `{key}`; check \
         {from}, or give `{field}` an initial value"
    );
    let planned = format!("`{field}` set to a value from {from} (field `{key}`)");
    Arc::new(Unfilled { why, planned: Some(Outcome::WouldChange(planned)), like: None })
}

/// Creates the substitute for a resource that cannot get its `recv` value. For example, a command's
/// output may be too long to send. The substitute always fails, except in a dry run. The error
/// message ends with the text `why`.
pub fn withheld(field: &str, from: &ResourceId, key: &str, why: &str) -> Arc<dyn Resource> {
    let why = format!("`{field}` needs `{key}` from {from}, but that value {why}");
    Arc::new(Unfilled { planned: Some(Outcome::NotYet(why.clone())), why, like: None })
}

/// The field that marks a [`stand_in`], and holds its reason. No file can set it. It makes the
/// graph see a change when the stand-in comes or goes.
pub const WAITS: &str = "(waits)";

/// Creates the substitute for a resource of a site whose fields are not known. It fails with `why`.
/// If it only `waits` for an output, a dry run does not fail. It takes the place of `like` in the
/// automatic order.
pub fn stand_in(why: &str, waits: bool, like: Option<Arc<dyn Resource>>) -> Arc<dyn Resource> {
    let planned = waits.then(|| Outcome::NotYet(why.to_owned()));
    Arc::new(Unfilled { why: why.to_owned(), planned, like })
}

#[derive(Debug)]
struct Unfilled {
    why: String,
    /// The outcome of a dry run. Without one, a dry run fails too.
    planned: Option<Outcome>,
    like: Option<Arc<dyn Resource>>,
}

#[async_trait]
impl Resource for Unfilled {
    fn watches(&self) -> Vec<Watch> {
        Vec::new()
    }

    fn hints(&self) -> Hints {
        self.like.as_ref().map(|like| like.hints()).unwrap_or_default()
    }

    fn further_paths(&self) -> Vec<PathBuf> {
        self.like.as_ref().map(|like| like.further_paths()).unwrap_or_default()
    }

    fn relations(&self) -> Option<Relations> {
        self.like.as_ref()?.relations()
    }

    async fn run(&self, cx: &Context) -> Result<Outcome, String> {
        cx.in_graph.forbid_retry();
        match &self.planned {
            // Some resources send their value only in a real run. So in a dry run, a missing value
            // is not an error.
            Some(planned) if !cx.apply => Ok(planned.clone()),
            _ => Err(self.why.clone()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kind::test_run::{context, would_change};

    #[tokio::test]
    async fn error_names_the_sender_and_noop_only_waits() {
        let waiting = unfilled("value", &ResourceId::new("exec", "x"), "stdout");
        let error = waiting.run(&context()).await.unwrap_err();
        let wanted =
            "the field `value` has no value yet, because exec[x] has not sent its `stdout`";
        assert!(error.starts_with(wanted), "{error}");
        would_change(waiting.run(&Context { apply: false, ..context() }).await);
    }
}
