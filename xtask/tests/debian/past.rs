//! Tests servers with a past, with the scripts in `past/`. The program that owns a thing judges
//! each result.

use super::support::Nodes;

// tier: long
#[test]
#[ignore = "needs a container engine"]
fn engine_converged_server_works_despite_its_past() {
    Nodes::server().run_scripts(include_str!("prelude.sh"), "past");
}
