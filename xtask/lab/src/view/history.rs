//! The bounded list of steps that a page can ask for.

use std::collections::VecDeque;

use super::Step;

/// How many steps are kept. `page/time.js` has the same limit.
const STEPS_MAX: usize = 2_000;

/// The steps so far. The first one is the sum of all steps that are no longer kept.
#[derive(Debug, Default)]
pub struct History(VecDeque<Step>);

impl History {
    /// Adds the newest step.
    pub fn push(&mut self, step: Step) {
        self.0.push_back(step);
        if self.0.len() <= STEPS_MAX {
            return;
        }
        if let (Some(mut sum), Some(next)) = (self.0.pop_front(), self.0.front_mut()) {
            sum.set.extend(std::mem::take(&mut next.set));
            sum.set.retain(|_, value| !value.is_null());
            (next.set, next.whole) = (sum.set, true);
            if next.say.is_empty() {
                next.say = sum.say;
            }
        }
    }

    /// The steps whose numbers are higher than `n`.
    pub fn after(&self, n: u64) -> impl Iterator<Item = &Step> {
        self.0.range(self.0.partition_point(|step| step.n <= n)..)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn old_steps_are_added_into_the_first() {
        let mut history = History::default();
        for n in 1..=2_010_i64 {
            let set = [(format!("key/{n}"), json!(n)), (format!("key/{}", n - 2), Value::Null)];
            history.push(Step { n: n as u64, set: set.into(), ..Step::default() });
        }
        let first = history.after(3).next().unwrap();
        assert_eq!((first.n, first.whole), (11, true));
        assert_eq!(Vec::from_iter(first.set.keys()), ["key/10", "key/11"]);
        assert_eq!((history.after(0).count(), history.after(2_008).count()), (2_000, 2));
    }
}
