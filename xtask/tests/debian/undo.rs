//! Tests `validate` and the undo of each kind on a server, with the scripts in `undo/`. The program
//! that owns a thing judges.

use super::support::Nodes;

#[test]
#[ignore = "needs a container engine"]
fn engine_each_kind_is_undone_or_kept() {
    let prelude = concat!(include_str!("prelude.sh"), include_str!("removing.sh"));
    Nodes::server().run_scripts(prelude, "undo");
}
