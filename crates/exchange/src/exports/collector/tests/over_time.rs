//! Tests the collector over several consecutive steps. The tests check when it applies changed
//! exports, and how it handles withdrawn exports.

use super::*;
use crate::exports::records::record::{Seal, Sealed};
use quorate_base::spec::Fields;

/// A simulated agent, which runs one collector step after another.
struct Agent {
    site: Try,
    collector: Collector,
    exports: Vec<Arc<Export>>,
    complete: bool,
    removed: Vec<ResourceId>,
    /// The result of the last step.
    last: Collection,
}

impl Agent {
    fn new(rule: &str) -> Self {
        Agent {
            site: files(Vec::new(), &[rule]),
            collector: Collector::default(),
            exports: Vec::new(),
            complete: true,
            removed: Vec::new(),
            last: Collection::default(),
        }
    }

    /// Replaces the exports. Exports with the same name and path keep their `Arc`, so that the
    /// collector sees them as unchanged.
    fn hears(&mut self, files: &[(&str, &str)]) {
        let one = |(name, path): &(&str, &str)| {
            let new = file("web1", name, path);
            let old = self.exports.iter().find(|old| ***old == new).cloned();
            old.unwrap_or_else(|| Arc::new(new))
        };
        self.exports = files.iter().map(one).collect();
    }

    /// Simulates an edit of the graph file. The new file contains the YAML from the `beside`
    /// parameter, followed by one collect rule. The `rule` parameter holds the settings of that
    /// rule.
    fn edits(&mut self, beside: &str, rule: &str) {
        let rest = format!("{beside}collect:\n- {{kind: file, within: /, {rule}}}\n");
        self.site.edit(Arc::new(program(&rest)));
    }

    /// Calls [`Collector::step`] with the clock set to `millis`, and returns the result.
    fn at(&mut self, millis: u64) -> Collection {
        let place = self.site.site();
        let input = self.site.input(&place, &self.exports);
        let known = KnownExports { is_complete: self.complete, was_complete: true };
        let (applied, removed) = (&self.site.previous, &self.removed);
        let input = Input { known, applied, removed, ..input };
        self.last = self.collector.step(Duration::from_millis(millis), input);
        self.site.previous.clone_from(&self.last.resources);
        self.removed.clear();
        self.last.clone()
    }

    /// Acts as if the agent had completed all removals.
    fn removes(&mut self) {
        let gone = self.site.previous.extract_if(.., |one| one.gone);
        self.removed = gone.map(|one| one.id).collect();
    }

    fn next(&self) -> Option<u128> {
        self.last.next_step_at.map(|at| at.as_millis())
    }
}

#[test]
fn waiting_rule_applies_changes_after_quiet_time() {
    let mut agent = Agent::new("rule: r, wait: {quiet: 300ms, max: 1s}");
    agent.hears(&[("a", "/a")]);
    assert_eq!(ids(&agent.at(0)), ["file[a]"], "the first complete set is applied at once");
    assert!(!agent.last.is_waiting);
    agent.hears(&[("a", "/a"), ("b", "/b")]);
    assert_eq!(ids(&agent.at(100)), ["file[a]"]);
    assert_eq!((agent.next(), agent.last.is_waiting), (Some(400), true));
    agent.hears(&[("b", "/b")]);
    assert_eq!(ids(&agent.at(350)), ["file[a]"], "a withdrawal waits, too");
    assert_eq!(agent.next(), Some(650), "all changes wait together");
    assert_eq!(ids(&agent.at(649)), ["file[a]"], "a step for another reason");
    assert_eq!(agent.next(), Some(650));
    assert_eq!(ids(&agent.at(650)), ["file[b]"]);
    assert_eq!((agent.next(), agent.last.is_waiting), (None, false));
}

#[test]
fn waiting_rule_applies_endless_changes_after_max() {
    let mut agent = Agent::new("rule: r, wait: {quiet: 300ms}");
    agent.hears(&[("a", "/0")]);
    agent.at(0);
    let mut taken = Vec::new();
    for step in 1..=40_u64 {
        let path = format!("/{step}");
        agent.hears(&[("a", &path)]);
        let found = places(&agent.at(step * 200));
        if taken.last() != Some(&found[0].1) {
            taken.push(found[0].1.clone());
        }
    }
    // The rule waits at most 3 s, because `max` defaults to ten times `quiet`. The first change
    // arrives at 200 ms, so the wait ends at 3200 ms. Step 16 runs at that time (16 * 200 ms).
    assert_eq!(taken, ["/0", "/16", "/32"]);
}

#[test]
fn waiting_rule_ignores_change_that_is_taken_back() {
    let mut agent = Agent::new("rule: r, wait: {quiet: 300ms, max: 1s}");
    agent.hears(&[("a", "/a")]);
    agent.at(0);
    let before = agent.exports.clone();
    agent.hears(&[("a", "/b")]);
    agent.at(100);
    agent.exports = before;
    assert_eq!(places(&agent.at(200)), [("file[a]".to_owned(), "/a".to_owned())]);
    assert_eq!(agent.next(), None);
}

#[test]
fn first_complete_set_and_refusals_do_not_wait() {
    let mut agent = Agent::new("rule: r, wait: {quiet: 300ms, max: 1s}");
    agent.complete = false;
    assert!(agent.at(0).resources.is_empty());
    agent.hears(&[("a", "/a")]);
    agent.complete = true;
    assert_eq!(ids(&agent.at(10)), ["file[a]"], "the first complete set");
    let denied = PolicyRule {
        allow: false,
        hosts: HostSelector::everybody(),
        kinds: vec!["file".to_owned()],
        names: vec!["*".to_owned()],
        channels: vec!["*".to_owned()],
    };
    agent.site.policy = Policy::Rules(vec![denied]);
    assert!(agent.at(20).resources.is_empty(), "a rejection does not wait");
}

#[test]
fn waiting_rule_does_not_delay_other_rules() {
    let mut agent = Agent::new("rule: r, where: {name: a}, wait: {quiet: 300ms, max: 1s}");
    let other = files(Vec::new(), &["rule: s"]).program.collect.clone();
    Arc::make_mut(&mut agent.site.program).collect.extend(other);
    agent.hears(&[]);
    agent.at(0);
    agent.hears(&[("a", "/a"), ("b", "/b")]);
    assert_eq!(ids(&agent.at(1)), ["file[b]"]);
    assert_eq!(ids(&agent.at(301)), ["file[a]", "file[b]"]);
}

const REMOVES: &str = "rule: r, gone: remove, allow: [remove]";

fn state(found: &Collection, name: &str) -> Option<String> {
    let one = found.resources.iter().find(|one| one.id.name() == name)?;
    assert_eq!(one.gone, one.fields.contains_key("state"));
    quorate_kinds::kind::str_field(&one.fields, "state").map(str::to_owned)
}

#[test]
fn withdrawn_file_is_removed_once() {
    let mut agent = Agent::new(REMOVES);
    agent.hears(&[("a", "/srv/a"), ("b", "/srv/b")]);
    agent.at(0);
    agent.hears(&[("b", "/srv/b")]);
    let found = agent.at(1);
    assert_eq!(ids(&found), ["file[a]", "file[b]"]);
    assert_eq!(state(&found, "a").as_deref(), Some("absent"));
    assert_eq!(places(&found)[0].1, "/srv/a");
    assert_eq!(agent.at(2).resources, found.resources, "the removal stays until it has run");
    agent.removes();
    assert_eq!(ids(&agent.at(3)), ["file[b]"], "the removal runs only once");
    agent.hears(&[]);
    agent.at(4);
    agent.hears(&[("b", "/srv/b")]);
    assert_eq!(state(&agent.at(5), "b"), None, "a returned export is not removed");
}

#[test]
fn withdrawn_file_of_another_resource_is_not_removed() {
    let mut agent = Agent::new(REMOVES);
    agent.hears(&[("a", "/srv/x"), ("b", "/srv/b")]);
    agent.at(0);
    agent.hears(&[("renamed", "/srv/x"), ("b", "/srv/b")]);
    let found = agent.at(1);
    assert_eq!(
        (ids(&found), found.messages),
        (vec!["file[b]".into(), "file[renamed]".into()], vec![])
    );
    let local = "resources: {file: [{name: mine, path: /srv/b}]}\n";
    agent.edits(local, REMOVES);
    agent.hears(&[("renamed", "/srv/x")]);
    assert_eq!(ids(&agent.at(2)), ["file[renamed]"]);
}

#[test]
fn held_export_is_not_removed() {
    let rule = "rule: r, gone: remove, allow: [remove], set: {mode: \"{{ labels.mode }}\"}, \
        as: {name: \"x-{{ name }}\"}";
    let mode = |labels: &[(&str, &str)]| export("web1", "file[a]", labels, &[("path", "/srv/a")]);
    let mut site = files(vec![mode(&[("mode", "0644")])], &[rule]);
    let good = site.run();
    site.previous.clone_from(&good.resources);
    site.exports = vec![mode(&[])];
    let held = site.run();
    assert!(held.messages[0].starts_with("XC05 file[x-a]"), "{:?}", held.messages);
    assert_eq!(held.resources, good.resources, "the resource is unchanged");
    site.exports[0].content = Content::Broken("torn".to_owned());
    assert_eq!(site.run().resources, good.resources, "a broken export keeps its renamed resource");
    site.exports.clear();
    assert!(site.run().resources[0].gone);
}

#[test]
fn held_export_is_not_removed_after_its_rule_stops_renaming() {
    let renames = format!("{REMOVES}, as: {{name: \"x-{{{{ name }}}}\"}}");
    let mut site = files(vec![file("web1", "a", "/srv/a")], &[&renames]);
    site.previous = site.run().resources;
    let faulty = format!("{REMOVES}, set: {{mode: \"{{{{ labels.mode }}}}\"}}");
    site.edit(files(Vec::new(), &[&faulty]).program);
    let found = site.run();
    assert!(found.messages[0].starts_with("XC05 file[a]"), "{:?}", found.messages);
    assert_eq!(found.resources, site.previous);
}

#[test]
fn resource_outside_edited_rule_is_not_removed() {
    let mut site = files(vec![file("web1", "a", "/srv/a")], &[REMOVES]);
    site.previous = site.run().resources;
    site.exports.clear();
    for rest in ["within: /other/, gone: remove, allow: [remove]", "within: /"] {
        let rest = format!("collect:\n- {{rule: r, kind: file, {rest}}}\n");
        site.edit(Arc::new(program(&rest)));
        assert!(site.run().resources.is_empty(), "{rest}");
    }
}

#[test]
fn removing_rule_is_rejected_for_kinds_without_opposite() {
    let rule = |rest: &str| mistakes(&format!("collect:\n- {{rule: r, gone: remove, {rest}}}\n"));
    assert_eq!(
        rule("kind: file, within: /"),
        ["XC10 rule `r`: `gone: remove` needs `allow: [remove]`"]
    );
    assert_eq!(
        rule("kind: msg, allow: [remove, power], where: {host: a}"),
        ["XC10 rule `r`: `gone: remove` does not support kind msg; supported kinds: cron, file, \
          group, kv, line, mount, pkg, repository, setting, ssh:authorized_key, sysctl, user"]
    );
    assert_eq!(
        rule("kind: kv, allow: [remove], gather: {kind: file, name: x, path: /x/y}"),
        ["XC10 rule `r`: `gone: remove` has no effect in a rule with `gather`"]
    );
}

#[test]
fn nothing_is_removed_while_exports_are_incomplete() {
    let mut agent = Agent::new(REMOVES);
    agent.hears(&[("a", "/srv/a")]);
    let good = agent.at(0).resources;
    agent.hears(&[]);
    agent.complete = false;
    assert_eq!(agent.at(1).resources, good, "the export may still exist");
    agent.complete = true;
    let removed = agent.at(2).resources;
    assert!(removed[0].gone);
    agent.complete = false;
    assert_eq!(agent.at(3).resources, removed, "a started removal continues");
}

/// A test setup with one rule for resources of the kind `line`. The rule has the setting
/// `gone: remove`, and renames the resources.
fn lines() -> Try {
    let line = export("web1", "line[a]", &[], &[("file", "/etc/motd"), ("content", "x")]);
    let rule = "collect:\n- {rule: r, kind: line, within: /etc/, where: {host: web1}, gone: \
        remove, allow: [remove, power], as: {name: \"x-{{ name }}\"}}\n";
    let mut site = site(vec![line], rule);
    let allows = PolicyRule {
        allow: true,
        hosts: HostSelector::everybody(),
        kinds: vec!["line".to_owned()],
        names: vec!["*".to_owned()],
        channels: vec!["*".to_owned()],
    };
    (site.policy, site.proved) = (Policy::Rules(vec![allows]), Some(0));
    site.previous = site.run().resources;
    assert_eq!(site.previous.len(), 1);
    site
}

/// Like [`lines`], but exports a second `line` resource for the same file.
fn two_lines(content: &str) -> Try {
    let mut site = lines();
    let fields = [("file", "/etc/motd"), ("content", content)];
    site.exports.push(export("web1", "line[b]", &[], &fields));
    site
}

#[test]
fn different_lines_of_one_file_do_not_conflict() {
    let found = two_lines("y").run();
    assert_eq!(found.messages, Vec::<String>::new());
    assert_eq!(ids(&found), ["line[x-a]", "line[x-b]"]);
    let found = two_lines("x").run();
    assert!(found.messages[0].starts_with("XC03 "), "{:?}", found.messages);
    assert_eq!(ids(&found), ["line[x-a]"]);
}

#[test]
fn withdrawn_line_is_removed_beside_other_lines() {
    for (content, removed) in [("y", vec!["x-a"]), ("x", vec![])] {
        let mut site = two_lines(content);
        site.exports.remove(0);
        let found = site.run().resources;
        let gone = found.iter().filter(|one| one.gone).map(|one| one.id.name());
        assert_eq!(gone.collect::<Vec<_>>(), removed);
    }
}

fn sealed_to_another() -> Content {
    let (fields, lock) = (["content".to_owned()].into(), ("lb9".to_owned(), "x".to_owned()));
    let seal = Seal { fields, keys: [lock].into() };
    Content::Sealed(Arc::new(Sealed { open: Fields::new(), seal, bytes: String::new() }))
}

/// A function that modifies a test setup, for example by making an export unreadable.
type Change = fn(&mut Try);

#[test]
fn refused_or_sealed_export_is_not_removed() {
    let cases: [(&str, Change, Option<bool>); 5] = [
        ("XC06 ", |site| site.proved = None, None),
        ("XC13 ", |site| site.exports[0].content = sealed_to_another(), None),
        ("XC12 ", |site| site.exports[0].content = Content::Unknown("v9".into()), Some(false)),
        ("XC07 ", |site| site.exports[0].content = Content::Broken("torn".into()), Some(false)),
        ("", |site| site.exports.clear(), Some(true)),
    ];
    for (code, change, gone) in cases {
        let mut site = lines();
        change(&mut site);
        let found = site.run();
        let said = found.messages.first().map(String::as_str).unwrap_or_default();
        assert!(said.starts_with(code), "{code} {said}");
        assert_eq!(found.resources.first().map(|one| one.gone), gone, "{code}");
    }
}

#[test]
fn unreadable_export_keeps_only_resources_of_its_kind() {
    let kv = export("web1", "kv[k]", &[], &[("value", "1")]);
    let rule =
        "collect:\n- {rule: r, kind: [file, kv], within: /, gone: remove, allow: [remove]}\n";
    let mut site = site(vec![file("web1", "a", "/srv/a"), kv], rule);
    site.previous = site.run().resources;
    site.exports.remove(0);
    site.exports[0].content = Content::Broken("torn".to_owned());
    let found = site.run();
    let gone: Vec<(String, bool)> =
        found.resources.iter().map(|one| (one.id.to_string(), one.gone)).collect();
    assert_eq!(gone, [("file[a]".to_owned(), true), ("kv[k]".to_owned(), false)]);
}

#[test]
fn key_of_another_resource_is_not_removed() {
    let kv = |name: &str, given: &[(&str, &str)]| {
        let given: Vec<(&str, &str)> = given.iter().copied().chain([("value", "1")]).collect();
        export("web1", &format!("kv[{name}]"), &[], &given)
    };
    let rule = "collect: [{rule: r, kind: kv, gone: remove, allow: [remove]}]\n";
    for (other, local, removed) in [
        (None, "", true),
        (Some(kv("b", &[("key", "k")])), "", false),
        (Some(kv("k", &[])), "", false),
        (Some(kv("b", &[("key", "k"), ("mapped", "true")])), "", true),
        (None, "resources: {kv: [{name: mine, key: k, value: 2}]}\n", false),
        (None, "resources: {kv: [{name: k, value: 2}]}\n", false),
        (None, "resources: {kv: [{name: mine, key: k/l, value: 2}]}\n", true),
        (None, "resources: {file: [{name: mine, path: /k}]}\n", true),
    ] {
        let said = format!("{other:?} {local}");
        let mut site = site(vec![kv("a", &[("key", "k")])], &format!("{local}{rule}"));
        site.exports.extend(other);
        site.previous = site.run().resources;
        site.exports.remove(0);
        let found = site.run().resources;
        let gone = found.iter().filter(|one| one.gone).count();
        assert_eq!(gone, usize::from(removed), "{said}");
    }
}

#[test]
fn removal_continues_while_rule_keeps_its_last_set() {
    let mut agent = Agent::new("rule: r, gone: remove, allow: [remove], expect: {min: 1}");
    agent.hears(&[("a", "/srv/a"), ("b", "/srv/b")]);
    agent.at(0);
    agent.hears(&[("b", "/srv/b")]);
    let before = agent.at(1);
    assert_eq!(state(&before, "a").as_deref(), Some("absent"));
    agent.hears(&[]);
    let found = agent.at(2);
    assert_eq!(found.resources, before.resources);
    let held = "XC08 rule `r` expects at least 1 export, but finds 0; it keeps applying the export \
        that it collected earlier, so the entries of web1 stay. Repair the exporting hosts \
        first, because `quorate collect accept r` would leave the list empty";
    assert_eq!(found.messages, [held]);
}

/// Simulates killing `agent` and starting it again with this rule.
fn restarted(agent: &Agent, rule: &str) -> Agent {
    let kept = write_removals(&agent.last.pending_removals);
    let collector = Collector::new(read_removals(&kept).unwrap());
    Agent { collector, complete: false, exports: agent.exports.clone(), ..Agent::new(rule) }
}

#[test]
fn export_withdrawn_while_agent_was_down_is_removed() {
    let mut agent = Agent::new(REMOVES);
    agent.hears(&[("a", "/srv/a"), ("b", "/srv/b")]);
    agent.at(0);
    let mut agent = restarted(&agent, REMOVES);
    agent.hears(&[]);
    assert!(agent.at(0).resources.is_empty(), "nothing is known yet");
    agent.hears(&[("b", "/srv/b")]);
    agent.complete = true;
    let found = agent.at(1);
    assert_eq!(ids(&found), ["file[a]", "file[b]"]);
    assert_eq!(state(&found, "a").as_deref(), Some("absent"));
    assert_eq!((places(&found)[0].1.as_str(), state(&found, "b")), ("/srv/a", None));
    // The agent is killed while it removes the file.
    let mut agent = restarted(&agent, REMOVES);
    agent.complete = true;
    let found = agent.at(0);
    assert_eq!(state(&found, "a").as_deref(), Some("absent"), "the next run continues");
    agent.removes();
    assert_eq!(ids(&agent.at(1)), ["file[b]"], "it is removed once");
    let mut agent = restarted(&agent, REMOVES);
    agent.complete = true;
    assert_eq!(ids(&agent.at(0)), ["file[b]"], "a later run removes nothing");
    agent.edits("", REMOVES);
    agent.hears(&[]);
    assert!(agent.at(1).resources[0].gone, "pending removals of this run survive an edit");
}

#[test]
fn earlier_runs_resource_stays_if_nobody_wants_it_removed() {
    let local = "resources: {file: [{name: mine, path: /srv/a}]}\n";
    for (rule, beside, heard) in [
        ("rule: r", "", vec![]),
        ("rule: other, gone: remove, allow: [remove]", "", vec![]),
        (REMOVES, local, vec![]),
        (REMOVES, "", vec![("renamed", "/srv/a")]),
        (REMOVES, "", vec![("a", "/srv/a")]),
    ] {
        let mut agent = Agent::new(REMOVES);
        agent.hears(&[("a", "/srv/a")]);
        agent.at(0);
        let mut agent = restarted(&agent, rule);
        agent.edits(beside, rule);
        agent.hears(&heard);
        agent.complete = true;
        let Collection { resources, pending_removals, .. } = agent.at(0);
        let said = format!("{rule} {beside} {heard:?}");
        assert_eq!(resources.len(), heard.len(), "{said}");
        assert!(resources.iter().all(|one| !one.gone), "{said}");
        let is_made = |one: &Collected| resources.iter().any(|made| made.id == one.id);
        assert!(pending_removals.iter().all(is_made), "the earlier one is forgotten: {said}");
    }
}

#[test]
fn sealed_fields_are_not_kept_on_disk() {
    assert_eq!(lines().run().pending_removals, [], "the inverse would reveal the line");
    let mut agent = Agent::new(REMOVES);
    agent.hears(&[("a", "/srv/a")]);
    let pending = agent.at(0).pending_removals;
    assert_eq!(
        String::from_utf8(write_removals(&pending)).unwrap(),
        "{\"v\":1,\"owed\":[{\"kind\":\"file\",\"name\":\"a\",\"from\":[\"web1\"],\"rule\":\"r\",\
         \"fields\":{\"path\":\"/srv/a\",\"state\":\"absent\"}}]}"
    );
    for damaged in ["", "[]", "{\"v\":2,\"owed\":[]}", "{\"v\":1,\"owed\":[{}]}"] {
        assert_eq!(read_removals(damaged.as_bytes()), None, "{damaged}");
    }
}

#[test]
fn edited_file_ends_every_wait_at_once() {
    let rule = "rule: r, wait: {quiet: 300ms, max: 1s}";
    let mut agent = Agent::new(rule);
    agent.hears(&[("a", "/a")]);
    agent.at(0);
    agent.hears(&[("a", "/a"), ("b", "/b")]);
    assert_eq!(ids(&agent.at(1)), ["file[a]"], "the rule waits");
    agent.edits("resources: {noop: [{name: n}]}\n", rule);
    let found = agent.at(2);
    assert_eq!(ids(&found), ["file[a]", "file[b]"]);
    assert_eq!((found.is_waiting, found.next_step_at), (false, None));
    // A change to the cluster-wide settings also ends the wait. Here, the test adds the host web9.
    agent.hears(&[("a", "/a")]);
    assert_eq!(ids(&agent.at(3)), ["file[a]", "file[b]"], "the rule waits");
    agent.site.hosts.insert(host("web9"), HostInfo::default());
    assert_eq!(ids(&agent.at(4)), ["file[a]"]);
}

#[test]
fn sudden_drop_is_held_through_an_edit() {
    const HELD: &str = "rule: r, expect: {max_drop: 50%, hold: 1m}";
    let taken = |edited: &str, beside: &str| {
        let mut agent = Agent::new(HELD);
        agent.hears(&[("a", "/a"), ("b", "/b"), ("c", "/c")]);
        agent.at(0);
        agent.hears(&[("a", "/a")]);
        assert_eq!(agent.at(1_000).resources.len(), 3);
        agent.edits(beside, edited);
        let found = agent.at(2_000);
        (found.resources.len(), agent.next())
    };
    let other = "resources: {noop: [{name: n}]}\n";
    assert_eq!(taken(HELD, other), (3, Some(61_000)), "the deadline is unchanged");
    let sets = "rule: r, set: {mode: \"0600\"}, expect: {max_drop: 50%, hold: 1m}";
    assert_eq!(taken(sets, ""), (3, Some(61_000)), "same selection, different resources");
    let asks = "rule: r, where: {name: \"*\"}, expect: {max_drop: 50%, hold: 1m}";
    assert_eq!(taken(asks, ""), (3, Some(61_000)), "another selection");
    assert_eq!(taken("rule: s, expect: {max_drop: 50%, hold: 1m}", ""), (3, Some(61_000)));
}

#[test]
fn export_is_judged_again_when_the_store_proves_its_author() {
    let mut site = lines();
    let exports: Vec<Arc<Export>> = site.exports.iter().cloned().map(Arc::new).collect();
    site.proved = None;
    site.previous.clear();
    let mut collector = Collector::default();
    assert!(site.step(&mut collector, 0, &exports).resources.is_empty());
    site.proved = Some(0);
    assert_eq!(site.step(&mut collector, 1, &exports).resources.len(), 1);
}

#[test]
fn rule_is_compiled_once_while_it_stays_the_same() {
    let rule = "rule: r, where: {name: \"[ab]\"}, set: {mode: \"{{ labels.mode|default(600) }}\"}";
    let compiled = || COMPILED.with(std::cell::Cell::get);
    let before = compiled();
    let mut agent = Agent::new(rule);
    for step in 0..100 {
        let path = format!("/{step}");
        agent.hears(&[("a", "/a"), ("b", &path)]);
        assert_eq!(agent.at(step).resources.len(), 2);
    }
    assert_eq!(compiled() - before, 2, "the rule and the policy");
    agent.edits("resources: {noop: [{name: n}]}\n", rule);
    agent.site.hosts.insert(host("web9"), HostInfo::default());
    let found = agent.at(100);
    assert_eq!(compiled() - before, 2, "the rest of the file and other hosts do not matter");
    assert_eq!((found.resources.len(), found.judged), (2, 2));
    agent.edits("", "rule: r, where: {name: a}");
    agent.site.policy = Policy::Rules(Vec::new());
    assert_eq!(agent.at(101).resources.len(), 1);
    assert_eq!(compiled() - before, 4, "another rule and another policy");
}
