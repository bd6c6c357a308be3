//! Tests three features of collect rules: edges, the expected number of exports, and `gather`.

use std::time::Duration;

use super::*;

fn links(found: &Collection) -> Vec<(String, String, bool)> {
    let one = |edge: &quorate_engine::graph::EdgeSpec| {
        (edge.from.to_string(), edge.to.to_string(), edge.notify)
    };
    found.edges.iter().map(one).collect()
}

fn link(from: &str, to: &str, notify: bool) -> (String, String, bool) {
    (from.to_owned(), to.to_owned(), notify)
}

const LOCAL: &str = "resources: {exec: [{name: nginx, cmd: \"true\"}]}\n";

#[test]
fn edges_of_rule_appear_with_its_first_export() {
    let order = "before: [\"exec[nginx]\"], notify: [\"exec[nginx]\"]";
    let rule = format!("{LOCAL}collect:\n- {{kind: file, within: /, {order}}}\n");
    let empty = site(Vec::new(), &rule).run();
    assert_eq!((links(&empty), empty.messages), (Vec::new(), Vec::new()));
    let found = site(vec![file("web1", "a", "/etc/a")], &rule);
    let collection = found.run();
    let wanted = [link("file[a]", "exec[nginx]", false), link("file[a]", "exec[nginx]", true)];
    assert_eq!(links(&collection), wanted);
    let mut program = Program::clone(&found.program);
    program.edges.extend(collection.edges);
    let graph = quorate_engine::graph::compile(&program, &collection.resources).unwrap().graph;
    assert_eq!(graph.edges.len(), 1, "one edge, which notifies");
    assert!(graph.edges.values().all(|edge| edge.notify));
}

#[test]
fn rule_can_run_after_another_rule_without_exports() {
    let rules = [
        "rule: certs, where: {name: \"cert*\"}",
        "rule: vhosts, where: {name: vhost}, after: [\"rule:certs\"]",
    ];
    let vhost = || file("web1", "vhost", "/etc/vhost");
    assert_eq!(links(&files(vec![vhost()], &rules).run()), []);
    let exports =
        vec![file("ca", "cert1", "/etc/cert1"), file("ca", "cert2", "/etc/cert2"), vhost()];
    let wanted =
        [link("file[cert1]", "file[vhost]", false), link("file[cert2]", "file[vhost]", false)];
    assert_eq!(links(&files(exports, &rules).run()), wanted);
}

#[test]
fn rule_that_closes_a_cycle_makes_nothing() {
    let local = "resources: {exec: [{name: n, cmd: \"true\"}]}\n\
        edges: [{from: {kind: exec, name: n}, to: {kind: file, name: a}}]\n";
    let rules = "collect:\n\
        - {rule: r, kind: file, within: /, where: {name: a}, before: [\"exec[n]\"]}\n\
        - {rule: rest, kind: file, within: /}\n";
    let exports = vec![file("web1", "a", "/etc/a"), file("web1", "b", "/etc/b")];
    let found = site(exports, &format!("{local}{rules}")).run();
    assert_eq!(
        found.messages,
        ["XC09 rule `r` is not applied: it would create the dependency cycle file[a] -> exec[n] \
          -> file[a]"]
    );
    assert_eq!(ids(&found), ["file[b]"]);
    assert_eq!(links(&found), []);
}

#[test]
fn reference_to_undeclared_resource_rejects_the_file() {
    let found =
        mistakes("collect:\n- {rule: r, kind: noop, after: [\"rule:none\", \"exec[x]\"]}\n");
    let wanted =
        ["XC09 rule `r`: exec[x] is not declared", "XC09 rule `r`: rule:none is not declared"];
    assert_eq!(found, wanted);
}

#[test]
fn too_few_exports_keep_last_set() {
    let two = vec![file("web1", "a", "/etc/a"), file("web2", "b", "/etc/b")];
    let mut site = files(two, &["rule: r, expect: {min: 2}"]);
    let good = site.run();
    assert_eq!(ids(&good), ["file[a]", "file[b]"]);
    site.previous.clone_from(&good.resources);
    let lost = site.exports.pop().unwrap();
    let kept = site.run();
    assert_eq!(kept.resources, good.resources);
    assert_eq!(
        kept.messages,
        ["XC08 rule `r` expects at least 2 exports, but finds 1; it keeps applying the 2 exports \
          that it collected earlier. To accept the drop, run `quorate collect accept r`"]
    );
    site.exports.push(lost);
    assert_eq!(site.run(), good, "the message ends when the export returns");
    site.previous.clear();
    site.exports.pop();
    let none = site.run();
    assert_eq!(
        none.messages,
        ["XC08 rule `r` expects at least 2 exports, but finds 1; it applies nothing"]
    );
    assert!(none.resources.is_empty(), "there never was a good set");
}

#[test]
fn too_many_exports_keep_last_set() {
    let mut site = files(vec![file("web1", "a", "/etc/a")], &["rule: r, expect: {max: 1}"]);
    site.previous = site.run().resources;
    site.exports.push(file("web2", "b", "/etc/b"));
    let found = site.run();
    assert_eq!(ids(&found), ["file[a]"]);
    assert_eq!(
        found.messages,
        ["XC08 rule `r` expects at most 1 export, but finds 2, from web1 and web2; it keeps \
          applying the export that it collected earlier. Remove an export from the site, or with \
          `quorate exports purge --from HOST` if its host is gone"]
    );
}

#[test]
fn frozen_resource_stays_after_withdrawal() {
    let mut site = files(vec![file("web1", "a", "/etc/a")], &["rule: r, gone: freeze"]);
    site.previous = site.run().resources;
    site.exports.clear();
    assert_eq!(site.run().resources, site.previous);
    site.exports.push(file("web2", "other", "/etc/a"));
    let found = site.run();
    assert_eq!(ids(&found), ["file[a]"], "a frozen resource keeps its target");
    assert_eq!(
        found.messages,
        ["XC03 file[a] and file[other] would write to the same path /etc/a, so their changes are \
          not applied"]
    );
    let mut site = files(vec![file("web1", "a", "/etc/a")], &["rule: r"]);
    site.previous = site.run().resources;
    site.exports.clear();
    assert!(site.run().resources.is_empty(), "without freeze, it is forgotten");
}

const UP: &str = "{kind: file, name: up, path: /srv/up, \
    content: \"{% for e in exports %}{{ e.host }}\\n{% endfor %}\"}";

fn up(hosts: &[&str]) -> Vec<Export> {
    hosts.iter().map(|host| export(host, "kv[up]", &[], &[("value", "1")])).collect()
}

#[test]
fn gathered_exports_are_sorted_by_host() {
    let rule = format!("collect:\n- {{rule: r, kind: kv, gather: {UP}}}\n");
    let found = site(up(&["web2", "web1"]), &rule).run();
    assert_eq!(ids(&found), ["file[up]"]);
    assert_eq!(
        quorate_kinds::kind::str_field(&found.resources[0].fields, "content"),
        Some("web1\nweb2\n")
    );
    assert_eq!(found.resources[0].from, [host("web1"), host("web2")]);
    let more = site(up(&["web2", "web3", "web1"]), &rule).run();
    assert_eq!(ids(&more), ["file[up]"], "a new host changes one resource");
}

#[test]
fn gathering_no_exports_makes_empty_resource() {
    let rule = |more: &str| format!("collect:\n- {{rule: r, kind: kv, {more}gather: {UP}}}\n");
    let empty = site(Vec::new(), &rule("")).run();
    assert_eq!(quorate_kinds::kind::str_field(&empty.resources[0].fields, "content"), Some(""));
    let none = site(Vec::new(), &rule("expect: {min: 1}, ")).run();
    assert!(none.resources.is_empty());
    assert_eq!(
        none.messages,
        ["XC08 rule `r` expects at least 1 export, but finds 0; it applies nothing"]
    );
}

#[test]
fn bad_path_holds_only_the_gathered_resource() {
    let gather = "{kind: file, name: up, path: \"/srv/{{ (exports|first).labels.p }}\"}";
    let rule = format!("collect:\n- {{rule: r, kind: kv, gather: {gather}}}\n- {{kind: noop}}\n");
    let mut exports = vec![
        export("web1", "kv[up]", &[("p", "../etc")], &[("value", "1")]),
        export("web1", "noop[n]", &[], &[]),
    ];
    let found = site(exports.clone(), &rule).run();
    assert_eq!(
        found.messages,
        ["XC04 file[up] is rejected by rule `r`: the template cannot insert \"../etc\" into a \
          path: the names `.` and `..` are not allowed"]
    );
    assert_eq!(ids(&found), ["noop[n]"]);
    exports[0].labels.clear();
    let found = site(exports, &rule).run();
    assert_eq!(found.messages.len(), 1);
    assert!(
        found.messages[0].starts_with("XC05 file[up] is rejected by rule `r`: template error: "),
        "{:?}",
        found.messages
    );
}

#[test]
fn one_changed_export_costs_one_judgement() {
    let one = |n: usize| file("h1", &format!("f{n:04}"), &format!("/srv/f{n}"));
    let mut site = files((0..1_000).map(one).collect(), &["rule: r"]);
    let mut collector = Collector::default();
    let mut exports: Vec<Arc<Export>> = site.exports.iter().cloned().map(Arc::new).collect();
    let mut run = |site: &Try, exports: &[Arc<Export>]| site.step(&mut collector, 0, exports);
    let first = run(&site, &exports);
    assert_eq!((first.resources.len(), first.judged), (1_000, 1_000));
    assert_eq!(run(&site, &exports).judged, 0, "nothing differs");
    exports[500] = Arc::new(file("h1", "f0500", "/srv/other"));
    let changed = run(&site, &exports);
    assert_eq!(changed.judged, 1);
    assert!(places(&changed).iter().any(|(_, path)| path == "/srv/other"));
    exports.remove(3);
    let fewer = run(&site, &exports);
    assert_eq!((fewer.resources.len(), fewer.judged), (999, 0), "one is gone");
    exports.insert(0, Arc::new(file("h0", "new", "/srv/new")));
    assert_eq!(run(&site, &exports).judged, 1, "one is new");
    site.policy = Policy::Rules(vec![PolicyRule {
        allow: false,
        hosts: HostSelector::Names(vec!["h1".to_owned()]),
        kinds: vec!["*".to_owned()],
        names: vec!["*".to_owned()],
        channels: vec!["*".to_owned()],
    }]);
    let denied = run(&site, &exports);
    assert_eq!((denied.resources.len(), denied.judged), (1, 1_000), "another policy");
}

#[test]
fn gathered_resource_keeps_last_value_on_template_error() {
    let gather = "{kind: file, name: up, path: /srv/up, \
        content: \"{% for e in exports %}{{ e.labels.role }}{% endfor %}\"}";
    let rule = format!("collect:\n- {{rule: r, kind: kv, within: /srv/, gather: {gather}}}\n");
    let up =
        |host: &str, labels: &[(&str, &str)]| export(host, "kv[up]", labels, &[("value", "1")]);
    let mut site = site(vec![up("web1", &[("role", "web")])], &rule);
    let first = site.run();
    assert_eq!(quorate_kinds::kind::str_field(&first.resources[0].fields, "content"), Some("web"));
    site.previous.clone_from(&first.resources);
    site.exports.push(up("web2", &[]));
    let held = site.run();
    assert_eq!(held.resources, first.resources, "its last good value");
    assert!(
        held.messages[0].starts_with("XC05 file[up] is rejected by rule `r`: template error: "),
        "{:?}",
        held.messages
    );
}

/// Runs a `gather` rule with this template over the exports of web1 to web5, and returns the
/// messages. By default, each export has the label `role`. To omit the label for a host, list its
/// number in `unlabelled`, such as 2 for web2.
fn messages_of_gather(template: &str, unlabelled: &[usize]) -> Vec<String> {
    let gather = format!("{{kind: file, name: up, path: /srv/up, content: \"{template}\"}}");
    let up = |n: usize| {
        let labels: &[_] = if unlabelled.contains(&n) { &[] } else { &[("role", "web")] };
        export(&format!("web{n}"), "kv[up]", labels, &[("value", "1")])
    };
    let rule = format!("collect:\n- {{rule: r, kind: kv, gather: {gather}}}\n");
    site((1..=5).map(up).collect(), &rule).run().messages
}

#[test]
fn gather_error_names_the_first_export_that_causes_it() {
    let template = "{% for e in exports %}{{ e.labels.role }}{% endfor %}";
    for unlabelled in [&[1][..], &[2, 4], &[3], &[4, 5], &[5]] {
        let wanted = format!(
            "XC05 file[up] is rejected by rule `r`: template error: e.labels.role is undefined for \
             kv[up], which web{} exports; this export has name, kind, host, channel, fields.value",
            unlabelled[0]
        );
        assert_eq!(messages_of_gather(template, unlabelled), [wanted]);
    }
}

#[test]
fn missing_item_of_exports_is_told_to_use_expect() {
    let gather = "gather: {kind: file, name: f, path: /srv/f, content: '{{ exports[0].host }}'}";
    let messages = |keys: &str| {
        let rule = format!("collect:\n- {{rule: r, kind: kv, {keys}{gather}}}\n");
        site(Vec::new(), &rule).run().messages.concat()
    };
    assert!(messages("").ends_with("`expect: {min: NUMBER}`"), "{}", messages(""));
    assert!(!messages("expect: {min: 1}, ").contains("undefined"), "the advice works");

    let beyond_last = messages_of_gather("{{ exports[7].host }}", &[]).concat();
    assert!(beyond_last.ends_with("`expect: {min: NUMBER}`"), "{beyond_last}");
    let in_first = messages_of_gather("{{ exports[0].labels.dc }}", &[]).concat();
    assert!(in_first.ends_with("fields.value, labels.role"), "{in_first}");
}

#[test]
fn gather_error_blames_no_export_for_a_label_of_this_host() {
    let wanted = "XC05 file[up] is rejected by rule `r`: template error: me.labels.dc is undefined";
    assert_eq!(messages_of_gather("{{ me.labels.dc }}", &[]), [wanted]);
    let in_loop = "{% for e in exports %}{{ me.labels.dc }}{% endfor %}";
    assert_eq!(messages_of_gather(in_loop, &[]), [wanted]);
}

#[test]
fn sudden_drop_keeps_last_set_until_timeout_or_acceptance() {
    let one = |n: usize| file("web1", &format!("f{n}"), &format!("/srv/f{n}"));
    let mut site =
        files((0..10).map(one).collect(), &["rule: r, expect: {max_drop: 50%, hold: 1m}"]);
    let mut collector = Collector::default();
    let mut step = |count: usize, second: u64, accepted: &[Arc<str>]| {
        let exports: Vec<Arc<Export>> = (0..count).map(one).map(Arc::new).collect();
        let place = site.site();
        let input = site.input(&place, &exports);
        let input = Input { applied: &site.previous, accepted, ..input };
        let found = collector.step(Duration::from_secs(second), input);
        site.previous.clone_from(&found.resources);
        let until = found.next_step_at.map(|at| at.as_secs());
        (found.resources.len(), found.messages, until, collector.is_holding_back("r"))
    };
    assert_eq!(step(10, 0, &[]), (10, vec![], None, false));
    assert_eq!(step(5, 1, &[]), (5, vec![], None, false), "a drop by half is allowed");
    let wanted = "XC08 rule `r` found 1 export instead of 10, and this drop exceeds `max_drop`; it \
        keeps applying the 5 exports that it collected earlier, so the entries of web1 stay. To \
        accept the drop, run `quorate collect accept r`";
    assert_eq!(step(1, 2, &[]), (5, vec![wanted.to_owned()], Some(62), true));
    assert_eq!(step(1, 61, &[]).0, 5);
    assert_eq!(step(1, 62, &[]), (1, vec![], None, false), "the set was kept for a minute");
    assert_eq!(step(10, 63, &["r".into()]).0, 10, "there is nothing to accept");
    assert_eq!(step(0, 64, &["s".into()]).0, 10);
    assert_eq!(step(0, 65, &["r".into()]), (0, vec![], None, false), "a person has accepted it");
}
