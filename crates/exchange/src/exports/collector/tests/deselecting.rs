//! Tests which changes count as a person's deselection of an export.

use super::*;
use quorate_base::spec::UndoPolicy;

const RULE: &str = "rule: r, where: {name: a, host_labels: {pool: blue}}";

fn pool(name: &str) -> BTreeMap<String, String> {
    [("pool".to_owned(), name.to_owned())].into()
}

/// Collects `file[a]` from w1, makes a change, and asks whether that has deselected the export.
fn is_deselected_by(change: impl FnOnce(&mut Try)) -> bool {
    let mut site = files(vec![file("w1", "a", "/srv/a")], &[RULE]);
    site.hosts.insert(host("w1"), HostInfo { labels: pool("blue"), ..HostInfo::default() });
    let mut collector = Collector::default();
    let step = |site: &Try, collector: &mut Collector| {
        site.step(collector, 0, &Vec::from_iter(site.exports.iter().cloned().map(Arc::new)));
    };
    step(&site, &mut collector);
    let policy = UndoPolicy { rules: [("r".into(), Arc::default())].into(), ..Default::default() };
    let (id, from) = collector.sources(&policy).pop_first().unwrap();

    change(&mut site);
    step(&site, &mut collector);
    collector.selector(None).unwrap().has_deselected(&id, &from, &from.exports[0])
}

fn set_rules(site: &mut Try, rules: &[&str]) {
    site.edit(files(Vec::new(), rules).program);
}

#[test]
fn edit_deselects_an_export_whether_it_is_there_or_not() {
    let gather = "gather: {kind: file, name: list, path: /srv/list, content: x}";
    for (rules, wanted) in [
        (&[RULE][..], false),
        (&["rule: s, where: {name: a}"], false),
        (&["where: {name: b}", "where: {name: a}"], false),
        (&["rule: r, where: {name: b}"], true),
        (&["rule: r, where: {host: w2}"], true),
        (&["rule: r, channel: other"], true),
        (&[gather], true),
    ] {
        for has_expired in [false, true] {
            let is_deselected = is_deselected_by(|site| {
                set_rules(site, rules);
                site.exports.retain(|_| !has_expired);
            });
            assert_eq!(is_deselected, wanted, "{rules:?}, {has_expired}");
        }
    }
}

#[test]
fn missing_export_may_still_have_the_wanted_labels() {
    for (has_expired, wanted) in [(false, true), (true, false)] {
        let is_deselected = is_deselected_by(|site| {
            set_rules(site, &["rule: r, where: {labels: {env: prod}}"]);
            site.exports.retain(|_| !has_expired);
        });
        assert_eq!(is_deselected, wanted);
    }
}

#[test]
fn label_deselects_only_if_a_person_has_replaced_it() {
    for (former_labels, wanted) in [(vec![pool("blue")], true), (Vec::new(), false)] {
        let info = HostInfo { labels: pool("green"), former_labels, ..HostInfo::default() };
        assert_eq!(is_deselected_by(|site| drop(site.hosts.insert(host("w1"), info))), wanted);
    }
    assert!(!is_deselected_by(|site| site.hosts.clear()), "the store is empty");
}

#[test]
fn narrower_recipients_deselect_an_export() {
    assert!(is_deselected_by(|site| site.exports[0].to = HostSelector::Names(vec!["db".into()])));
}

#[test]
fn denial_deselects_but_an_unreadable_policy_does_not() {
    let deny = yaml::policy("rules: [{deny: {}}]").0.unwrap();
    assert!(is_deselected_by(|site| site.policy = Policy::Rules(deny)));
    assert!(!is_deselected_by(|site| site.policy = Policy::Unreadable(String::new())));
}

#[test]
fn failing_template_deselects_nothing() {
    let rule = "rule: r, set: {content: '{{ labels.missing }}'}";
    assert!(!is_deselected_by(|site| set_rules(site, &[rule])));
}
