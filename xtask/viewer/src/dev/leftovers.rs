//! Finds the resources that have left the site, but whose changes are still on a host.
//!
//! The host's own events decide that. So it does not matter why a resource has left, or why it was
//! not undone.
//!
//! Forcing `gone: remove` on the site would leave none, but the nodes should do what real hosts
//! would.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;

/// The kinds whose runs change nothing that another resource could depend on.
const TRACELESS_KINDS: [&str; 10] =
    ["msg", "noop", "output", "password", "print", "probe", "test", "timer", "undo", "value"];
/// A deleted role can leave hundreds of resources.
const NAMED_MAX: usize = 10;

/// A part of a line of `quorate events --json`.
#[derive(Deserialize)]
pub(super) struct ResourceEvent {
    kind: String,
    action: String,
    subject: String,
}

/// What the resources have done to one host since its node was created.
#[derive(Default)]
pub(super) struct Traces {
    /// Each resource that has changed the host, and whether all of that was undone since.
    is_undone: BTreeMap<String, bool>,
    left: BTreeSet<String>,
}

impl Traces {
    pub(super) fn note(&mut self, ResourceEvent { kind, action, subject }: ResourceEvent) {
        let resource_kind = subject.split('[').next().unwrap_or_default();
        if kind != "resource" || TRACELESS_KINDS.contains(&resource_kind) {
            return;
        }

        match (action.as_str(), self.is_undone.get_mut(&subject)) {
            ("changed", _) => _ = self.is_undone.insert(subject, false),
            ("undone", Some(is_undone)) => *is_undone = true,
            // An undo that keeps a part reports that after the part that it has undone.
            ("kept", Some(is_undone)) => *is_undone = false,
            _ => {}
        }
    }

    /// The resources that are left behind, if the host now has those in `present`. Until the host
    /// has settled, an undo may still come, so nothing is added.
    pub(super) fn left(&mut self, present: &BTreeSet<&str>, has_settled: bool) -> BTreeSet<String> {
        if has_settled {
            self.is_undone.retain(|_, is_undone| !*is_undone);
            self.left = self.is_undone.keys().cloned().collect();
        }
        self.left.retain(|id| !present.contains(id.as_str()));
        self.left.clone()
    }
}

/// The lines that name the leftovers of these hosts.
pub(super) fn notes<'a>(all: impl Iterator<Item = (&'a str, &'a BTreeSet<String>)>) -> Vec<String> {
    let mut hosts_by_leftovers: BTreeMap<_, Vec<&str>> = BTreeMap::new();
    for (host, left) in all.filter(|(_, left)| !left.is_empty()) {
        hosts_by_leftovers.entry(left).or_default().push(host);
    }

    let mut notes = Vec::new();
    for (left, hosts) in hosts_by_leftovers {
        let mut names = Vec::from_iter(left.iter().take(NAMED_MAX).map(String::as_str)).join(", ");
        if left.len() > NAMED_MAX {
            names += &format!(" and {} more", left.len() - NAMED_MAX);
        }
        let hosts = hosts.join(", ");
        notes.push(format!("note: no longer in the site, but left behind on {hosts}: {names}"));
    }
    if !notes.is_empty() {
        notes.push(
            "note: to try a host without them, click its Rebuild in the dashboard".to_owned(),
        );
    }
    notes
}

#[cfg(test)]
mod tests {
    use super::*;

    fn traces(events: &[&str]) -> Traces {
        let mut traces = Traces::default();
        for event in events {
            let (action, subject) = event.split_once(' ').unwrap();
            let kind = "resource".to_owned();
            traces.note(ResourceEvent { kind, action: action.into(), subject: subject.into() });
        }
        traces
    }

    #[test]
    fn change_is_left_behind_unless_it_is_wholly_undone() {
        for (events, is_left) in [
            (&["changed file[a]"][..], true),
            (&["changed file[a]", "undone file[a]"], false),
            (&["changed file[a]", "undone file[a]", "kept file[a]"], true),
            (&["changed file[a]", "undone file[a]", "changed file[a]"], true),
            (&["kept file[a]"], false),
            (&["would-change sysctl[a]"], false),
            (&["changed value[a]"], false),
        ] {
            assert_eq!(
                !traces(events).left(&BTreeSet::new(), true).is_empty(),
                is_left,
                "{events:?}"
            );
        }
    }

    #[test]
    fn leftover_is_named_until_its_resource_returns() {
        let mut traces = traces(&["changed file[a]"]);
        let none = BTreeSet::new();
        assert!(traces.left(&none, false).is_empty());
        assert_eq!(traces.left(&none, true).len(), 1);
        assert_eq!(traces.left(&none, false).len(), 1);
        assert!(traces.left(&BTreeSet::from(["file[a]"]), false).is_empty());
    }

    #[test]
    fn hosts_with_the_same_leftovers_share_a_short_note() {
        let many = BTreeSet::from_iter((10..22).map(|number| format!("file[{number}]")));
        let notes = notes([("a", &many), ("b", &BTreeSet::new()), ("c", &many)].into_iter());
        assert!(notes[0].contains("on a, c: file[10], "), "{notes:?}");
        assert!(notes[0].ends_with("file[19] and 2 more") && notes.len() == 2, "{notes:?}");
    }
}
