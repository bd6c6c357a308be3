//! Tests which entries a rule keeps beside the exports that it finds, and what it tells a drain.

use super::*;
use crate::exports::collector::kept::KeepCause;

fn list_of_ports(expect: &str) -> Host {
    let gather = GATHER.replace("{{ e.host }}", "{{ e.host }}{{ e.labels.port }}");
    let mut lb = Host::new(&format!("rule: r, expect: {{{expect}}}, {gather}"));
    lb.sees(0, &["a=1", "b=1", "c=1"]);
    lb
}

fn keep_cause(lb: &Host, name: &str) -> Option<KeepCause> {
    lb.collector.keep_cause(&file(name, name, "/").address, &lb.last.resources)
}

#[test]
fn guard_lets_a_new_export_in_but_does_not_keep_it() {
    for expect in ["min: 3", "max_drop: 20%"] {
        let mut lb = list_of_ports(expect);
        assert_eq!(lb.list(1, &["d=1"]), Some("a1 b1 c1 d1 "), "{expect}");
        lb.restart(2);
        assert_eq!(lb.list(0, &["d=1"]), Some("a1 b1 c1 d1 "), "{expect}");
        assert_eq!(lb.list(1, &[]), Some("a1 b1 c1 "), "{expect}");
    }
}

#[test]
fn selected_export_replaces_its_own_kept_entry() {
    let mut lb = list_of_ports("min: 3");
    assert_eq!(lb.list(1, &["a=2"]), Some("a2 b1 c1 "));
    let reason = lb.collector.delays()[0].reason().summary();
    assert!(reason.contains("keeps the entries of b and c because of `expect`"), "{reason}");
    assert_eq!(lb.list(2, &[]), Some("a2 b1 c1 "));
}

#[test]
fn renamed_or_moved_export_displaces_its_kept_entry() {
    let step = |rule: &str, last: Export| {
        let mut site = files(Vec::new(), &[&format!("rule: r, expect: {{min: 2}}{rule}")]);
        let mut collector = Collector::default();
        let both = [file("a", "x", "/x"), file("b", "y", "/y")].map(Arc::new);
        site.previous = site.step(&mut collector, 0, &both).resources;
        site.step(&mut collector, 1, &[Arc::new(last)])
    };
    let renamed = step(&format!(", {GATHER}"), file("a", "new", "/x"));
    assert_eq!(str_field(&renamed.resources[0].fields, "content"), Some("a b "));
    assert_eq!(ids(&step("", file("c", "new", "/x"))), ["file[new]", "file[y]"]);
    assert_eq!(places(&step("", file("c", "x", "/z")))[0].1, "/z");
}

#[test]
fn drain_learns_why_its_entry_is_still_applied() {
    let removes = "gone: remove, allow: [remove]";
    for (rule, wanted) in [
        (GATHER.to_owned(), None),
        (removes.to_owned(), None),
        (format!("expect: {{min: 2}}, {GATHER}"), Some(KeepCause::Guard)),
        (format!("expect: {{min: 2}}, {removes}"), Some(KeepCause::Guard)),
        ("gone: freeze".to_owned(), Some(KeepCause::Freeze)),
        ("gone: forget".to_owned(), Some(KeepCause::LeftInPlace)),
        ("where: {host: b}".to_owned(), None),
    ] {
        let mut lb = Host::new(&format!("rule: r, {rule}"));
        lb.sees(0, &["a", "b"]);
        assert_eq!(keep_cause(&lb, "b"), Some(KeepCause::StillLive), "{rule}");
        lb.sees(1, &["b"]);
        assert_eq!(keep_cause(&lb, "a"), wanted, "{rule}");
    }
}

#[test]
fn purge_drops_the_entry_of_a_drain() {
    let mut lb = Host::new("rule: r");
    lb.site.edit(Arc::new(program(
        "resources: {file: [{name: /srv/, state: exists, recurse: true, purge: true}]}\n\
         collect: [{rule: r, kind: file, within: /srv/}]",
    )));
    assert_eq!(lb.sees(0, &["a", "b"]).resources.len(), 2);
    lb.sees(1, &["b"]);
    assert_eq!(keep_cause(&lb, "a"), None);
}

#[test]
fn list_that_awaits_a_lost_export_keeps_a_drained_entry() {
    let mut lb = Host::new(&format!("rule: r, {GATHER}"));
    lb.sees(0, &["a", "b"]);
    lb.awaited = lost(sealed_for("lb1"));
    assert_eq!(lb.list(1, &["b"]), Some("a b "));
    assert_eq!(keep_cause(&lb, "a"), Some(KeepCause::LastResult));
}

fn rules_with_entry(lb: &Host, name: &str, applied: Option<CollectorStep>) -> Option<String> {
    let rules = lb.collector.rules_with_entry(&file(name, name, "/").address, applied)?;
    Some(Vec::from_iter(rules).join(" "))
}

#[test]
fn drain_counts_only_the_rules_that_selected_its_export() {
    let mut lb = Host::new(&format!("rule: r, where: {{labels: {{port: '1'}}}}, {GATHER}"));
    lb.sees(0, &["a=1", "b=2"]);
    for hosts in [&["a=1", "b=2"][..], &[]] {
        lb.sees(1, hosts);
        let applied = Some(lb.collector.last_step());
        assert_eq!(rules_with_entry(&lb, "a", applied).unwrap(), "r");
        assert_eq!(rules_with_entry(&lb, "b", applied).unwrap(), "");
        assert_eq!(rules_with_entry(&lb, "unseen", applied).unwrap(), "");
    }
    assert_eq!(rules_with_entry(&lb, "unseen", None), None, "the agent has just started");
}

#[test]
fn rule_that_lost_an_export_counts_until_that_is_applied() {
    let mut lb = Host::new(&format!("rule: r, {GATHER}"));
    lb.sees(0, &["a", "b"]);
    let before = Some(lb.collector.last_step());
    lb.edit(&format!("rule: r, where: {{host: b}}, {GATHER}"));
    lb.sees(1, &["a", "b"]);
    let after = Some(lb.collector.last_step());
    lb.sees(2, &["b"]);
    assert_eq!(rules_with_entry(&lb, "a", before).unwrap(), "r");
    assert_eq!(rules_with_entry(&lb, "a", after).unwrap(), "");
}
