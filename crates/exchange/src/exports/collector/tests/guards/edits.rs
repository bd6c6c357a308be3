//! Tests what a guard keeps after an operator has edited a rule or a label.

use super::*;

const ALL: [&str; 4] = ["a", "b", "c", "d"];
const REMOVES: &str = "gone: remove, allow: [remove]";

fn set_pool(lb: &mut Host, hosts: &[&str], pool: &str) {
    for name in hosts {
        let labels = [("pool".to_owned(), pool.to_owned())].into();
        lb.site.hosts.insert(host(name), HostInfo { labels, ..HostInfo::default() });
    }
}

/// A host whose rule has found four hosts by their label, and needs three.
fn blue_pool(rest: &str) -> Host {
    let rule = "rule: r, where: {host: [a, b, c, d], host_labels: {pool: blue}}, expect: {min: 3}";
    let mut lb = Host::new(&format!("{rule}, {rest}"));
    set_pool(&mut lb, &ALL, "blue");
    lb.sees(0, &ALL);
    lb
}

fn removed(collection: &Collection) -> Vec<&str> {
    collection.resources.iter().filter(|one| one.gone).map(|one| one.id.name()).collect()
}

#[test]
fn relabelled_hosts_are_kept_and_named() {
    let mut lb = blue_pool(GATHER);
    set_pool(&mut lb, &["a", "b", "c"], "bleu");
    assert_eq!(lb.list(1, &ALL), Some("a b c d "));
    assert!(lb.last.messages[0].contains("the entries of a, b and c stay"), "{:?}", lb.last);
}

#[test]
fn hosts_that_are_relabelled_during_a_restart_are_kept() {
    let mut lb = blue_pool(GATHER);
    lb.restart(1);
    set_pool(&mut lb, &ALL, "bleu");
    assert_eq!(lb.list(0, &ALL), Some("a b c d "));
}

#[test]
fn accepted_number_is_the_minimum_until_hosts_return() {
    let mut lb = blue_pool(GATHER);
    lb.sees(1, &["a"]);
    assert!(lb.collector.is_holding_back("r"));
    lb.accepted.push("r".into());
    assert_eq!(lb.list(2, &["a"]), Some("a "));

    lb.restart(3);
    assert_eq!(lb.sees(0, &["a"]).problems, Problems::default());
    assert_eq!(lb.list(1, &[]), Some("a "));
    assert_eq!(lb.list(2, &["a", "b"]), Some("a b "));
    assert_eq!(lb.list(3, &["b"]), Some("a b "));
}

#[test]
fn accepted_drop_is_the_new_baseline() {
    let mut lb = guarded_list();
    lb.sees(11, &["a"]);
    lb.accepted.push("r".into());
    assert_eq!(lb.list(12, &["a"]), Some("a "));
    assert_eq!(lb.list(13, &[]), Some("a "));
}

#[test]
fn guard_survives_each_edit_of_its_rule() {
    let renamed_file = GATHER.replace("name: list", "name: other");
    for (edit, gather) in [
        ("rule: r, where: {name: new}", GATHER),
        ("rule: r, channel: new", GATHER),
        ("rule: s, where: {name: new}", GATHER),
        ("rule: s, where: {name: new}", &renamed_file),
    ] {
        for restarts in [false, true] {
            let mut lb = guarded_list();
            if restarts {
                lb.restart(11);
            }
            lb.edit(&format!("{edit}, expect: {{max_drop: 50%}}, {gather}"));
            assert_eq!(lb.list(12, &["a", "b"]), Some("a b "), "{edit}, {restarts}");
            assert_eq!(lb.last.problems.held_rules, 1);
        }
    }
}

#[test]
fn guard_that_comes_with_the_edit_protects_the_old_result() {
    let mut lb = Host::new(GATHER);
    lb.sees(0, &ALL);
    lb.edit(&format!("rule: r, where: {{name: a}}, expect: {{max_drop: 50%}}, {GATHER}"));
    assert_eq!(lb.list(1, &ALL), Some("a b c d "));
}

#[test]
fn failing_template_drops_no_more_than_the_guard_allows() {
    let gather = GATHER.replace("e.host", "e.labels.port");
    let mut lb = Host::new(&format!("rule: r, expect: {{max_drop: 30%}}, {gather}"));
    lb.sees(0, &["a=1", "b=2"]);
    assert_eq!(lb.list(1, &["c", "d"]), Some("1 2 "));
}

#[test]
fn deselected_host_is_removed_despite_the_guard() {
    for (deselected, restarts) in [(2, false), (2, true), (4, false), (4, true)] {
        let mut lb = blue_pool(REMOVES);
        if restarts {
            lb.restart(1);
        }
        set_pool(&mut lb, &ALL[..deselected], "retired");
        assert_eq!(removed(lb.sees(2, &ALL)), ALL[..deselected], "{restarts}");
    }
}

#[test]
fn renamed_rule_removes_only_what_it_would_have_removed() {
    let rule = |text: String| Arc::new(program(&format!("collect: [{{kind: file, {text}}}]")));
    for (directory, gone, wanted) in
        [("/srv/", REMOVES, &["b"][..]), ("/srv/", "gone: forget", &[]), ("/", REMOVES, &[])]
    {
        for restarts in [false, true] {
            let mut db = Host::new("rule: r");
            db.site.edit(rule(format!("rule: r, within: {directory}, {gone}")));
            db.sees(0, &["a", "b"]);
            if restarts {
                db.restart(1);
            }
            db.site.edit(rule(format!("rule: s, within: {directory}, {REMOVES}")));
            assert_eq!(removed(db.sees(2, &["a"])), wanted, "{directory}, {gone}, {restarts}");
        }
    }
}

#[test]
fn rename_survives_a_crash_between_its_two_saves() {
    let rule = |name: &str| {
        let text = format!("collect: [{{rule: {name}, kind: file, within: /srv/, {REMOVES}}}]");
        Arc::new(program(&text))
    };
    let mut db = Host::new("rule: r");
    db.site.edit(rule("r"));
    let old_removals = db.sees(0, &["a", "b"]).pending_removals.clone();
    db.site.edit(rule("s"));
    db.sees(1, &["a", "b"]);
    db.last.pending_removals = old_removals;
    db.restart(2);
    assert_eq!(removed(db.sees(0, &["a"])), ["b"]);
}

#[test]
fn own_export_is_removed_after_a_restart_unless_declared() {
    for (declared, wanted) in [("", &["lb1"][..]), ("{name: '@@lb1', path: /srv/lb1}", &[])] {
        let mut lb = Host::new(&format!("rule: r, {REMOVES}"));
        lb.sees(0, &["lb1"]);
        lb.restart(1);
        let rule = format!("collect: [{{rule: r, kind: file, within: /, {REMOVES}}}]");
        lb.site.edit(Arc::new(program(&format!("resources: {{file: [{declared}]}}\n{rule}"))));
        assert_eq!(removed(lb.sees(0, &[])), wanted);
    }
}

#[test]
fn failed_host_is_kept_beside_a_deselected_one() {
    let mut lb = blue_pool(REMOVES);
    set_pool(&mut lb, &["a"], "retired");
    assert_eq!(removed(lb.sees(1, &["a", "b"])), ["a"]);
    assert_eq!(names(&lb.last), ALL);
}

#[test]
fn deselected_host_leaves_a_gathered_powerful_kind() {
    let line = "kind: line, name: list, file: /srv/list, content: \"allow ";
    let gather = GATHER.replace("kind: file, name: list, path: /srv/list, content: \"", line);
    let mut lb = blue_pool(&format!("allow: [power, unauthenticated], {gather}"));
    set_pool(&mut lb, &["a", "b"], "retired");
    assert_eq!(lb.list(1, &ALL), Some("allow c d "));
    set_pool(&mut lb, &ALL, "retired");
    assert_eq!(lb.list(2, &ALL), Some("allow "));
    assert_eq!(lb.list(3, &ALL), Some("allow "));
}

#[test]
fn stored_guard_of_an_edited_rule_opens() {
    let stored = include_bytes!("../../../../../../../tests/compat/guards-1-edited.json");
    let guards = SavedGuards::decode(stored, START).unwrap();
    assert_eq!(guards.encode(START), stored);
    let mut lb = Host::new(&format!("rule: s, where: {{name: x}}, expect: {{min: 3}}, {GATHER}"));
    lb.collector.resume_guards(guards);
    assert_eq!(lb.list(0, &["a"]), Some("a "));
    assert_eq!(lb.list(1, &["x"]), Some("x "));
}
