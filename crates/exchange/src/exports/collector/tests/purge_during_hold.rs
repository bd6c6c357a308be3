//! Tests whether a guard that holds lets `purge` run. Another rule may revoke access with it.

use super::*;

#[test]
fn guard_stops_a_purge_only_without_its_earlier_exports() {
    let site = files(Vec::new(), &["rule: r, expect: {min: 2}"]);
    let exports = [Arc::new(file("a", "a", "/srv/a")), Arc::new(file("b", "b", "/srv/b"))];
    let mut collector = Collector::default();
    assert!(site.step(&mut collector, 0, &exports[..1]).is_withheld);

    site.step(&mut collector, 1, &exports);
    let held = site.step(&mut collector, 2, &exports[..1]);
    assert_eq!(names(&held), ["a", "b"]);
    assert!(held.problems.held_rules == 1 && !held.is_withheld);
}
