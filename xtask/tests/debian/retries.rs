//! Tests which failures of services and packages a running agent retries by default.

use super::support::Nodes;

// tier: long
#[test]
#[ignore = "needs a container engine"]
fn engine_only_safe_failures_are_retried() {
    Nodes::one().sh(concat!(include_str!("prelude.sh"), include_str!("retries.sh")));
}
