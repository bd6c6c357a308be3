//! The collector decides which exports become resources of this host. [`Collector::step`] takes
//! three inputs: the exports, the graph file's rules, and the site settings (host labels and export
//! policy). It returns the resources, and a reason for each export that is not applied.
//!
//! In one step, the collector:
//! - compiles the rules that have changed
//! - evaluates the rules for the exports that have changed (`judgements`)
//! - finds the rules that must wait for an export that is not usable yet (`awaited`)
//! - keeps a rule's earlier entries if the rule finds too few or too many exports (`guard`)
//! - combines many exports into one resource, for rules that ask for this (`gather`)
//! - resolves conflicts (`conflicts`)
//! - removes resources that no host exports any more (`removal`)
//! - adds the ordering and notification edges that the rules declare (`order`)
//! - gives each rule its lasting place in the graph (`places`)
//! - tells the exporting hosts who else is in each list (`lists`)
//! - notes what the withdrawn exports leave behind (`kept`), and who had them (`former_rules`)
//!
//! The rules are checked in the order of the file, and the first rule that matches selects the
//! export. If the matching rule has `last: false`, the following rules can select the export too.
//! All short rules (in mgmt's format) for the same kind act as one rule. The combined rule takes
//! the position of the first short rule for that kind. A bad export affects only its own resource.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, LazyLock, OnceLock};
use std::time::Duration;

use super::operator_settings::policy::{Judge, Policy};
use super::{Address, DEFAULT_CHANNEL, Export, OperatorSettings};
use quorate_base::ident::{HostName, ResourceId};
use quorate_engine::graph::{Collected, Program, RuleOrder};
use quorate_template::matching::ThisHost;
use quorate_template::{CollectRule, FullRule, GatherTemplate};

mod awaited;
mod checks;
mod conflicts;
mod delays;
pub mod deselection;
mod export;
mod faulty;
mod first_results;
mod former_rules;
mod gather;
mod guard;
mod hold;
mod identity;
mod judgements;
pub mod kept;
mod last_set;
mod lists;
mod messages;
mod mgmt_rule;
mod occupied;
mod order;
pub mod outcome;
mod places;
mod removal;
mod rule;
mod saved_guards;
pub mod selection;
mod sudden_drop;
pub mod trace;
mod trace_log;

use self::awaited::Waits;
pub use self::awaited::{AwaitedExport, EarlierVersion};
use self::delays::DelayCause;
pub use self::delays::RuleDelay;
use self::export::Candidate;
pub use self::first_results::FirstResults;
use self::first_results::RuleResult;
pub use self::former_rules::CollectorStep;
use self::former_rules::FormerRules;
use self::hold::Holds;
use self::judgements::{Judgements, Sorted, Verdict};
use self::kept::Leftovers;
pub use self::lists::CollectedList;
use self::messages::Message;
use self::mgmt_rule::MergedRule;
use self::occupied::Occupied;
pub use self::outcome::GatherFailure;
pub use self::outcome::ImpliedEdges;
pub use self::outcome::Problems;
use self::outcome::{Collection, HeldExport, KeptHosts, ReasonCode};
pub use self::removal::{read_removals, write_removals};
use self::rule::CompiledRule;
pub use self::saved_guards::SavedGuards;
use self::trace_log::Trace;

/// The input for one call of [`Collector::step`].
#[derive(Clone, Copy, Debug)]
pub struct Input<'a> {
    /// The graph file.
    pub program: &'a Arc<Program>,
    /// The number of `program`. Another program must have another number.
    pub version: u64,
    /// This host.
    pub me: &'a ThisHost,
    /// The site settings: host labels, decommissioned hosts and the export policy.
    pub site: &'a Arc<OperatorSettings>,
    /// All live (not expired) exports, sorted by their field `address`.
    pub exports: &'a [Arc<Export>],
    /// The versions of exports that this host cannot use yet.
    pub awaited: &'a [AwaitedExport],
    /// Whether `exports` is complete for all channels and kinds that the rules use.
    pub known: KnownExports,
    /// The collected resources that this host applies now. The list also helps to resolve
    /// conflicts. Suppose two hosts export different versions of a resource. If the collect rule
    /// picks no winner, the version in this list wins.
    pub applied: &'a [Collected],
    /// The collected resources that the agent has removed since the previous call of
    /// [`Collector::step`]. They were removed because their exports had been withdrawn.
    pub removed: &'a [ResourceId],
    /// The rules for which an operator ran `quorate collect accept`. If a rule loses more exports
    /// than `expect` allows, it normally waits before it changes its resources. A rule in this
    /// list stops waiting now, and applies the exports that still exist.
    pub accepted: &'a [Arc<str>],
}

impl<'a> Input<'a> {
    /// Creates the input of [`Collector::step`] for a host that has no collected resources yet. The
    /// list `exports` is treated as possibly incomplete.
    pub fn new(
        program: &'a Arc<Program>,
        me: &'a ThisHost,
        site: &'a Arc<OperatorSettings>,
        exports: &'a [Arc<Export>],
    ) -> Self {
        let known = KnownExports::default();
        Input {
            program,
            version: 0,
            me,
            site,
            exports,
            awaited: &[],
            known,
            applied: &[],
            removed: &[],
            accepted: &[],
        }
    }
}

/// Whether this host has read all exports that its collect rules could select.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KnownExports {
    /// Whether the list of exports is complete now. If so, an export that is missing from the list
    /// was withdrawn.
    pub now: bool,
    /// Whether all exports have been read at least once, possibly before the agent restarted.
    pub once: bool,
}

impl Default for KnownExports {
    /// By default, the list of exports is treated as possibly incomplete. An export that is missing
    /// from the list therefore does not count as withdrawn.
    fn default() -> Self {
        KnownExports { now: false, once: true }
    }
}

/// Turns exports into resources of this host. It caches results between calls of
/// [`Collector::step`], so the cost of a call depends only on what has changed.
#[derive(Clone, Default)]
pub struct Collector {
    /// [`Input::version`] in the previous call of [`Collector::step`].
    version: Option<u64>,
    /// The values of [`Input::me`] and [`Input::site`] in the previous call of [`Collector::step`].
    place: Option<(ThisHost, Arc<OperatorSettings>)>,
    /// The part of the graph file that applies on this host. `None` if the whole file applies.
    program_here: Option<Arc<Program>>,
    rules: Arc<Rules>,
    judgements: Judgements,
    holds: Holds,
    leftovers: Leftovers,
    former_rules: FormerRules,
    /// The verdicts that [`Collector::compile`] has discarded, until the step has compared them.
    discarded: Option<(Arc<Rules>, Judgements)>,
    /// What the rules have held back in the last step.
    delays: Vec<RuleDelay>,
    /// Which rules have had a result. The agent saves this, and sets it before the first step.
    pub first_results: FirstResults,
    /// The templates to gather with instead of those of the rules, which wait for a turn.
    pub kept_templates: KeptTemplates,
    /// What people have withdrawn. The guards read its [confirmed drops](deselection).
    pub withdrawn: Arc<BTreeSet<String>>,
    /// The exports that their hosts have withdrawn for a drain.
    pub draining: BTreeSet<Address>,
    /// The result of the last step for the exporting hosts.
    pub lists: Vec<CollectedList>,
    local: Arc<LocalIndex>,
    /// Instructions for removing collected resources later, with one entry for each resource. The
    /// agent saved this list before it restarted. The collector applies an entry when no host
    /// exports its resource any more.
    pending_removals: Vec<Collected>,
}

/// Earlier templates, by the resource that they gather.
pub type KeptTemplates = BTreeMap<ResourceId, GatherTemplate>;

/// What the collector looks up in the local graph file. Each part is computed on first use.
#[derive(Default)]
struct LocalIndex {
    occupied: OnceLock<Occupied>,
    edges: OnceLock<order::Followers>,
    order: OnceLock<RuleOrder>,
}

impl Collector {
    /// Creates a collector. The parameter `pending_removals` is a list that the agent saved before
    /// it restarted. Each entry says how to remove one collected resource. For example, an entry
    /// removes a file by setting `state: absent` for its path. The collector applies the entry when
    /// the resource's export is withdrawn.
    pub fn new(pending_removals: Vec<Collected>) -> Self {
        Collector { pending_removals, ..Collector::default() }
    }

    /// Goes on with the guards of the agent before a restart. Call this before the first step.
    pub fn resume_guards(&mut self, saved: SavedGuards) {
        self.holds = Holds::resume(saved);
    }

    /// Processes all changes and returns the resources that this host should manage.
    pub fn step(&mut self, now: Duration, input: Input<'_>) -> Collection {
        self.pending_removals.retain(|one| !input.removed.contains(&one.id));
        input.accepted.iter().for_each(|rule| self.holds.accept(rule));
        self.holds.expire(now);
        let mut applied = Cow::Borrowed(input.applied);
        if self.compile(now, &input) {
            removal::follow_renames(&self.rules, &self.holds, applied.to_mut());
            removal::follow_renames(&self.rules, &self.holds, &mut self.pending_removals);
        }
        let input = Input { applied: &applied, ..input };

        let program = self.program_here(input.program);
        let context = Context::new(now, &input, &program, &self.rules, &self.local);
        let context = Context { withdrawn: &self.withdrawn, draining: &self.draining, ..context };
        let judge = |export: &Export| context.judge(export, &mut Trace::default());
        let (judged, mut replaced) = self.judgements.update(input.exports, judge);
        let present = (&*self.rules, &self.judgements);
        match self.discarded.take() {
            Some((rules, earlier)) => self.former_rules.note((&rules, earlier.all()), present),
            None => self.former_rules.note((&self.rules, &replaced), present),
        }
        replaced.retain(|(export, _)| self.judgements.find(&export.address).is_none());
        self.leftovers.note(&context, &replaced);

        let all = self.judgements.all();
        let (collection, results, mut delays) =
            context.collect(all, &self.kept_templates, &mut self.holds, &mut self.pending_removals);
        delays.iter_mut().for_each(|delay| delay.continue_from(&self.delays));
        self.delays = delays;
        self.lists = lists::follow(&context, all, &mut self.holds);
        self.leftovers.may_purge = !collection.is_withheld;

        let resources = &collection.resources;
        let places = places::of_rules(&context, resources, &results, &mut self.first_results);
        let implied_edges = places::implied_edges(&context, resources, &mut self.holds);

        let pending = &self.pending_removals;
        let rules = &input.program.collect;
        Collection {
            judged,
            places,
            implied_edges,
            next_look: self.holds.next_look(now),
            is_waiting: self.delays.iter().any(RuleDelay::is_work),
            guards: self.holds.to_save(),
            pending_removals: removal::pending(rules, &collection.resources, pending),
            ..collection
        }
    }

    /// Whether this rule is holding back an update, because more exports have disappeared than
    /// `expect` allows, or because an export has no usable version. An operator can release the
    /// update with `quorate collect accept`.
    pub fn holds(&self, rule: &str) -> bool {
        self.holds.keeps(rule)
    }

    /// What the rules have held back in the last step.
    pub fn delays(&self) -> &[RuleDelay] {
        &self.delays
    }

    /// The [names](Address::name_in_topic) of the exports that the rules select or keep. `None` if
    /// there are more than `limit`.
    pub fn selected_names(&self, limit: usize) -> Option<BTreeSet<String>> {
        let is_claimed =
            |verdict: &Verdict| verdict.rule().is_some() || matches!(verdict, Verdict::Held(_));
        let judged = self.judgements.all().iter().filter(|(_, all)| all.iter().any(is_claimed));
        let mut found = BTreeMap::new();
        for export in judged.map(|(export, _)| export).chain(self.kept_exports()) {
            let Address { channel, kind, name, .. } = &export.address;
            found.insert((channel, kind, name), &export.address);
            if found.len() > limit {
                return None;
            }
        }
        Some(found.into_values().map(Address::name_in_topic).collect())
    }

    /// The earlier exports that the rules keep applying.
    pub fn kept_exports(&self) -> impl Iterator<Item = &Arc<Export>> {
        self.holds.kept().map(|(_, export, _)| export)
    }

    /// The part of the graph file that applies on this host. Resources and rules that are
    /// restricted to other hosts are omitted.
    pub(crate) fn program_here(&self, program: &Arc<Program>) -> Arc<Program> {
        Arc::clone(self.program_here.as_ref().unwrap_or(program))
    }

    /// Compiles the rules that have changed. If the graph file or the site settings have changed,
    /// also discards the cached results that depend on them. Returns whether anything has changed.
    fn compile(&mut self, now: Duration, input: &Input<'_>) -> bool {
        let Input { program, me, site, .. } = *input;
        let same_program = self.version.replace(input.version) == Some(input.version);
        let before = self.place.replace((me.clone(), Arc::clone(site)));
        let same_host = before.as_ref().is_some_and(|(before, _)| before == me);
        let same = |is_same: fn(&OperatorSettings, &OperatorSettings) -> bool| {
            let before = before.as_ref().map(|(_, before)| before);
            before.is_some_and(|before| Arc::ptr_eq(before, site) || is_same(before, site))
        };
        let same_policy = same(|before, now| before.policy == now.policy);
        let same_site =
            same(|before, now| before.hosts == now.hosts && before.proved == now.proved);
        if same_program && same_host && same_site && same_policy {
            return false;
        }
        if !(same_program && same_host) {
            self.program_here = match program.on_host(me) {
                Cow::Borrowed(_) => None,
                Cow::Owned(here) => Some(Arc::new(here)),
            };
            self.local = Arc::default();
        }
        let policy = match same_policy {
            true => Arc::clone(&self.rules.policy),
            false => Arc::new(compile_policy(&site.policy)),
        };
        let rules = Rules::new(&self.program_here(program).collect, policy, &self.rules);
        if !(same_host && same_site && same_policy && rules.ask_as(&self.rules)) {
            self.discarded = Some((Arc::clone(&self.rules), std::mem::take(&mut self.judgements)));
        }
        if !(same_program && same_host) {
            let declared: Vec<_> = rules.full().map(|rule| &rule.declared).collect();
            let earlier_names = self.holds.follow(&declared, now);
            self.first_results.follow(&declared, &earlier_names);
        }
        self.rules = Arc::new(rules);
        self.holds.rules_changed();
        true
    }
}

impl std::fmt::Debug for Collector {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Collector").finish_non_exhaustive()
    }
}

fn compile_policy(policy: &Policy) -> Result<Judge, String> {
    #[cfg(test)]
    tests::COMPILED.with(|count| count.set(count.get() + 1));
    policy.judge()
}

/// The compiled export policy, and this host's compiled collect rules.
struct Rules {
    /// The rules, in the order of the graph file.
    all: Vec<Rule>,
    /// Mistakes in the rules.
    messages: Vec<Message>,
    /// The policy, or the reason why it cannot be read.
    policy: Arc<Result<Judge, String>>,
}

impl Default for Rules {
    fn default() -> Self {
        Rules { all: Vec::new(), messages: Vec::new(), policy: Arc::new(Ok(Judge::default())) }
    }
}

enum Rule {
    Mgmt(MergedRule),
    Full(Arc<CompiledRule>),
}

impl Rules {
    /// Compiles `rules`. If `before` already has a compiled copy of a rule, that copy is reused.
    fn new(rules: &[CollectRule], policy: Arc<Result<Judge, String>>, before: &Rules) -> Self {
        let mut messages = Vec::new();
        let mut legacy = mgmt_rule::one_per_kind(rules, &mut messages);
        let compiled = |rule: &Arc<FullRule>| match before.full().find(|one| one.is_of(rule)) {
            Some(known) => Ok(Arc::clone(known)),
            None => CompiledRule::new(rule).map(Arc::new),
        };
        let mut all = Vec::new();
        for rule in rules {
            match rule {
                CollectRule::Mgmt { kind, .. } => {
                    all.extend(legacy.remove(kind.as_str()).map(Rule::Mgmt));
                }
                CollectRule::Full(rule) => match compiled(rule) {
                    Ok(rule) => all.push(Rule::Full(rule)),
                    Err(why) => {
                        let text = format!("{} is not used: {why}", rule.mention());
                        messages.push(Message::new(ReasonCode::Xc10, &text));
                    }
                },
            }
        }
        Rules { all, messages, policy }
    }

    fn full(&self) -> impl Iterator<Item = &Arc<CompiledRule>> {
        self.all.iter().filter_map(|rule| match rule {
            Rule::Full(rule) => Some(rule),
            Rule::Mgmt(_) => None,
        })
    }

    /// Whether both sets of rules give the same result for every export.
    fn ask_as(&self, other: &Rules) -> bool {
        let same = |(one, other): (&Rule, &Rule)| match (one, other) {
            (Rule::Full(one), Rule::Full(other)) => Arc::ptr_eq(one, other),
            (Rule::Mgmt(one), Rule::Mgmt(other)) => one == other,
            _ => false,
        };
        self.all.len() == other.all.len() && self.all.iter().zip(&other.all).all(same)
    }
}

impl Rule {
    /// The name for `quorate collect accept`. A rule in the short form has the name of its kind.
    fn name(&self) -> Arc<str> {
        match self {
            Rule::Mgmt(rule) => rule.kind().into(),
            Rule::Full(rule) => Arc::clone(&rule.declared.id),
        }
    }

    fn covers(&self, channel: &str, kind: &str) -> bool {
        match self {
            Rule::Mgmt(rule) => channel == DEFAULT_CHANNEL && rule.takes(kind),
            Rule::Full(rule) => {
                let rule = &rule.declared;
                let one = |all: &[String], it: &str| all.iter().any(|one| one == it);
                one(&rule.channels, channel) && one(&rule.kinds, kind)
            }
        }
    }

    fn listens_to(&self, channel: &str) -> bool {
        match self {
            Rule::Mgmt(_) => channel == DEFAULT_CHANNEL,
            Rule::Full(rule) => rule.declared.channels.iter().any(|one| one == channel),
        }
    }
}

/// The data that the helper functions share during one call of [`Collector::step`].
struct Context<'a> {
    me: &'a ThisHost,
    site: &'a OperatorSettings,
    rules: &'a Rules,
    /// The part of the graph file that applies on this host.
    program: &'a Program,
    local: &'a LocalIndex,
    exports: &'a [Arc<Export>],
    applied: &'a [Collected],
    awaited: &'a [AwaitedExport],
    /// See [`Collector::withdrawn`].
    withdrawn: &'a BTreeSet<String>,
    /// See [`Collector::draining`].
    draining: &'a BTreeSet<Address>,
    known: KnownExports,
    now: Duration,
}

static NO_LABELS: LazyLock<BTreeMap<String, String>> = LazyLock::new(BTreeMap::new);

impl<'a> Context<'a> {
    fn new(
        now: Duration,
        input: &Input<'a>,
        program: &'a Program,
        rules: &'a Rules,
        local: &'a LocalIndex,
    ) -> Self {
        let Input { me, site, exports, applied, awaited, known, .. } = *input;
        static NOTHING: BTreeSet<String> = BTreeSet::new();
        static NO_EXPORTS: BTreeSet<Address> = BTreeSet::new();
        Context {
            me,
            site,
            rules,
            program,
            local,
            exports,
            applied,
            awaited,
            withdrawn: &NOTHING,
            draining: &NO_EXPORTS,
            known,
            now,
        }
    }
}

impl Context<'_> {
    /// Decides which exports become resources, and gives a reason for each export that is not
    /// applied. The parameter `judged` contains the verdict of the collect rules on each export.
    /// Also returns the result of each rule that has one, and what the rules hold back.
    fn collect(
        &self,
        judged: &[judgements::Judged],
        kept_templates: &KeptTemplates,
        holds: &mut Holds,
        pending_removals: &mut Vec<Collected>,
    ) -> (Collection, BTreeMap<Arc<str>, RuleResult>, Vec<RuleDelay>) {
        let mut messages = self.rules.messages.clone();
        if let Err(why) = &*self.rules.policy {
            messages.push(Message::unreadable_policy(why));
            let (messages, problems) = messages::split(messages);
            let resources = self.applied.to_vec();
            let edges = order::of(self.rules, &resources);
            let is_withheld = true;
            let collection = Collection {
                resources,
                edges,
                messages,
                problems,
                is_withheld,
                ..Collection::default()
            };
            let held = self.rules.full().map(|rule| (rule.declared.id.clone(), RuleResult::Held));
            return (collection, held.collect(), Vec::new());
        }

        let waits = Waits::of(self, &holds.going_on, &mut messages);
        let mut held_rules = holds.note_lost(self, waits.with_lost_export);
        let lacks_export = !held_rules.is_empty() || !waits.blocked.is_empty();
        let mut delays = Vec::new();
        for (rules, cause) in [
            (&waits.busy, DelayCause::Incoming),
            (&waits.with_outdated_export, DelayCause::OutdatedExport),
            (&held_rules, DelayCause::LostExport),
        ] {
            delays.extend(rules.iter().map(|rule| RuleDelay::new(rule, cause.clone(), self.now)));
        }

        let mut earlier = holds.waiting(self, judged, &mut delays);
        let violations = holds.expect(self, judged, &waits.blocked, &mut earlier, &mut delays);
        let sorted = Sorted::of(self.rules.all.len(), self.me, judged, &earlier);
        let Sorted { mut candidates, mut held, sealed_for_others, unselected, gathered } = sorted;
        let mut guarded = BTreeSet::new();
        for violation in violations.iter().filter(|violation| violation.applied.is_none()) {
            guarded.insert(Arc::clone(violation.rule()));
        }
        // A template may rely on `expect`, as `exports[0]` does.
        let incomplete = &waits.blocked | &guarded;
        let outdated = gather::all(
            self,
            gathered,
            &incomplete,
            kept_templates,
            holds,
            &mut candidates,
            &mut held,
        );
        let mut kept_hosts = KeptHosts::new();
        for violation in &violations {
            violation.enforce(self, &mut candidates, &mut messages);
            if violation.is_reported() {
                kept_hosts.insert(Arc::clone(violation.rule()), violation.kept_hosts.clone());
                held_rules.insert(Arc::clone(violation.rule()));
            }
        }
        last_set::freeze(self, [&held, &unselected], &mut candidates, &mut delays);

        candidates.sort_by(|a, b| (&a.id, &a.from).cmp(&(&b.id, &b.from)));
        let (mut resources, open) = conflicts::settle(self, candidates, &mut held);
        removal::remove(self, &held, &guarded, pending_removals, &mut resources);
        // `held` lists the exports that this host does not apply. A resource might belong to such
        // an export if both have the same kind and the same exporting host. In that case,
        // `removal::remove` may skip the resource's removal. An export that is encrypted for other
        // hosts must not prevent a removal. So add `sealed_for_others` to `held` only after the
        // call.
        held.extend(sealed_for_others);
        let (resources, edges) = order::apply(self, resources, &mut messages);
        messages.extend(held.iter().map(Message::of));
        held.extend(unselected);
        held.sort();
        messages.extend(self.rules.all.iter().filter_map(|rule| match rule {
            Rule::Full(rule) => Message::surprise(rule),
            _ => None,
        }));
        messages.sort();
        messages.dedup();
        let (messages, mut problems) = messages::split(messages);
        problems.held_rules = held_rules.len();
        // A guard that has its earlier exports still manages their files, so a purge is safe.
        let holds_back = lacks_export || !guarded.is_empty();
        let is_withheld = holds_back || open || held.iter().any(HeldExport::may_be_applied);
        let results = self.results(&resources, &waits.busy, &held_rules);
        let collection = Collection {
            resources,
            edges,
            outdated,
            kept_hosts,
            held,
            messages,
            problems,
            is_withheld,
            ..Collection::default()
        };
        (collection, results, delays)
    }

    /// The result of each rule that has read its exports, and is not `busy` with one of them.
    fn results(
        &self,
        resources: &[Collected],
        busy: &BTreeSet<Arc<str>>,
        held: &BTreeSet<Arc<str>>,
    ) -> BTreeMap<Arc<str>, RuleResult> {
        let mut results = BTreeMap::new();
        for rule in self.rules.full().map(|rule| &rule.declared) {
            if !self.known.once || busy.contains(&rule.id) {
                continue;
            }
            let lacks_resource = rule.gather.as_ref().is_some_and(|gather| {
                resources.binary_search_by(|one| one.id.cmp(&gather.id)).is_err()
            });
            let is_held = lacks_resource || held.contains(&rule.id);
            let result = if is_held { RuleResult::Held } else { RuleResult::Applied };
            results.insert(rule.id.clone(), result);
        }
        results
    }

    fn export_at(&self, address: &Address) -> Option<&Arc<Export>> {
        let at = self.exports.binary_search_by(|export| export.address.cmp(address)).ok()?;
        Some(&self.exports[at])
    }

    fn occupied(&self) -> &Occupied {
        self.local.occupied.get_or_init(|| Occupied::of(self.program))
    }

    fn labels_of(&self, host: &HostName) -> &BTreeMap<String, String> {
        self.site.hosts.get(host).map_or(&NO_LABELS, |info| &info.labels)
    }

    /// Whether etcd authentication confirms that the exporting host wrote this export itself.
    fn is_proved(&self, export: &Export) -> bool {
        let info = self.site.hosts.get(&export.address.from);
        info.is_some_and(|info| info.authenticated)
            || self.site.proved.is_some_and(|since| export.revision >= since)
    }
}

#[cfg(test)]
pub(in crate::exports) mod tests;
