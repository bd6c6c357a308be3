//! Lists the destructive changes of a command, and makes the code that confirms them. The gate in
//! [`quorate_engine::gate`] says which of them need that.
//!
//! The comparison goes by the service, package, user or key that a resource manages. So a renamed
//! resource does no harm, and a key cannot return unnoticed under another name.
//!
//! The site only tells what an undo may do. [`DestructiveChanges::correct`] replaces that guess
//! with the answer of the host.

use std::collections::{BTreeMap, BTreeSet};

use super::confirmation::UndoCommand;
use super::directory::digest;
use quorate_base::ident::{HostName, ResourceId};
use quorate_base::spec::{Fields, UndoPolicy, UndoWhen};
use quorate_kinds::kind::{self, Damage, Stake};
use quorate_kinds::ledger::Owner;
use quorate_kinds::ledger::history::fingerprint_by_name;
use quorate_kinds::risk::{Occasion, Risk, needs_confirmation};
use quorate_kinds::steps::UndoForecast;

/// The length of the part of a code that stands for what the site tells.
const SITE_DIGITS: usize = 12;
/// The length of each further part, which stands for one correction by a host.
const CORRECTION_DIGITS: usize = 4;
/// Beyond this number, the corrections share one part, so that the code fits on a line.
const CORRECTIONS_MAX: usize = 10;
/// The length of that part. No list of single parts has it.
const SHARED_DIGITS: usize = 11;

/// The kinds whose `state` can do harm.
pub fn kinds() -> impl Iterator<Item = &'static str> {
    quorate_kinds::builtin::all()
        .iter()
        .filter(|kind| kind.conduct.damage.stake.is_some())
        .map(|kind| kind.name())
}

/// A harmful change on one host, other than an `undocmd`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DestructiveChange {
    pub effect: Risk,
    /// The resource, or a description of the rule, the secret, the commit or the site.
    pub subject: String,
    pub host: HostName,
    pub needs_consent: bool,
}

impl DestructiveChange {
    pub fn new(host: &HostName, effect: Risk, subject: String, occasion: Occasion) -> Self {
        let needs_consent = needs_confirmation(effect, occasion);
        DestructiveChange { effect, subject, host: host.clone(), needs_consent }
    }

    fn line(&self) -> String {
        format!("{} {:?} {:?}\n", self.host, self.effect, self.subject)
    }

    /// Whether a forecast of the same host has this change.
    fn is_in(&self, forecast: &UndoForecast) -> bool {
        let effect = if self.effect == Risk::RestoresAccess { Risk::Reopens } else { self.effect };
        self.subject == forecast.resource
            && forecast.held.is_none()
            && forecast.harms.contains(&effect)
    }
}

fn command_line(UndoCommand { host, fingerprint, text, .. }: &UndoCommand) -> String {
    format!("{host} {fingerprint} {text:?}\n")
}

fn digits(text: &str, length: usize) -> String {
    format!("{:.length$}", digest(text.as_bytes()))
}

/// All harmful changes of one command.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DestructiveChanges {
    /// The `undocmd`s, sorted by host. Each host checks the consent for these itself.
    pub commands: Vec<UndoCommand>,
    pub changes: BTreeSet<DestructiveChange>,
    /// Those of the `changes` that depend on a host's past, and that it has not confirmed.
    pub guessed: BTreeSet<DestructiveChange>,
    /// What each [`Risk::RestoresOriginal`] brings back, by host and resource.
    originals: BTreeMap<(HostName, String), Vec<String>>,
    /// What the other changes consist of, likewise.
    details: BTreeMap<(HostName, String), Vec<String>>,
    /// The name that causes each [`Risk::UndoesByName`], by resource.
    pub unmatched_names: BTreeMap<String, String>,
    /// The resources that a host has said it would undo.
    undone: BTreeSet<(HostName, String)>,
    /// A rollback has no new site, so `forget` cannot change it.
    pub is_rollback: bool,
    /// The lines of the code that a host has taken out of the guess, or has added to it.
    corrections: BTreeSet<String>,
    /// The lines of the commands and changes that the hosts have confirmed or added.
    reported: BTreeSet<String>,
}

impl DestructiveChanges {
    /// The harms that a host has found by itself. It lists an explicit change only if its site has
    /// `confirm: true`.
    pub fn of_host(host: &HostName, forecasts: &[UndoForecast]) -> DestructiveChanges {
        let mut harms = DestructiveChanges::default();
        for forecast in forecasts.iter().filter(|forecast| forecast.held.is_none()) {
            if let Some(text) = forecast.command.clone() {
                let resource = Owner::parse(&forecast.resource);
                let fingerprint = fingerprint_by_name(&forecast.resource);
                harms.commands.push(UndoCommand {
                    host: host.clone(),
                    resource,
                    text,
                    fingerprint,
                });
            }
        }
        harms.correct(host, forecasts, Occasion { confirms: true, ..Occasion::default() });
        harms
    }

    /// The lockouts that these hosts hold, each with its resource.
    pub fn of_lockouts(held: impl IntoIterator<Item = (HostName, String)>) -> DestructiveChanges {
        let mut harms = DestructiveChanges::default();
        for (host, resource) in held {
            harms.changes.insert(DestructiveChange::new(
                &host,
                Risk::LocksOut,
                resource,
                Occasion::default(),
            ));
        }
        harms
    }

    pub fn is_empty(&self) -> bool {
        self.commands.is_empty() && self.changes.is_empty()
    }

    /// What a change consists of, in the words of its host.
    pub fn details_of(&self, change: &DestructiveChange) -> &[String] {
        let key = (change.host.clone(), change.subject.clone());
        let all = match change.effect {
            Risk::RestoresOriginal => &self.originals,
            _ => &self.details,
        };
        all.get(&key).map_or(&[], Vec::as_slice)
    }

    /// The resources whose harm comes from their undo, so that `forget` avoids it.
    pub fn avoidable(&self) -> BTreeSet<&str> {
        let mut resources = BTreeSet::new();
        for change in &self.changes {
            let is_undo = self.guessed.contains(change)
                || self.undone.contains(&(change.host.clone(), change.subject.clone()));
            // The cure for a misspelt host is to correct its name.
            let has_other_cure = matches!(change.effect, Risk::UndoesByName | Risk::Overwrites);
            if is_undo && !self.is_rollback && !has_other_cure {
                resources.insert(change.subject.as_str());
            }
        }
        resources
    }

    /// The changes that the user must confirm.
    pub fn demanding(&self) -> impl Iterator<Item = &DestructiveChange> {
        self.changes.iter().filter(|change| change.needs_consent)
    }

    /// Whether the user must confirm any change or command.
    pub fn need_consent(&self) -> bool {
        self.demanding().next().is_some() || !self.commands.is_empty()
    }

    /// Replaces the guesses for a host with its answer. A guess stays where the host is uncertain.
    pub fn correct(&mut self, host: &HostName, answer: &[UndoForecast], occasion: Occasion) {
        let forecast_of = |resource: &str| answer.iter().find(|own| own.resource == resource);

        let guesses = Vec::from_iter(self.guessed.iter().filter(|own| own.host == *host).cloned());
        for change in guesses {
            let forecast = forecast_of(&change.subject);
            let is_confirmed = forecast.is_some_and(|forecast| change.is_in(forecast));
            if !is_confirmed && forecast.is_some_and(|forecast| forecast.is_uncertain) {
                continue;
            }
            self.guessed.remove(&change);
            if !is_confirmed {
                self.changes.remove(&change);
            }
            if change.needs_consent {
                let lines = if is_confirmed { &mut self.reported } else { &mut self.corrections };
                lines.insert(change.line());
            }
        }

        // A held command stays in the list, because only a listed one may ever run.
        for command in std::mem::take(&mut self.commands) {
            if command.host != *host {
                self.commands.push(command);
            } else if forecast_of(&command.resource.to_string()).is_some() {
                self.reported.insert(command_line(&command));
                self.commands.push(command);
            } else {
                self.corrections.insert(command_line(&command));
            }
        }

        for forecast in answer.iter().filter(|forecast| forecast.held.is_none()) {
            let mut effects = forecast.harms.clone();
            let key = (host.clone(), forecast.resource.clone());
            if forecast.changes && !(forecast.harms.is_empty() && forecast.returns.is_empty()) {
                self.undone.insert(key.clone());
            }
            self.details.insert(key.clone(), forecast.details.clone());
            if !forecast.returns.is_empty() {
                effects.push(Risk::RestoresOriginal);
                self.originals.insert(key, forecast.returns.clone());
            }

            for effect in effects {
                let change =
                    DestructiveChange::new(host, effect, forecast.resource.clone(), occasion);
                let as_return =
                    DestructiveChange { effect: Risk::RestoresAccess, ..change.clone() };
                let is_listed = self.changes.contains(&change)
                    || (effect == Risk::Reopens && self.changes.contains(&as_return));
                if !is_listed && change.needs_consent {
                    self.corrections.insert(change.line());
                    self.reported.insert(change.line());
                }
                if !is_listed {
                    self.changes.insert(change);
                }
            }
        }
    }

    /// The value of `--confirm` that stands for exactly these changes on these hosts. A change
    /// that needs no consent does not count.
    ///
    /// Its first digits are the same whichever hosts have answered. Their corrections follow.
    pub fn code(&self) -> String {
        let listed = self.commands.iter().map(command_line);
        let listed: BTreeSet<String> =
            listed.chain(self.demanding().map(DestructiveChange::line)).collect();
        let of_site = listed.symmetric_difference(&self.corrections).map(String::as_str);
        let mut code = digits(&String::from_iter(of_site), SITE_DIGITS);
        if self.corrections.len() > CORRECTIONS_MAX {
            let all = String::from_iter(self.corrections.iter().map(String::as_str));
            return code + &digits(&all, SHARED_DIGITS);
        }
        code.extend(self.corrections.iter().map(|line| digits(line, CORRECTION_DIGITS)));
        code
    }

    /// Whether the plan with this code has listed all that the hosts report now. Other hosts may
    /// have answered for that plan.
    pub fn are_allowed_by(&self, given: &str) -> bool {
        if given == "all" {
            return true;
        }
        let own = self.code();
        let Some(rest) = given.strip_prefix(&own[..SITE_DIGITS]) else { return false };
        if given == own || rest.len() % CORRECTION_DIGITS != 0 {
            return given == own;
        }

        // The plan had what a host adds only as a correction, and a guess only without one.
        let corrected = Vec::from_iter(rest.as_bytes().chunks(CORRECTION_DIGITS));
        self.reported.iter().all(|line| {
            let part = digits(line, CORRECTION_DIGITS);
            corrected.contains(&part.as_bytes()) == self.corrections.contains(line)
        })
    }
}

#[derive(Clone, Debug)]
struct Declared {
    id: ResourceId,
    stake: Stake,
    /// Whether the service runs, or the package, user or key exists.
    is_present: bool,
    /// False for the account of a service.
    is_for_people: bool,
}

impl Declared {
    fn grants_access(&self) -> bool {
        self.is_present && self.is_for_people && matches!(self.stake, Stake::Account | Stake::Key)
    }

    /// The effect if the site declares the loss, and the effect if an undo causes it.
    fn effects_of_loss(&self) -> Option<(Risk, Risk)> {
        match self.stake {
            Stake::Service => Some((Risk::DeclaredStop, Risk::StopsService)),
            Stake::Package => Some((Risk::DeclaredRemoval, Risk::RemovesPackage)),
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
        let harm = Damage::of(id.kind());
        let (Some(stake), Some(is_present)) = (harm.stake, harm.is_present(fields)) else { return };

        // The first claim of these kinds is the one that `state` controls.
        let claims = kind::find_undo(id.kind()).map(|it| it.claims(id, fields)).unwrap_or_default();
        if let Some(claim) = claims.first() {
            let object = format!("{} {:?}", claim.object, claim.aspect);
            let is_for_people =
                kind::find_undo(id.kind()).is_none_or(|undo| undo.is_for_people(id, fields));
            self.0.insert(object, Declared { id: id.clone(), stake, is_present, is_for_people });
        }
    }

    /// Whether this resource stops or removes its object.
    pub fn removes(&self, id: &ResourceId) -> bool {
        self.0.values().any(|declared| declared.id == *id && !declared.is_present)
    }

    /// The harm of changing to `new`, apart from [`NewAccess`]. The host undoes the resources in
    /// `undone`, wholly or in part.
    pub fn effects(
        &self,
        new: &Inventory,
        undone: &BTreeSet<&ResourceId>,
    ) -> Vec<(Risk, ResourceId)> {
        let mut effects = Vec::new();
        for (object, declared) in new.0.iter().filter(|(_, it)| !it.is_present) {
            if self.0.get(object).is_none_or(|old| old.is_present) {
                let loss = declared.effects_of_loss();
                effects.extend(loss.map(|(by_site, _)| (by_site, declared.id.clone())));
            }
        }

        for (object, declared) in &self.0 {
            if new.0.contains_key(object) || !undone.contains(&declared.id) {
                continue;
            }
            if declared.is_present {
                let loss = declared.effects_of_loss();
                effects.extend(loss.map(|(_, by_undo)| (by_undo, declared.id.clone())));
            } else if declared.stake == Stake::Key {
                // A rollback puts back the key that `state: absent` has removed.
                effects.push((Risk::RestoresAccess, declared.id.clone()));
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
        use Risk::{DeclaredRemoval, DeclaredStop, RemovesPackage, RestoresAccess, StopsService};
        let running = "svc: [{name: a, state: running, startup: enabled}]";
        let stopped = "svc: [{name: a, state: stopped}]";
        let installed = "pkg: [{name: a, state: installed}]";
        for (old, new, is_undone, wanted) in [
            (running, stopped, false, Some(DeclaredStop)),
            ("", stopped, false, Some(DeclaredStop)),
            (stopped, "svc: [{name: a.service, state: stopped}]", false, None),
            (stopped, "", true, None),
            (running, "", true, Some(StopsService)),
            (running, "", false, None),
            (running, "svc: [{name: a, startup: enabled}]", true, Some(StopsService)),
            (running, "svc: [{name: a, state: running}]", true, None),
            (installed, "", true, Some(RemovesPackage)),
            (installed, "pkg: [{name: a, state: uninstalled}]", false, Some(DeclaredRemoval)),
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
        let service = "user: [{name: shop, system: true}]";
        let old_key = &*key("bob", 'g', "exists");
        for (history, when, returns) in [
            (["", "", user], Gone, false),
            ([user, user, user], Gone, false),
            ([user, "", user], Gone, true),
            ([user, "", user], Never, false),
            ([service, "", service], Gone, false),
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

    /// The guess that h1 stops `svc[a]`, corrected by an answer with these harms.
    fn answered(harms: Option<&[(&str, Risk)]>) -> DestructiveChanges {
        let host = HostName::parse("h1").unwrap();
        let change = DestructiveChange {
            effect: Risk::StopsService,
            subject: "svc[a]".to_owned(),
            host: host.clone(),
            needs_consent: true,
        };
        let changes = BTreeSet::from([change]);
        let mut all = DestructiveChanges {
            guessed: changes.clone(),
            changes,
            ..DestructiveChanges::default()
        };
        if let Some(harms) = harms {
            let forecast = |(resource, harm): &(&str, Risk)| UndoForecast {
                resource: (*resource).to_owned(),
                harms: vec![*harm],
                ..UndoForecast::default()
            };
            all.correct(&host, &Vec::from_iter(harms.iter().map(forecast)), Occasion::default());
        }
        all
    }

    #[test]
    fn code_of_a_plan_fails_only_for_a_further_harm() {
        let stop = ("svc[a]", Risk::StopsService);
        let rule = ("file[/etc/sudoers]", Risk::RestoresSudoRule);
        let guess = answered(None);
        let [nothing, same, other, both] =
            [&[][..], &[stop], &[rule], &[stop, rule]].map(|harms| answered(Some(harms)));
        assert!(nothing.is_empty());
        assert_eq!(same.code(), guess.code());

        for (row, (plan, deploy, is_allowed)) in [
            (&guess, &nothing, true),
            (&guess, &same, true),
            (&guess, &both, false),
            (&both, &guess, true),
            (&both, &same, true),
            (&both, &other, true),
            (&other, &both, false),
            (&same, &other, false),
        ]
        .into_iter()
        .enumerate()
        {
            assert_eq!(deploy.are_allowed_by(&plan.code()), is_allowed, "row {row}");
        }
        assert!(!same.are_allowed_by("0123456789ab"));
    }

    #[test]
    fn forget_avoids_each_harm_of_an_undo_in_a_deploy() {
        let host = HostName::parse("h1").unwrap();
        let rule = UndoForecast {
            resource: "line[sudo]".to_owned(),
            changes: true,
            harms: vec![Risk::RestoresSudoRule],
            ..UndoForecast::default()
        };
        let edited_key = UndoForecast {
            resource: "ssh:authorized_key[ann]".to_owned(),
            returns: vec!["no options".to_owned()],
            ..UndoForecast::default()
        };
        let mut harms = answered(None);
        assert_eq!(Vec::from_iter(harms.avoidable()), ["svc[a]"]);

        harms.correct(&host, &[rule, edited_key], Occasion::default());
        assert_eq!(Vec::from_iter(harms.avoidable()), ["line[sudo]"]);
        harms.is_rollback = true;
        assert!(harms.avoidable().is_empty());
    }

    #[test]
    fn code_covers_exactly_the_changes_that_need_consent() {
        let code = |host, needs_consent| {
            let host = HostName::parse(host).unwrap();
            let subject = "svc[a]".to_owned();
            let change =
                DestructiveChange { effect: Risk::StopsService, subject, host, needs_consent };
            DestructiveChanges { changes: [change].into(), ..DestructiveChanges::default() }.code()
        };
        assert_eq!(code("h1", false), DestructiveChanges::default().code());
        assert_ne!(code("h1", true), code("h2", true));
    }
}
