//! Tests the limits on collected resources: `allow` lists, the directory that a collected file must
//! stay in, and the export policy.

use super::*;
use quorate_template::FullRule;

const EXEC: &str = "collect:\n- {rule: r, kind: exec, allow: [power], where: {host: deploy1}}\n";

fn exec() -> Export {
    export("deploy1", "exec[x]", &[], &[("cmd", "id")])
}

#[test]
fn rule_for_files_needs_a_directory() {
    let wanted = ["XC10 rule `r`: the rule must limit the paths of its `file` resources; set \
         `within` or `into`, or start `set.path` with a fixed directory"];
    assert_eq!(mistakes("collect:\n- {rule: r, kind: file}\n"), wanted);
    let open = "collect:\n- {rule: r, kind: file, set: {path: \"/{{ name }}\"}}\n";
    assert_eq!(mistakes(open), wanted, "the root directory does not confine a path");
    for good in ["within: /", "into: /srv/", "set: {path: \"/srv/{{ name }}\"}"] {
        program(&format!("collect:\n- {{rule: r, kind: file, {good}}}\n"));
    }
    let both = "collect:\n- {rule: r, kind: file, into: /srv/, set: {path: /srv/x}}\n";
    assert_eq!(
        mistakes(both),
        ["XC10 rule `r`: `into` and `set.path` cannot be used together; keep one"]
    );
}

#[test]
fn advice_for_a_missing_directory_fits_the_rule() {
    for (rule, advice) in [
        (
            "kind: line, allow: [power], where: {host: h1}",
            "`line` resources; set `within`, or start `set.file`",
        ),
        (
            "kind: kv, gather: {kind: file, name: up}",
            "`file` resources; set `within`, or start `gather.path`",
        ),
    ] {
        let wanted = format!(
            "XC10 rule `r`: the rule must limit the paths of its {advice} with a fixed directory"
        );
        assert_eq!(mistakes(&format!("collect:\n- {{rule: r, {rule}}}\n")), [wanted]);
    }
}

#[test]
fn rule_for_powerful_kind_needs_consent() {
    let found = mistakes("collect:\n- {rule: r, kind: exec, where: {host: deploy1}}\n");
    assert_eq!(found, ["XC10 rule `r`: kind exec needs `allow: [power]`"]);
}

#[test]
fn rule_for_powerful_kind_needs_host_filter() {
    let wanted =
        ["XC10 rule `r`: an export of this kind can take control of this host; name the trusted \
         hosts in `where`, such as `host: web1`"];
    for open in [
        "rule: r",
        "rule: r, where: {host: \"*\"}",
        "rule: r, where: {host: \"**\"}",
        "rule: r, where: {host: {not: db1}}",
        "rule: r, where: {host: {regex: \".*\"}}",
        "rule: r, where: {host: [deploy1, \"*\"]}",
        "rule: r, where: {any: [{host: deploy1}, {name: x}]}",
        "rule: r, where: {not: {host: deploy1}}",
        "rule: r, where: {labels: {role: deploy}}",
    ] {
        let found = mistakes(&format!("collect:\n- {{kind: exec, allow: [power], {open}}}\n"));
        assert_eq!(found, wanted, "{open}");
    }
    for good in [
        "{host: \"deploy*\"}",
        "{host_labels: {role: deploy}}",
        "{all: [{host: a}, {name: \"*\"}]}",
    ] {
        program(&format!("collect:\n- {{kind: exec, allow: [power], where: {good}}}\n"));
    }
}

#[test]
fn powerful_kind_needs_authenticated_exporter() {
    let mut site = site(vec![exec()], EXEC);
    let refused =
        ["XC06 exec[x] from deploy1 is rejected by rule `r`: this kind of resource is accepted \
          only from authenticated hosts, and deploy1 is not authenticated. To turn on \
          authentication, run `quorate cluster auth enable`, and then add `allow: {kinds: [exec]}` \
          to the policy's `rules`, as `quorate exports policy --help` shows. A `value` with \
          `gather` needs neither"];
    assert_eq!(site.run().messages, refused);
    let info = HostInfo { authenticated: true, ..HostInfo::default() };
    site.hosts.insert(host("deploy1"), info);
    let silent =
        ["XC06 exec[x] from deploy1 is rejected by rule `r`: the export policy does not allow \
          `exec` resources; add `allow: {kinds: [exec]}` to the policy's `rules`, as `quorate \
          exports policy --help` shows"];
    assert_eq!(site.run().messages, silent);
    let all = || vec!["*".to_owned()];
    let names = HostSelector::Names(vec!["deploy*".into()]);
    site.policy = Policy::Rules(vec![PolicyRule {
        allow: true,
        hosts: names,
        kinds: all(),
        names: all(),
        channels: all(),
    }]);
    assert_eq!(ids(&site.run()), ["exec[x]"]);
    // `proved` is the revision at which etcd authentication was enabled. The export was written at
    // revision 1, so it counts as authenticated only if `proved` is at most 1.
    site.hosts.clear();
    for (proved, wanted) in [(None, 0), (Some(2), 0), (Some(1), 1)] {
        site.proved = proved;
        assert_eq!(site.run().resources.len(), wanted, "{proved:?}");
    }
    let unproved = EXEC.replace("[power]", "[power, unauthenticated]");
    let found = super::site(vec![exec()], &unproved).run();
    assert_eq!(ids(&found), ["exec[x]"]);
}

fn no_files_of_databases() -> Policy {
    let all = || vec!["*".to_owned()];
    Policy::Rules(vec![PolicyRule {
        allow: false,
        hosts: HostSelector::Names(vec!["db*".into()]),
        kinds: vec!["file".into()],
        names: all(),
        channels: all(),
    }])
}

#[test]
fn policy_denies_export_at_both_hosts() {
    let exports = vec![file("db1", "b", "/etc/b"), file("web1", "a", "/etc/a")];
    let mut site = files(exports, &["rule: r"]);
    site.policy = no_files_of_databases();
    let found = site.run();
    assert_eq!(
        found.messages,
        ["XC14 file[b] from db1 is ignored: rule 1 of the export policy denies it"]
    );
    assert_eq!(ids(&found), ["file[a]"]);

    let own = program("resources: {file: [{name: \"@@b\", path: /etc/b}]}\n");
    let wanted = |name| {
        crate::exports::publish::wanted::wanted(
            &own,
            &ThisHost::new(host(name)),
            &no_files_of_databases(),
        )
    };
    assert_eq!(
        wanted("db1")[0].problem.as_deref(),
        Some("XE03 file[b] is not published: rule 1 of the export policy denies it")
    );
    assert_eq!(wanted("web1")[0].problem, None);
}

#[test]
fn unreadable_policy_keeps_applied_resources() {
    let mut site = files(vec![file("web1", "a", "/etc/a")], &["rule: r"]);
    site.previous = site.run().resources;
    site.policy = Policy::Unreadable("not JSON".to_owned());
    site.exports = vec![file("web2", "b", "/etc/b")];
    let found = site.run();
    assert_eq!(found.resources, site.previous);
    let wanted =
        ["XC14 this host collects nothing new, because it cannot read the export policy: not JSON"];
    assert_eq!(found.messages, wanted);
}

#[test]
fn exports_of_decommissioned_host_are_ignored() {
    let mut site =
        files(vec![file("web1", "a", "/etc/a"), file("web2", "b", "/etc/b")], &["rule: r"]);
    let info = HostInfo { decommissioned: true, ..HostInfo::default() };
    site.hosts.insert(host("web2"), info);
    let found = site.run();
    assert_eq!(ids(&found), ["file[a]"]);
    assert_eq!(
        found.messages,
        ["XC14 file[b] from web2 is ignored: the exporting host was removed"]
    );
}

#[test]
fn collected_file_carries_its_directory() {
    let within = |rule: &str| {
        let rules = format!("collect:\n- {{{rule}}}\n");
        let found = super::site(vec![file("web1", "a", "/srv/x/a")], &rules).run();
        found.resources[0].within.as_deref().map(|path| path.display().to_string())
    };
    for (rule, wanted) in [
        ("rule: r, kind: file, within: /srv/", Some("/srv")),
        ("rule: r, kind: file, into: /srv/y/", Some("/srv/y")),
        ("rule: r, kind: file, set: {path: \"/srv/{{ name }}\"}", Some("/srv")),
        ("rule: r, kind: file, into: /srv/y/, within: /", None),
        ("kind: file, pattern: /srv/z/", Some("/srv/z")),
        ("kind: file", None),
    ] {
        assert_eq!(within(rule).as_deref(), wanted, "{rule}");
    }
}

#[test]
fn unchecked_rule_consents_to_nothing() {
    let mut rule = FullRule::new("r", vec!["exec".into(), "file".into()], Default::default());
    let mut site = site(vec![exec(), file("web1", "a", "/etc/a")], "");
    Arc::make_mut(&mut site.program).collect = vec![CollectRule::Full(Arc::new(rule.clone()))];
    let wanted = [
        "XC04 file[a] from web1 is rejected by rule `r`: the rule has no target directory; set \
         one with `within`",
        "XC06 exec[x] from deploy1 is rejected by rule `r`: `exec` resources can harm this \
         host, so the rule needs `allow: [power]`",
    ];
    assert_eq!(site.run().messages, wanted);
    rule.name = Some("{{ nobody }}".to_owned());
    Arc::make_mut(&mut site.program).collect = vec![CollectRule::Full(Arc::new(rule))];
    assert_eq!(site.run().messages, ["XC10 rule `r` is not used: unknown variable nobody"]);
}

#[test]
fn uncompilable_host_pattern_affects_only_its_export() {
    let deep = format!("{}x{}", "{".repeat(300), "}".repeat(300));
    let mut hostile = file("h9", "x", "/etc/x");
    hostile.to = HostSelector::Names(vec![deep.clone()]);
    for rules in ["collect: [{kind: file}]\n", "collect:\n- {rule: r, kind: file, within: /}\n"] {
        let exports = vec![hostile.clone(), file("web1", "a", "/etc/a")];
        assert_eq!(ids(&super::site(exports, rules).run()), ["file[a]"], "{rules}");
    }
    let found = mistakes(&format!("resources: {{noop: [{{name: n, hosts: [\"{deep}\"]}}]}}\n"));
    assert!(found[0].contains("nested too deeply"), "{found:?}");
}

#[test]
fn gathered_resource_needs_same_consents() {
    let gather = "gather: {kind: exec, name: up, cmd: \"echo {{ exports|length }}\"}";
    let rule = |allow: &str| {
        let head = format!("rule: r, kind: kv, where: {{host: h9}}, allow: [{allow}]");
        format!("collect:\n- {{{head}, {gather}}}\n")
    };
    let exports = || vec![export("h9", "kv[k]", &[("m", "4755")], &[("value", "; evil")])];
    let refused =
        ["XC06 exec[up] is rejected by rule `r`: this kind of resource is accepted only \
        from authenticated hosts, and h9 is not authenticated. To turn on authentication, run \
        `quorate cluster auth enable`"];
    assert_eq!(super::site(exports(), &rule("power")).run().messages, refused);
    assert_eq!(ids(&super::site(exports(), &rule("power, unauthenticated")).run()), ["exec[up]"]);
    let anybody = rule("power").replace("where: {host: h9}, ", "");
    assert!(mistakes(&anybody)[0].ends_with(
        "an export of this kind can take control of this host; name the trusted hosts in `where`, \
         such as `host: web1`"
    ));

    let mode =
        "gather: {kind: file, name: up, path: /srv/up, mode: \"{{ (exports|first).labels.m }}\"}";
    let found =
        super::site(exports(), &format!("collect:\n- {{rule: r, kind: kv, {mode}}}\n")).run();
    assert_eq!(
        found.messages,
        ["XC06 file[up] is rejected by rule `r`: mode 4755 sets the setuid or setgid bit, so \
          the rule needs `allow: [setid]`"]
    );
}

#[test]
fn legacy_rule_refuses_removal_and_setuid_mode() {
    let legacy = "collect: [{kind: file}, {kind: kv}]\n";
    let exports = vec![
        export("h9", "file[sh]", &[], &[("path", "/srv/sh"), ("mode", "4755")]),
        export("h9", "file[pw]", &[], &[("path", "/etc/passwd"), ("state", "absent")]),
        export("h9", "kv[leader]", &[], &[]),
        export("h9", "kv[kept]", &[], &[("value", "x")]),
    ];
    let found = super::site(exports, legacy).run();
    assert_eq!(ids(&found), ["kv[kept]"]);
    assert_eq!(found.messages.len(), 3, "{:?}", found.messages);
    assert!(found.messages.iter().all(|one| one.starts_with("XC06 ")), "{:?}", found.messages);
}

#[test]
fn frozen_resource_outside_edited_rule_is_dropped() {
    let rule =
        |more: &str| format!("collect:\n- {{rule: r, kind: file, gone: freeze, within: {more}}}\n");
    let mut site = super::site(vec![file("web1", "a", "/etc/a")], &rule("/"));
    site.previous = site.run().resources;
    site.exports.clear();
    assert_eq!(ids(&site.run()), ["file[a]"], "the resource is frozen");
    site.edit(Arc::new(program(&rule("/srv/"))));
    assert_eq!(ids(&site.run()), [""; 0], "the rule no longer allows this path");
    let unnamed = rule("/").replace("rule: r, ", "");
    assert!(mistakes(&unnamed)[0].contains("add `rule: NAME`"));
}

#[test]
fn probe_with_a_command_is_rejected_whatever_the_rule_allows() {
    let head = "rule: r, kind: probe, where: {host: h9}, allow: [power, unauthenticated]";
    let collect = |rest: &str, field| {
        let exports = vec![export("h9", "probe[p]", &[], &[field])];
        super::site(exports, &format!("collect:\n- {{{head}{rest}}}\n")).run()
    };
    assert_eq!(ids(&collect("", ("url", "http://h9/"))), ["probe[p]"]);

    let gather = ", gather: {kind: probe, name: all, cmd: '{{ exports[0].name }}'}";
    for (rest, field) in [
        ("", ("cmd", "reboot")),
        (", set: {cmd: 'true'}", ("shell", "/sbin/reboot")),
        (gather, ("url", "http://h9/")),
    ] {
        let found = collect(rest, field);
        assert_eq!(ids(&found), [""; 0], "{rest}");
        assert!(found.messages[0].contains("cannot have `cmd`"), "{:?}", found.messages);
    }
}
