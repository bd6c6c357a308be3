//! Tests how a collect rule rewrites an export.

use super::*;

const VHOSTS: &str = "rule: r, set: {path: \"/srv/{{ host }}/{{ name }}\"}, \
    as: {name: \"{{ host }}-{{ name }}\"}";

fn with(rule: &str, exports: Vec<Export>) -> Try {
    site(exports, &format!("collect:\n- {{kind: file, {rule}}}\n"))
}

fn vhost(name: &str) -> Export {
    export("web1", &format!("file[{name}]"), &[], &[("path", "/etc/n/v"), ("content", "A")])
}

fn text<'a>(one: &'a Collected, field: &str) -> Option<&'a str> {
    quorate_kinds::kind::str_field(&one.fields, field)
}

#[test]
fn templates_make_name_and_path() {
    let found = with(VHOSTS, vec![vhost("vhost")]).run();
    let wanted = [("file[web1-vhost]".to_owned(), "/srv/web1/vhost".to_owned())];
    assert_eq!(places(&found), wanted);
    assert_eq!(text(&found.resources[0], "content"), Some("A"));
    assert_eq!(found.resources[0].rule.as_deref(), Some("r"));
}

#[test]
fn template_with_slash_in_path_segment_is_refused() {
    let found = with(VHOSTS, vec![vhost("../x"), vhost("good")]).run();
    let wanted = "XC04 file[web1-../x] from web1 is rejected by rule `r`: the template cannot \
        insert \"../x\" into a path: the names `.` and `..` are not allowed";
    assert_eq!(found.messages, [wanted]);
    assert_eq!(ids(&found), ["file[web1-good]"]);
}

#[test]
fn slug_filter_makes_path_segment_of_any_name() {
    let rule = VHOSTS.replace("{{ name }}", "{{ name|slug }}");
    let found = with(&rule, vec![vhost("a/b")]).run();
    assert_eq!(places(&found), [("file[web1-a-b]".to_owned(), "/srv/web1/a-b".to_owned())]);
}

#[test]
fn first_matching_rule_takes_export_unless_not_last() {
    let a = || vec![export("web1", "file[a]", &[], &[("path", "/etc/a"), ("content", "A")])];
    let found = files(a(), &["rule: r1, where: {name: a}", "rule: r2"]).run();
    assert_eq!(found.resources[0].rule.as_deref(), Some("r1"));
    assert_eq!(ids(&found), ["file[a]"]);
    let both = [
        "rule: r1, where: {name: a}, final: false",
        "rule: r2, as: {name: second}, set: {path: /srv/x/a}",
    ];
    assert_eq!(ids(&files(a(), &both).run()), ["file[a]", "file[second]"]);
    let same = ["rule: r1, final: false", "rule: r2, set: {content: B}"];
    let found = files(a(), &same).run();
    let wanted = "XC01 file[a] is left unchanged, because the exports from web1 differ in content \
        (rules `r1` and `r2`)";
    assert_eq!(found.messages, [wanted]);
    assert!(found.resources.is_empty());
}

#[test]
fn rule_keeps_only_fields_it_takes() {
    let setid = [("path", "/etc/n/v"), ("content", "A"), ("mode", "4755"), ("owner", "root")];
    let exports = vec![export("web1", "file[vhost]", &[], &setid)];
    let found = with(&format!("{VHOSTS}, take: [content]"), exports.clone()).run();
    let fields: Vec<&str> = found.resources[0].fields.keys().collect();
    assert_eq!(fields, ["content", "path"], "mode and owner are at the kind's default");
    assert_eq!(found.messages, Vec::<String>::new());
    let found = with(&format!("{VHOSTS}, drop: [mode, owner]"), exports.clone()).run();
    assert_eq!(found.resources[0].fields.keys().collect::<Vec<_>>(), ["content", "path"]);
    let found = with(&format!("{VHOSTS}, unset: [mode, owner, content]"), exports).run();
    assert_eq!(found.resources[0].fields.keys().collect::<Vec<_>>(), ["path"]);
}

#[test]
fn setuid_mode_needs_consent() {
    let setid = || export("web1", "file[a]", &[], &[("path", "/etc/a"), ("mode", "4755")]);
    let found = files(vec![setid()], &["rule: r"]).run();
    let wanted = "XC06 file[a] from web1 is rejected by rule `r`: mode 4755 sets the setuid or \
        setgid bit, so the rule needs `allow: [setid]`";
    assert_eq!(found.messages, [wanted]);
    assert_eq!(ids(&files(vec![setid()], &["allow: [setid]"]).run()), ["file[a]"]);
    // If the rule itself contains the mode 4755, `allow: [setid]` is not needed. It is needed if
    // the mode comes from one of the export's labels.
    assert_eq!(ids(&files(vec![setid()], &["set: {mode: \"4755\"}"]).run()), ["file[a]"]);
    let labelled = export("web1", "file[a]", &[("m", "4755")], &[("path", "/etc/a")]);
    let found = files(vec![labelled], &["rule: r, set: {mode: \"{{ labels.m }}\"}"]).run();
    assert_eq!(found.messages, [wanted]);
}

#[test]
fn reading_or_removing_local_files_needs_consent() {
    let with =
        |more: (&str, &str)| vec![export("web1", "file[a]", &[], &[("path", "/etc/a"), more])];
    let found = files(with(("source", "/etc/shadow")), &["rule: r"]).run();
    let wanted = "XC06 file[a] from web1 is rejected by rule `r`: `source` reads files on this \
        host, so the rule needs `allow: [local-source]`";
    assert_eq!(found.messages, [wanted]);
    let found = files(with(("source", "/etc/shadow")), &["allow: [local-source]"]).run();
    assert_eq!(ids(&found), ["file[a]"]);
    let found = files(with(("state", "absent")), &["rule: r"]).run();
    assert!(found.messages[0].contains("needs `allow: [remove]`"), "{:?}", found.messages);
    assert_eq!(ids(&files(with(("state", "absent")), &["allow: [remove]"]).run()), ["file[a]"]);
}

#[test]
fn missing_label_holds_only_its_export() {
    let with_path = |path| vec![("path", path), ("content", "x")];
    let exports = vec![
        export("web1", "file[a]", &[("mode", "0640")], &with_path("/etc/a")),
        export("web2", "file[b]", &[], &with_path("/etc/b")),
    ];
    let found = files(exports, &["rule: r, set: {mode: \"{{ labels.mode }}\"}"]).run();
    assert_eq!(text(&found.resources[0], "mode"), Some("0640"));
    assert_eq!(ids(&found), ["file[a]"]);
    assert_eq!(
        found.messages,
        ["XC05 file[b] from web2 is rejected by rule `r`: template error: labels.mode is \
             undefined; this export has name, kind, host, channel, fields.content, fields.path"]
    );
    assert!(found.held[0].code.degrades());
}

#[test]
fn exported_text_is_never_a_template() {
    let exports =
        vec![export("web1", "file[a]", &[], &[("path", "/etc/a"), ("content", "{{ 7*7 }}")])];
    let found = files(exports.clone(), &["rule: r"]).run();
    assert_eq!(text(&found.resources[0], "content"), Some("{{ 7*7 }}"));
    let found = files(exports, &["set: {content: \"<{{ fields.content }}>\"}"]).run();
    assert_eq!(text(&found.resources[0], "content"), Some("<{{ 7*7 }}>"));
}

#[test]
fn meta_parameters_come_from_the_rule() {
    let found = files(vec![file("web1", "a", "/etc/a")], &["meta: {noop: true}"]).run();
    assert!(found.resources[0].meta.noop);
    assert!(!files(vec![file("web1", "a", "/etc/a")], &["rule: r"]).run().resources[0].meta.noop);
}

#[test]
fn value_of_single_expression_keeps_its_type() {
    let exports =
        vec![export("web1", "file[a/]", &[], &[("path", "/etc/a/"), ("parents", "true")])];
    let found = files(exports, &["set: {parents: \"{{ fields.parents }}\"}"]).run();
    assert_eq!(found.resources[0].fields.get("parents"), Some(&Value::Bool(true)));
    let wrong =
        files(vec![file("web1", "a", "/etc/a")], &["rule: r, set: {parents: \"{{ name }}\"}"]);
    let wanted = "XC07 file[a] from web1 is rejected by rule `r`: the field `parents` must be \
        true or false, not text";
    assert_eq!(wrong.run().messages, [wanted]);
}

#[test]
fn exporter_cannot_change_path_that_rule_sets() {
    for field in [("dirname", "/etc/cron.d/"), ("basename", "shadow")] {
        let given = [("path", "/x"), field];
        let found =
            files(vec![export("web1", "file[a]", &[], &given)], &["set: {path: /etc/motd}"]);
        assert_eq!(places(&found.run())[0].1, "/etc/motd", "{field:?}");
    }
    let both = "set: {path: /etc/motd, basename: issue}";
    let found = files(vec![file("web1", "a", "/x")], &[both]).run();
    assert_eq!(places(&found)[0].1, "/etc/issue");
}

#[test]
fn exporter_cannot_set_mode_of_rules_directory() {
    for (rule, result) in [
        ("collect:\n- {rule: r, kind: file, into: /etc/a/}\n", "rejected by rule `r`"),
        ("collect:\n- {kind: file, pattern: /etc/a/}\n", "not applied"),
    ] {
        for field in [("mode", "0777"), ("owner", "1000"), ("group", "1000")] {
            let out = export("h1", "file[a]", &[], &[("path", "/"), field]);
            let found = site(vec![out], rule).run();
            let name = field.0;
            let wanted = format!(
                "XC04 file[a] from h1 is {result}: exports may not change the {name} of \
                 the rule's target directory /etc/a/"
            );
            assert!(
                found.resources.is_empty() && found.messages[0].starts_with(&wanted),
                "{:?}",
                found.messages
            );
        }
        let out = export("h1", "file[a]", &[], &[("path", "/")]);
        assert_eq!(site(vec![out], rule).run().resources.len(), 1, "allowed without mode or owner");
    }
}

#[test]
fn into_replaces_directory_as_legacy_pattern_does() {
    let found = site(superposition(), "collect:\n- {kind: file, into: /tmp/mgmtA/}\n").run();
    let paths: Vec<String> = places(&found).into_iter().map(|(_, path)| path).collect();
    let wanted = ["mgmtA/", "mgmtB/", "mgmtC/", "mgmtD/", "mgmtE/", "fA"];
    assert_eq!(paths, wanted.map(|last| format!("/tmp/mgmtA/{last}")));
    let out = export("h1", "file[a]", &[], &[("basename", "../../etc/cron.d/x")]);
    let found = site(vec![out], "collect:\n- {rule: r, kind: file, into: /tmp/mgmtA/}\n").run();
    let wanted = "XC04 file[a] from h1 is rejected by rule `r`: the path \
        /tmp/mgmtA/../../etc/cron.d/x is outside /tmp/mgmtA/";
    assert_eq!(found.messages, [wanted]);
}
