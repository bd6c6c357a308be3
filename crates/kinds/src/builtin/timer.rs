//! The kind `timer`, which ticks at a fixed interval. Each tick counts as a change. The timer
//! therefore notifies its dependent resources, and they run again.
//!
//! The timer also ticks when another resource notifies it. The first regular tick comes one
//! interval after the start. Ticks are not aligned to the time of day.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;

use crate::kind::fields::{int, mistake};
use crate::kind::{
    Conduct, Context, Damage, FieldDef, FieldError, Kind, Outcome, Power, Resource, Watch,
};
use quorate_base::ident::ResourceId;
use quorate_base::spec::Fields;

/// The longest interval in seconds, about 136 years. As in mgmt, it must fit in 32 bits.
const INTERVAL_MAX: i64 = u32::MAX as i64;

const FIELDS: &[FieldDef] = &[FieldDef::seconds(
    "interval",
    "the time between two notifications, such as `1h`; at least one second",
)];

const CONDUCT: Conduct = Conduct {
    power: Power::Inert,
    retries: |_| None,
    damage: Damage::NONE,
    runs_in_container: true,
};

/// The kind `timer`.
pub(super) static KIND: Kind = Kind::new("timer", CONDUCT, FIELDS, build);

fn build(_: &ResourceId, fields: &Fields) -> Result<Arc<dyn Resource>, Vec<FieldError>> {
    match int(fields, "interval") {
        Some(seconds @ 1..=INTERVAL_MAX) => {
            Ok(Arc::new(Timer { interval: Duration::from_secs(seconds.unsigned_abs()) }))
        }
        Some(bad) => Err(vec![mistake(
            "interval",
            format!("`interval` is {bad}; it has to be between 1 and {INTERVAL_MAX} seconds"),
            "write a whole number of seconds, for instance `interval: 30`",
        )]),
        None => Err(vec![mistake(
            "interval",
            "a timer needs `interval`".to_owned(),
            "add the interval in seconds, for instance `interval: 30`",
        )]),
    }
}

#[derive(Debug)]
struct Timer {
    interval: Duration,
}

#[async_trait]
impl Resource for Timer {
    fn watches(&self) -> Vec<Watch> {
        vec![Watch::Every(self.interval)]
    }

    fn event_is_change(&self) -> bool {
        true
    }

    async fn run(&self, cx: &Context) -> Result<Outcome, String> {
        Ok(crate::kind::passed_on(cx))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kind::test_run::{build_values, changed, context};
    use quorate_base::spec::Value;

    fn build(interval: Option<i64>) -> Result<Vec<Watch>, Vec<FieldError>> {
        let fields = interval.map(|i| ("interval".to_owned(), Value::Int(i))).into_iter().collect();
        KIND.build(&ResourceId::new("timer", "t"), &fields).map(|timer| timer.watches())
    }

    #[test]
    fn timer_without_a_positive_interval_is_rejected() {
        for bad in [None, Some(0), Some(-1), Some(1 << 32)] {
            assert_eq!(build(bad).unwrap_err().len(), 1, "{bad:?}");
        }
    }

    #[tokio::test]
    async fn refresh_counts_as_a_tick() {
        let timer = build_values("timer", "t", &[("interval", Value::Int(3))]).unwrap();
        assert_eq!(timer.run(&context()).await, Ok(Outcome::Unchanged));
        changed(timer.run(&Context { refresh: true, ..context() }).await);
    }

    #[test]
    fn timer_ticks_at_its_interval() {
        assert_eq!(build(Some(3)).unwrap(), [Watch::Every(Duration::from_secs(3))]);
    }
}
