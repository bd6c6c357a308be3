//! Tests the rules that hold back a change: after a sudden drop, across a restart, and while they
//! lack an export.

mod edits;
mod entries;
mod first_results;
mod named_lists;

use super::*;
use crate::exports::records::record::{Seal, Sealed};
use quorate_kinds::kind::str_field;

const GATHER: &str = "gather: {kind: file, name: list, path: /srv/list, content: \
    \"{% for e in exports %}{{ e.host }} {% endfor %}\"}";
/// The Unix time at which the first agent starts.
const START: Duration = Duration::from_secs(1_800_000_000);

/// A host that runs one step after another.
struct Host {
    site: Try,
    collector: Collector,
    awaited: Vec<AwaitedExport>,
    accepted: Vec<Arc<str>>,
    has_read: bool,
    last: Collection,
}

impl Host {
    fn new(rule: &str) -> Self {
        Host {
            site: files(Vec::new(), &[rule]),
            collector: Collector::default(),
            awaited: Vec::new(),
            accepted: Vec::new(),
            has_read: true,
            last: Collection::default(),
        }
    }

    /// Runs a step in which each of these hosts exports one file. `HOST=PORT` adds a label.
    fn sees(&mut self, second: u64, hosts: &[&str]) -> &Collection {
        let exported = |word: &&str| {
            let (host, port) = word.split_once('=').unwrap_or((word, ""));
            let mut export = file(host, host, &format!("/srv/{host}"));
            if !port.is_empty() {
                export.labels.insert("port".to_owned(), port.to_owned());
            }
            Arc::new(export)
        };
        let exports: Vec<Arc<Export>> = hosts.iter().map(exported).collect();
        let site = self.site.site();
        let accepted = std::mem::take(&mut self.accepted);
        let input = Input {
            known: KnownExports { is_complete: self.has_read, was_complete: self.has_read },
            applied: &self.last.resources,
            awaited: &self.awaited,
            accepted: &accepted,
            ..self.site.input(&site, &exports)
        };
        self.last = self.collector.step(Duration::from_secs(second), input);
        &self.last
    }

    fn list(&mut self, second: u64, hosts: &[&str]) -> Option<&str> {
        str_field(&self.sees(second, hosts).resources.first()?.fields, "content")
    }

    fn edit(&mut self, rule: &str) {
        self.site.edit(Host::new(rule).site.program);
    }

    /// Keeps only what an agent saves. The new clock is zero at this second of the old one.
    fn restart(&mut self, second: u64) {
        let last = std::mem::take(&mut self.last);
        let guards = last.guards.encode(START);
        let results = self.collector.first_results.encode().unwrap();
        self.collector = Collector::new(last.pending_removals);
        self.collector.first_results = FirstResults::decode(&results).unwrap();
        let start = START + Duration::from_secs(second);
        self.collector.resume_guards(SavedGuards::decode(&guards, start).unwrap());
    }
}

fn guarded_list() -> Host {
    let mut host = Host::new(&format!("rule: r, expect: {{max_drop: 50%}}, {GATHER}"));
    host.sees(0, &["a", "b", "c", "d"]);
    host.sees(5, &["a", "b", "c"]);
    assert_eq!(host.list(10, &["a", "b"]), Some("a b "));
    host
}

#[test]
fn drop_in_several_steps_is_held_and_reported() {
    let mut host = guarded_list();
    assert_eq!(host.list(15, &["a"]), Some("a b "));
    let wanted = "XC08 rule `r` found 1 export instead of 4, and this drop exceeds `max_drop`; it \
        keeps applying the 2 exports that it collected earlier, so the entries of b stay. To \
        accept the drop, run `quorate collect accept r`";
    assert_eq!(host.last.messages, [wanted]);
    assert_eq!(host.last.problems.held_rules, 1);
}

#[test]
fn restart_keeps_the_window_of_a_drop() {
    let mut host = guarded_list();
    host.restart(20);
    host.sees(0, &["a", "b"]);
    assert_eq!(host.list(1, &["a"]), Some("a b "));
}

#[test]
fn restart_keeps_the_held_exports_and_the_end_of_the_hold() {
    let mut host = guarded_list();
    host.sees(15, &[]);
    host.restart(315);
    assert_eq!(host.list(0, &[]), Some("a b "));
    assert_eq!(host.last.next_step_at, Some(Duration::from_secs(300)));
    assert_eq!(host.list(300, &[]), Some(""));
}

#[test]
fn decommissioned_host_leaves_a_held_list() {
    let mut lb = guarded_list();
    lb.sees(15, &["a"]);
    lb.site.hosts.insert(host("b"), HostInfo { decommissioned: true, ..HostInfo::default() });
    assert_eq!(lb.list(16, &["a"]), Some("a "));
}

#[test]
fn decommissioned_host_leaves_a_list_below_its_minimum() {
    let mut lb = Host::new(&format!("rule: r, expect: {{min: 2}}, {GATHER}"));
    lb.sees(0, &["a", "b"]);
    let decommissioned = HostInfo { decommissioned: true, ..HostInfo::default() };
    lb.site.hosts.insert(host("a"), decommissioned.clone());
    assert_eq!(lb.list(1, &["b"]), Some("b "));
    lb.restart(2);
    assert_eq!(lb.list(0, &["b"]), Some("b "));
    lb.site.hosts.insert(host("b"), decommissioned);
    assert_eq!(lb.list(1, &[]), Some(""));
}

#[test]
fn host_that_is_expelled_during_a_restart_leaves_the_list() {
    let mut lb = Host::new(&format!("rule: r, expect: {{min: 1}}, {GATHER}"));
    lb.sees(0, &["a"]);
    lb.restart(1);
    lb.site.hosts.insert(host("a"), HostInfo { decommissioned: true, ..HostInfo::default() });
    assert_eq!(lb.list(0, &[]), Some(""));
}

#[test]
fn guard_keeps_only_exports_whose_loss_is_unconfirmed() {
    let confirm = |lb: &mut Host, host: &str| {
        let entry = deselection::confirmed_drop(&format!("{host}/default/file"), "r");
        Arc::make_mut(&mut lb.collector.withdrawn).insert(entry);
    };
    for expect in ["min: 3", "max_drop: 10%"] {
        let mut lb = Host::new(&format!("rule: r, expect: {{{expect}}}, {GATHER}"));
        lb.sees(0, &["a", "b", "c"]);
        confirm(&mut lb, "a");
        assert_eq!(lb.list(1, &["a", "b", "c"]), Some("a b c "));
        assert_eq!(lb.list(2, &["c"]), Some("b c "), "{expect}");
        confirm(&mut lb, "b");
        assert_eq!(lb.list(3, &["c"]), Some("c "), "{expect}");
        assert_eq!(lb.last.problems, Problems::default());
        assert_eq!(lb.list(4, &[]), Some("c "), "the guard still protects the rest");
    }
}

#[test]
fn guard_that_returns_brings_back_no_older_exports() {
    let rule = |expect: &str| Host::new(&format!("rule: r, {expect}{GATHER}"));
    let mut host = rule("expect: {min: 2}, ");
    host.sees(0, &["a", "b"]);
    host.site.edit(rule("").site.program);
    host.sees(1, &["c"]);
    host.site.edit(rule("expect: {min: 2}, ").site.program);
    assert_eq!(host.list(2, &["c"]), Some("c "));
}

#[test]
fn rule_that_holds_removes_nothing_after_a_restart() {
    for expect in ["max_drop: 50%", "min: 2"] {
        let rule = format!("rule: r, gone: remove, allow: [remove], expect: {{{expect}}}");
        let mut host = Host::new(&rule);
        host.sees(0, &["a", "b", "c"]);
        host.restart(1);
        assert!(host.sees(0, &["a"]).resources.iter().all(|one| !one.gone), "{expect}");
    }
}

#[test]
fn export_that_breaks_the_template_holds_back_only_itself() {
    let mut host = Host::new(&format!("rule: r, {}", GATHER.replace("e.host", "e.labels.port")));
    assert_eq!(host.list(0, &["a=1", "b=2", "c=3"]), Some("1 2 3 "));
    assert_eq!(host.list(1, &["a=1", "b", "c=3", "d"]), Some("1 2 3 "));
    assert_eq!(host.list(2, &["b", "c=4", "d", "e=5"]), Some("2 4 5 "));
    assert!(host.last.messages[0].contains("for file[b], which b exports"));

    host.restart(3);
    assert_eq!(host.list(0, &["b", "c=4", "d"]), Some("2 4 "));
    assert_eq!(host.list(1, &["b=6", "c=4"]), Some("6 4 "));
    assert!(host.last.guards.rules["r"].kept.is_empty());
}

#[test]
fn template_that_fails_for_all_exports_drops_none() {
    let mut host = Host::new(&format!("rule: r, {GATHER}"));
    host.sees(0, &["a", "b"]);
    let edited = format!("rule: r, {}", GATHER.replace("e.host", "e.labels.port"));
    host.site.edit(Host::new(&edited).site.program);
    assert_eq!(host.list(1, &["a", "b", "c=3"]), Some("a b "));
}

#[test]
fn stored_guards_open() {
    let stored = include_bytes!("../../../../../../tests/compat/guards-1.json");
    let guards = SavedGuards::decode(stored, START).unwrap();
    assert_eq!(guards.encode(START), stored);
    let mut host = Host::new("rule: r, expect: {max_drop: 50%}");
    host.collector.resume_guards(guards);
    assert_eq!(ids(host.sees(0, &[])), ["file[a]"]);
    assert_eq!(host.last.next_step_at, Some(Duration::from_secs(500)));
}

/// An export of `app` that this recipient cannot decrypt.
fn sealed_for(recipient: &str) -> Export {
    let keys = [(recipient.to_owned(), "x".to_owned())].into();
    let seal = Seal { fields: ["content".to_owned()].into(), keys };
    let sealed = Sealed { open: Default::default(), seal, bytes: String::new() };
    Export {
        content: Content::Sealed(Arc::new(sealed)),
        to: HostSelector::Names(vec![recipient.to_owned()]),
        ..file("app", "grant", "/grant")
    }
}

fn lost(export: Export) -> Vec<AwaitedExport> {
    vec![AwaitedExport { export: Arc::new(export), earlier: EarlierVersion::Lost }]
}

#[test]
fn lost_export_leaves_the_list_alone_until_it_is_accepted() {
    let mut host = Host::new(&format!("rule: r, {GATHER}"));
    host.awaited = lost(sealed_for("lb1"));
    assert_eq!(host.list(0, &["a"]), None);
    let wanted = "XC13 file[list] stays as it is, because this host has no usable version of \
        file[grant] from app. Wait until app publishes it again, or go on without it: `quorate \
        collect accept r`";
    assert_eq!(host.last.messages, [wanted]);
    assert!(
        host.last.is_withheld
            && host.last.problems.count == 1
            && host.collector.is_holding_back("r")
    );

    host.accepted.push("r".into());
    assert_eq!(host.list(1, &["a"]), Some("a "));
    host.restart(2);
    assert_eq!(host.list(0, &["a", "b"]), Some("a b "));
    assert_eq!(host.last.problems, Problems::default());
}

#[test]
fn lost_export_that_is_not_needed_holds_nothing_back() {
    let mut other_name = Host::new(&format!("rule: r, where: {{name: a}}, {GATHER}"));
    other_name.awaited = lost(sealed_for("lb1"));
    let mut other_host = Host::new(&format!("rule: r, {GATHER}"));
    other_host.awaited = lost(sealed_for("db"));
    let mut expelled = Host::new(&format!("rule: r, {GATHER}"));
    expelled.awaited = lost(sealed_for("lb1"));
    expelled
        .site
        .hosts
        .insert(host("app"), HostInfo { decommissioned: true, ..Default::default() });
    for mut host in [other_name, other_host, expelled] {
        assert_eq!(host.list(0, &["a"]), Some("a "));
        assert_eq!(host.last.messages, [""; 0]);
    }
}

#[test]
fn unselected_export_for_others_is_not_reported() {
    let plain = Export { to: HostSelector::Names(vec!["db".into()]), ..file("app", "b", "/b") };
    let site = files(vec![plain, sealed_for("db")], &["rule: r, where: {name: \"job-*\"}"]);
    assert_eq!(site.run().messages, [""; 0]);
}

#[test]
fn unusable_export_does_not_keep_a_withdrawn_neighbour() {
    let rule = "rule: r, gone: remove, allow: [remove]";
    let mut site = files(vec![sealed_for("lb1"), file("app", "key", "/srv/key")], &[rule]);
    site.previous = site.run().resources;
    site.exports.pop();
    assert!(site.run().resources[0].gone);
}
