//! Tests a gathered file with several lists.

use super::*;

const LISTS: &str = "rule: proxy, lists: {web: {where: {host: 'w*'}, expect: {min: 1}}, \
    db: {where: {host: 'd*'}, expect: {min: 1}}}, gather: {kind: file, name: list, \
    path: /srv/list, content: \"{% for e in lists.web %}{{ e.host }}:{{ e.labels.port }} \
    {% endfor %}| {% for e in lists.db %}{{ e.host }} {% endfor %}\"}";

fn content(collection: &Collection) -> Option<&str> {
    let [file] = &collection.resources[..] else { return None };
    str_field(&file.fields, "content")
}

#[test]
fn empty_list_keeps_its_last_entry_while_the_other_follows() {
    let mut host = Host::new(LISTS);
    assert_eq!(content(host.sees(0, &["d1", "w1=80", "w2=80"])), Some("w1:80 w2:80 | d1 "));
    assert_eq!(content(host.sees(1, &["d1", "w2=80"])), Some("w2:80 | d1 "));
    assert_eq!(content(host.sees(2, &["d1", "d2"])), Some("w2:80 | d1 d2 "));

    let last = host.sees(3, &["d2"]);
    assert_eq!(content(last), Some("w2:80 | d2 "));
    let reported = format!("{:?}", last.messages);
    assert!(reported.contains("proxy.web") && !reported.contains("proxy.db"), "{reported}");
    assert!(host.collector.is_holding_back("proxy.web"));

    host.accepted.push("proxy.web".into());
    assert_eq!(content(host.sees(4, &["d2"])), Some("| d2 "));
}

#[test]
fn new_file_waits_for_each_of_its_lists() {
    let mut host = Host::new(LISTS);
    assert_eq!(content(host.sees(0, &["d1", "d2"])), None);
    assert_eq!(content(host.sees(1, &["d1", "w1=80"])), Some("w1:80 | d1 "));
}

#[test]
fn exporting_hosts_learn_each_list_by_itself() {
    let mut host = Host::new(LISTS);
    host.sees(0, &["d1", "d2", "w1=80", "w2=80"]);
    let lists = host.collector.lists.iter().map(|list| (list.rule.as_str(), list.entries.len()));
    assert_eq!(Vec::from_iter(lists), [("proxy.web", 2), ("proxy.db", 2)]);
}

#[test]
fn export_that_breaks_the_template_cannot_empty_its_list() {
    let mut host = Host::new(LISTS);
    host.sees(0, &["d1", "w1=80"]);
    assert_eq!(content(host.sees(1, &["d1", "d2", "w1=80", "w2"])), Some("w1:80 | d1 d2 "));
    assert_eq!(content(host.sees(2, &["d1", "d2", "w2"])), Some("w1:80 | d1 d2 "));
}

#[test]
fn misspelt_list_is_reported_with_the_right_names() {
    let mut host = Host::new(&LISTS.replace("lists.db", "lists.dbs"));
    let reported = format!("{:?}", host.sees(0, &["d1", "w1=80"]).messages);
    assert!(reported.contains("the rule has the lists `web` and `db`"), "{reported}");
}

#[test]
fn mistakes_in_lists_are_refused() {
    for (old, new, message) in [
        ("rule: proxy, ", "", "`lists` needs `gather`, and a name in `rule`"),
        ("rule: proxy, ", "rule: proxy, expect: {min: 1}, ", "each list has its own `expect`"),
        ("db: {where", "d-b: {where", "only letters, digits and `_`"),
        ("db: {where", "db: {were", "unknown key `were`"),
    ] {
        let found = mistakes(&format!("collect:\n- {{kind: file, {}}}", LISTS.replace(old, new)));
        assert!(found.iter().any(|text| text.contains(message)), "{found:?}");
    }
}
