//! Tests the takeover of a server that was set up by hand, with the script `takeover.sh`.

use super::support::Nodes;

// tier: long
#[test]
#[ignore = "needs a container engine"]
fn engine_takeover_reopens_nothing_unannounced() {
    let node = Nodes::server();
    // Each part has its own time limit.
    for part in [
        "set_up",
        "adopt_and_tighten",
        "upgrade",
        "drop_access",
        "drop_the_rest",
        "drop_fields",
        "drop_the_last_administrator",
    ] {
        node.sh(&[include_str!("prelude.sh"), include_str!("takeover.sh"), part].concat());
    }
}
