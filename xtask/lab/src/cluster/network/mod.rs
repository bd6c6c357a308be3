//! Commands that cut, unplug or degrade the network between nodes.

pub(crate) mod degrade;
pub(crate) mod exchange;
pub(crate) mod partition;
pub(crate) mod unplug;

use crate::paths::Exit;

/// The error for a fault whose check has failed with `finding`. On a busy machine, a fault that
/// lasts `until` a near time can end before that check.
fn no_effect(finding: String, until: Option<u64>, now: u64) -> anyhow::Error {
    if until.is_some_and(|until| until <= now) {
        let text = "the fault ended before its effect was checked; choose a longer --for";
        return Exit::error(Exit::NO_EFFECT, text);
    }
    Exit::error(Exit::NO_EFFECT, finding)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fault_that_ends_before_its_check_asks_for_more_time() {
        let said = |until| no_effect("h1 reached h2".into(), until, 10).to_string();
        assert!(said(Some(10)).ends_with("choose a longer --for"));
        assert_eq!(said(Some(11)), "h1 reached h2");
        assert_eq!(said(None), "h1 reached h2");
    }
}
