//! Decides which changes of a deploy or a rollback are harmful, and so may need consent.
//!
//! The comparison goes by the service, package, user or key that a resource manages. So a renamed
//! resource does no harm, and a key cannot return unnoticed under another name.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::consent::{Demand, UndoCommand};
use super::directory::digest;
use quorate_base::ident::{HostName, ResourceId};
use quorate_base::spec::{Fields, UndoPolicy, UndoWhen};
use quorate_resources::kind::{self, Harm, Stake, ledger};

/// The kinds whose `state` can do harm.
pub fn kinds() -> impl Iterator<Item = &'static str> {
    kind::all().iter().filter(|kind| kind.conduct.harm.stake.is_some()).map(|kind| kind.name())
}

/// What a harmful change does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Effect {
    StopsService,
    RemovesPackage,
    /// A removed user or ssh key returns.
    RestoresAccess,
    RevertsCommit,
    /// Any undo that follows from a selector that matches no host.
    Undoes,
}

/// A harmful change on one host, other than an `undocmd`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct HarmfulChange {
    pub effect: Effect,
    /// The resource, or a description of the commit.
    pub subject: String,
    pub host: HostName,
    /// Why the user must confirm the change. `None` if a warning is enough.
    pub demand: Option<Demand>,
}

/// All harmful changes of a deploy or a rollback.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Harms {
    /// The `undocmd`s, sorted by host. Each host checks the consent for these itself.
    pub commands: Vec<UndoCommand>,
    pub changes: BTreeSet<HarmfulChange>,
}

impl Harms {
    pub fn is_empty(&self) -> bool {
        self.commands.is_empty() && self.changes.is_empty()
    }

    /// The changes that the user must confirm.
    pub fn demanding(&self) -> impl Iterator<Item = &HarmfulChange> {
        self.changes.iter().filter(|change| change.demand.is_some())
    }

    /// Whether the user must confirm any change or command.
    pub fn need_consent(&self) -> bool {
        self.demanding().next().is_some() || self.commands.iter().any(|it| it.demand.is_some())
    }

    /// The value of `--confirm` that stands for exactly these changes on these hosts. A change
    /// that only gets a warning does not count, so the codes of older versions stay valid.
    pub fn code(&self) -> String {
        let mut lines = BTreeSet::new();
        for UndoCommand { host, fingerprint, text, .. } in &self.commands {
            lines.insert(format!("{host} {fingerprint} {text:?}\n"));
        }
        for HarmfulChange { host, effect, subject, .. } in self.demanding() {
            lines.insert(format!("{host} {effect:?} {subject:?}\n"));
        }
        format!("{:.12}", digest(String::from_iter(lines).as_bytes()))
    }
}

#[derive(Clone, Debug)]
struct Declared {
    id: ResourceId,
    stake: Stake,
    /// Whether the service runs, or the package, user or key exists.
    is_present: bool,
}

impl Declared {
    fn grants_access(&self) -> bool {
        self.is_present && matches!(self.stake, Stake::Account | Stake::Key)
    }

    fn effect_of_loss(&self) -> Option<Effect> {
        match self.stake {
            Stake::Service => Some(Effect::StopsService),
            Stake::Package => Some(Effect::RemovesPackage),
            Stake::Account | Stake::Key => None,
        }
    }
}

/// The services, packages, users and keys that one version of a site declares for a host.
#[derive(Clone, Debug, Default)]
pub struct Inventory(BTreeMap<String, Declared>);

impl Inventory {
    /// Adds a resource, if it is one of [`kinds`] and has a state.
    pub fn add(&mut self, id: &ResourceId, fields: &Fields) {
        let harm = Harm::of(id.kind());
        let (Some(stake), Some(is_present)) = (harm.stake, harm.is_present(fields)) else { return };

        // The first claim of these kinds is the one that `state` controls.
        let claims = ledger::of(id.kind()).map(|it| it.claims(id, fields)).unwrap_or_default();
        if let Some(claim) = claims.first() {
            let object = format!("{} {:?}", claim.object, claim.aspect);
            self.0.insert(object, Declared { id: id.clone(), stake, is_present });
        }
    }

    /// Whether these declarations can be harmful after a site that undoes nothing.
    pub fn may_harm(&self) -> bool {
        self.0.values().any(|it| !it.is_present || it.grants_access())
    }

    /// The harm of changing to `new`, apart from [`NewAccess`]. The host undoes the resources in
    /// `undone`, wholly or in part.
    pub fn effects(
        &self,
        new: &Inventory,
        undone: &BTreeSet<&ResourceId>,
    ) -> Vec<(Effect, ResourceId)> {
        let mut effects = Vec::new();
        for (object, declared) in new.0.iter().filter(|(_, it)| !it.is_present) {
            if self.0.get(object).is_none_or(|old| old.is_present) {
                effects.extend(declared.effect_of_loss().map(|it| (it, declared.id.clone())));
            }
        }

        for (object, declared) in &self.0 {
            if new.0.contains_key(object) || !undone.contains(&declared.id) {
                continue;
            }
            if declared.is_present {
                effects.extend(declared.effect_of_loss().map(|it| (it, declared.id.clone())));
            } else if declared.stake == Stake::Key {
                // A rollback puts back the key that `state: absent` has removed.
                effects.push((Effect::RestoresAccess, declared.id.clone()));
            }
        }
        effects
    }
}

/// Finds out which users and keys of a new version were removed from a host before.
#[derive(Debug, Default)]
pub struct NewAccess {
    /// The users and keys that none of the versions so far has declared.
    open: BTreeMap<String, ResourceId>,
    returning: Vec<ResourceId>,
    /// The names of the keys in the versions so far. A new key replaces the one with its name.
    later_keys: BTreeSet<ResourceId>,
    /// Has the entries of `forget` in the versions so far.
    later_policy: UndoPolicy,
}

impl NewAccess {
    /// Begins with the host's current version, and the new one.
    pub fn between(current: &Inventory, policy: &UndoPolicy, new: &Inventory) -> Self {
        let mut access = NewAccess::default();
        for (object, declared) in new.0.iter().filter(|(_, it)| it.grants_access()) {
            if !current.0.get(object).is_some_and(|it| it.is_present) {
                access.open.insert(object.clone(), declared.id.clone());
            }
        }
        if access.is_open() {
            access.compare(current, policy);
        }
        access
    }

    /// Whether an earlier version could change the result.
    pub fn is_open(&self) -> bool {
        !self.open.is_empty()
    }

    /// Takes the next earlier version. The newest one that declares a user or key decides.
    pub fn compare(&mut self, earlier: &Inventory, policy: &UndoPolicy) {
        for (object, declared) in &earlier.0 {
            let Some(id) = self.open.remove(object) else { continue };
            let was_undone = policy.resources.get(&declared.id).is_some_and(|terms| {
                terms.when == UndoWhen::Gone
                    && !self.later_policy.forgets(&declared.id.to_string(), &terms.roles)
            });
            if !declared.is_present || was_undone || self.later_keys.contains(&declared.id) {
                self.returning.push(id);
            }
        }

        let keys = earlier.0.values().filter(|it| it.stake == Stake::Key);
        self.later_keys.extend(keys.map(|it| it.id.clone()));
        self.later_policy.forget.extend(policy.forget.iter().cloned());
    }

    /// The users and keys that return. Nothing in a rollback is new, so there the open ones count.
    pub fn returning(mut self, is_rollback: bool) -> Vec<ResourceId> {
        if is_rollback {
            self.returning.extend(self.open.into_values());
        }
        self.returning
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_base::spec::UndoTerms;
    use quorate_site::yaml;

    const SSH_KEY: &str = "ssh:authorized_key";

    /// The inventory of a version, and a policy that gives all its resources the same terms.
    fn version(resources: &str, when: UndoWhen) -> (Inventory, UndoPolicy) {
        let (program, found) = yaml::parse(&format!("graph: g\nresources: {{{resources}}}"));
        let mut inventory = Inventory::default();
        let mut policy = UndoPolicy::default();
        for spec in program.unwrap_or_else(|| panic!("{found:?}")).resources {
            inventory.add(&spec.id, &spec.fields);
            policy.resources.insert(spec.id, UndoTerms { when, roles: [].into() });
        }
        (inventory, policy)
    }

    fn key(name: &str, last: char, state: &str) -> String {
        let key = "AAAAC3NzaC1lZDI1NTE5AAAAIAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8";
        format!("'{SSH_KEY}': [{{name: {name}, user: root, key: {key}{last}, state: {state}}}]")
    }

    #[test]
    fn only_a_new_stop_or_removal_is_harmful() {
        use Effect::{RemovesPackage, RestoresAccess, StopsService};
        let running = "svc: [{name: a, state: running, startup: enabled}]";
        let stopped = "svc: [{name: a, state: stopped}]";
        let installed = "pkg: [{name: a, state: installed}]";
        for (old, new, is_undone, wanted) in [
            (running, stopped, false, Some(StopsService)),
            ("", stopped, false, Some(StopsService)),
            (stopped, "svc: [{name: a.service, state: stopped}]", false, None),
            (stopped, "", true, None),
            (running, "", true, Some(StopsService)),
            (running, "", false, None),
            (running, "svc: [{name: a, startup: enabled}]", true, Some(StopsService)),
            (running, "svc: [{name: a, state: running}]", true, None),
            (installed, "", true, Some(RemovesPackage)),
            (installed, "pkg: [{name: a, state: uninstalled}]", false, Some(RemovesPackage)),
            (&key("bob", 'g', "exists"), "", true, None),
            (&key("bob", 'g', "absent"), "", true, Some(RestoresAccess)),
        ] {
            let (before, policy) = version(old, UndoWhen::Gone);
            let (after, _) = version(new, UndoWhen::Gone);
            let undone = policy.resources.keys().filter(|_| is_undone).collect();
            let found = before.effects(&after, &undone).into_iter().map(|(effect, _)| effect);
            assert_eq!(Vec::from_iter(found), Vec::from_iter(wanted), "{old} -> {new}");
        }
    }

    #[test]
    fn access_returns_only_after_a_removal() {
        use UndoWhen::{Gone, Never};
        let user = "user: [{name: bob, state: exists}]";
        let old_key = &*key("bob", 'g', "exists");
        for (history, when, returns) in [
            (["", "", user], Gone, false),
            ([user, user, user], Gone, false),
            ([user, "", user], Gone, true),
            ([user, "", user], Never, false),
            (["", "user: [{name: bob, state: absent}]", user], Never, true),
            ([old_key, "", &key("robert", 'g', "exists")], Gone, true),
            ([old_key, "", &key("bob", 'h', "exists")], Gone, false),
            ([old_key, &key("bob", 'h', "exists"), old_key], Never, true),
        ] {
            let [earlier, current, new] = history.map(|resources| version(resources, when));
            let mut access = NewAccess::between(&current.0, &current.1, &new.0);
            access.compare(&earlier.0, &earlier.1);
            assert_eq!(access.returning(false).len(), usize::from(returns), "{history:?}");
        }
    }

    #[test]
    fn code_covers_exactly_the_changes_that_need_consent() {
        let code = |host, demand| {
            let host = HostName::parse(host).unwrap();
            let subject = "svc[a]".to_owned();
            let change = HarmfulChange { effect: Effect::StopsService, subject, host, demand };
            Harms { changes: [change].into(), ..Harms::default() }.code()
        };
        assert_eq!(code("h1", None), Harms::default().code());
        assert_ne!(code("h1", Some(Demand::Site)), code("h2", Some(Demand::Site)));
    }
}
