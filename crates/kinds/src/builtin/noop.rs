//! The kind `noop`: does nothing. It only provides a name that edges can refer to.

use std::sync::Arc;

use async_trait::async_trait;

use crate::kind::{
    Conduct, Context, Damage, FieldDef, FieldError, Kind, Outcome, Power, Resource, Watch,
};
use quorate_base::ident::ResourceId;
use quorate_base::spec::Fields;

const FIELDS: &[FieldDef] =
    &[FieldDef::text("comment", "a comment, which quorate ignores").also_called("fullname")];

const CONDUCT: Conduct = Conduct {
    power: Power::Inert,
    retries: |_| None,
    damage: Damage::NONE,
    runs_in_container: true,
};

/// The kind `noop`.
pub(super) static KIND: Kind = Kind::new("noop", CONDUCT, FIELDS, build);

fn build(id: &ResourceId, _: &Fields) -> Result<Arc<dyn Resource>, Vec<FieldError>> {
    Ok(idle(id))
}

/// A resource that does nothing.
pub fn idle(id: &ResourceId) -> Arc<dyn Resource> {
    Arc::new(Noop { id: id.clone() })
}

#[derive(Debug)]
struct Noop {
    id: ResourceId,
}

#[async_trait]
impl Resource for Noop {
    fn watches(&self) -> Vec<Watch> {
        Vec::new()
    }

    async fn run(&self, cx: &Context) -> Result<Outcome, String> {
        if cx.refresh {
            tracing::info!(resource = %self.id, "refresh received");
        }
        Ok(Outcome::Unchanged)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kind::test_run::{build, context};

    #[tokio::test]
    async fn noop_changes_nothing_and_a_refresh_ends_at_it() {
        let noop = build("noop", "n", &[("comment", "x")]).unwrap();
        assert_eq!(noop.watches(), []);
        for (apply, refresh) in [(true, false), (true, true), (false, true)] {
            let cx = Context { apply, refresh, ..context() };
            assert_eq!(noop.run(&cx).await, Ok(Outcome::Unchanged));
        }
    }
}
