//! Tests conflicts between exports of different hosts, and between exports and local resources.

use super::*;
use crate::exports::Content;

fn motd(from: &str, content: &str, revision: i64) -> Export {
    let given = [("path", "/etc/motd"), ("content", content)];
    Export { revision, ..export(from, "file[motd]", &[], &given) }
}

fn content(found: &Collection) -> Vec<&str> {
    let one = |one| quorate_kinds::kind::str_field(one, "content").unwrap_or_default();
    found.resources.iter().map(|it| one(&it.fields)).collect()
}

const WANTED: &str = "XC01 file[motd] is left unchanged, because the exports from web1 and web2 \
    differ in content (rule `motd`); to keep all, put the host into each name with `as`; to \
    choose one, set `conflict`";

#[test]
fn equal_exports_become_one_resource() {
    let found = files(vec![motd("web2", "x", 1), motd("web1", "x", 1)], &["rule: motd"]).run();
    assert_eq!(ids(&found), ["file[motd]"]);
    assert_eq!(found.resources[0].from, [host("web1"), host("web2")]);
    assert_eq!(found.messages, Vec::<String>::new());
}

#[test]
fn conflicting_exports_are_held_and_others_applied() {
    let exports = vec![motd("web1", "1", 1), motd("web2", "2", 2), file("web1", "a", "/etc/a")];
    let found = files(exports, &["rule: motd"]).run();
    assert_eq!(found.messages, [WANTED]);
    assert_eq!(ids(&found), ["file[a]"]);
    assert!(found.held[0].code.degrades());
}

#[test]
fn applied_value_stays_on_conflict() {
    let mut site = files(vec![motd("web1", "1", 1)], &["rule: motd"]);
    site.previous = site.run().resources;
    site.exports.push(motd("web2", "2", 2));
    let found = site.run();
    assert_eq!(content(&found), ["1"]);
    assert_eq!(found.messages, [WANTED]);
}

#[test]
fn rule_decides_which_exporter_wins() {
    let exports = || vec![motd("web1", "1", 5), motd("web2", "2", 3)];
    let prefer = files(exports(), &["conflict: {prefer: [\"web2\"]}"]).run();
    assert_eq!((content(&prefer), &prefer.messages), (vec!["2"], &Vec::new()));
    let newest = files(exports(), &["conflict: newest"]).run();
    assert_eq!((content(&newest), &newest.messages), (vec!["1"], &Vec::new()));
    let both = files(exports(), &["rule: motd, conflict: {prefer: [\"web*\"]}"]).run();
    assert_eq!(both.messages, [WANTED], "two hosts have the same preference");
    let none = files(exports(), &["rule: motd, conflict: {prefer: [\"db*\"]}"]).run();
    assert_eq!(none.messages, [WANTED]);
}

fn with_local(local: &str, exports: Vec<Export>) -> Collection {
    let rest =
        format!("resources: {{file: [{local}]}}\ncollect:\n- {{rule: r, kind: file, within: /}}\n");
    site(exports, &rest).run()
}

#[test]
fn local_resource_wins_over_export() {
    let found =
        with_local("{name: motd, path: /etc/motd, content: local}", vec![motd("web1", "1", 1)]);
    assert_eq!(
        found.messages,
        ["XC02 file[motd] from web1 is ignored, because a local resource has the same name (rule \
          `r`); to keep all, put the host into each name with `as`"]
    );
    assert!(found.resources.is_empty());
    let same =
        with_local("{name: motd, path: /etc/motd, content: \"1\"}", vec![motd("web1", "1", 1)]);
    assert_eq!(same.messages, Vec::<String>::new());
}

#[test]
fn two_exports_of_one_path_are_both_held() {
    let exports = vec![file("web1", "a", "/srv/x"), file("web2", "b", "/srv/x")];
    let found = files(exports, &["rule: r"]).run();
    assert_eq!(
        found.messages,
        ["XC03 file[a] and file[b] would write to the same path /srv/x, so their changes are not \
          applied"]
    );
    assert!(found.resources.is_empty());
}

#[test]
fn export_with_path_of_local_resource_is_held() {
    let found = with_local("{name: a, path: /srv/x}", vec![file("web2", "b", "/srv/x")]);
    assert_eq!(
        found.messages,
        ["XC03 file[b] is not applied: the local resource file[a] already manages /srv/x"]
    );
    assert!(found.resources.is_empty());
}

#[test]
fn unknown_record_holds_only_itself() {
    let mut newer = file("web1", "n", "/etc/n");
    newer.content = Content::Unknown(
        "it uses version 9 of the export format; upgrade quorate on this host".to_owned(),
    );
    let exports = vec![
        export("web1", "file[a]", &[], &[("path", "/a"), ("colour", "red")]),
        export("web1", "warp[w]", &[], &[]),
        newer,
        file("web1", "good", "/etc/good"),
    ];
    let found = files(exports, &["rule: r"]).run();
    let wanted = [
        "XC07 file[a] from web1 is rejected by rule `r`: unknown field `colour`",
        "XC12 file[n] from web1 is not applied yet: it uses version 9 of the export format; \
         upgrade quorate on this host (rule `r`)",
        "XC12 warp[w] from web1 is ignored: this version of quorate does not know its kind",
    ];
    assert_eq!(found.messages, wanted);
    assert_eq!(ids(&found), ["file[good]"]);
}

#[test]
fn legacy_rules_of_a_kind_act_at_place_of_the_first() {
    let rules = "collect:\n- {rule: first, kind: file, within: /, where: {name: a}}\n\
        - {kind: file, pattern: /x/}\n- {rule: never, kind: file, within: /}\n\
        - {kind: file, pattern: /y/}\n";
    let found = site(vec![file("h", "a", "/etc/a"), file("h", "b", "/etc/b")], rules).run();
    let wanted = [("file[a]", "/etc/a"), ("file[b]", "/y/b")];
    assert_eq!(places(&found), wanted.map(|(id, path)| (id.to_owned(), path.to_owned())));
    let (_, warned) = yaml::parse(&format!("graph: g\n{rules}"));
    let shadowed = "XC11 rule `never`: the short-form rule for file already collects every export \
         that this rule selects";
    assert!(warned.iter().any(|one| one.message == shadowed), "{warned:?}");
}

/// Collects one line of /etc/hosts from web1, beside a local line with these fields.
fn beside_local_line(local: &str, exported: &[(&str, &str)]) -> Try {
    let fields = [&[("file", "/etc/hosts")], exported].concat();
    let rest = format!(
        "resources: {{line: [{{name: own, file: /etc/hosts, {local}}}]}}\n\
         collect: [{{rule: r, kind: line, where: {{host: web1}}, within: /etc/, gone: remove, \
         allow: [power, unauthenticated, remove]}}]"
    );
    site(vec![export("web1", "line[other]", &[], &fields)], &rest)
}

#[test]
fn local_and_collected_lines_share_a_file() {
    for local in ["content: a", "regexp: '^a', content: a", "marker: '# {mark}', content: a"] {
        let mut site = beside_local_line(local, &[("content", "b")]);
        let found = site.run();
        assert_eq!((ids(&found), found.messages), (vec!["line[other]".to_owned()], Vec::new()));

        site.previous = found.resources;
        site.exports.clear();
        assert!(site.run().resources[0].gone, "a withdrawn line is removed beside {local}");
    }
}

#[test]
fn collected_line_cannot_undo_a_local_line() {
    let absent = [("content", "a"), ("state", "absent")];
    for (local, exported) in [
        ("content: a", &absent[..]),
        ("content: \"z\\na\"", &absent),
        ("content: a", &[("regexp", "."), ("content", "b")]),
        ("regexp: '^b', content: b1", &[("content", "b2")]),
    ] {
        let found = beside_local_line(local, exported).run();
        let wanted = "XC03 line[other] is not applied: the local resource line[own] already \
                      manages that line of /etc/hosts";
        assert_eq!(found.messages, [wanted], "{local}");
        assert!(found.resources.is_empty());
    }
}

#[test]
fn collected_copy_of_a_local_line_is_no_conflict() {
    let found = beside_local_line("content: a", &[("content", "a")]).run();
    assert!(found.messages.is_empty() && found.resources.is_empty(), "{found:?}");
}
