//! Evaluates the uses of mcl roles. A use is evaluated again only if something that it has read has
//! changed. After an error, and while it waits for an answer, it keeps its last good result.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::items::{self, Built, Kept};
use super::script::Script;
use super::world::{HostWorld, Seen};
use crate::expand::expanded::{self, Expanded, Item, ItemResult};
use crate::expand::filler::Context;
use crate::expand::resource;
use crate::mcl::{Answer, Query};
use quorate_base::diag::{Diagnostic, Sources, Span};
use quorate_template::Work;

pub type Answers = BTreeMap<Query, Answer>;
/// Each query with its name in messages.
pub type Queries = BTreeMap<Query, String>;

/// What an expansion is for, beyond what its host says.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum Mode {
    #[default]
    Usual,
    /// A preview that is compared with another one, so what it leaves out must show too.
    Plan,
    /// A preview on the host itself, whose resources are checked.
    DryRun,
}

/// The part of a [`crate::expand::Memo`] for mcl.
#[derive(Default)]
pub struct Uses {
    pub mode: Mode,
    pub answers: Arc<Answers>,
    /// What the last expansion has asked.
    pub queries: Queries,
    /// By their keys in the memo.
    all: BTreeMap<String, Use>,
    /// The good results from before a reload or a deploy, by the names of their uses.
    inherited: BTreeMap<String, Good>,
}

/// A result that was part of a program.
#[derive(Clone)]
struct Good {
    result: Arc<Expanded>,
    /// Identifies the files and the inputs of the use.
    version: u64,
    /// They go on as long as the result is kept, so that they start only once.
    commands: Queries,
}

#[derive(Default)]
struct Use {
    name: String,
    files: Vec<Span>,
    seen: Seen,
    built: Built,
    kept: Kept,
    /// What the last evaluation gave.
    evaluated: Option<Arc<Expanded>>,
    /// Why that does not fit into the program of the host.
    rejection: Option<Diagnostic>,
    /// Only the host itself keeps it.
    good: Option<Good>,
    /// See [`Good::version`].
    version: u64,
    is_visited: bool,
}

impl Use {
    fn awaited(&self) -> Option<&String> {
        self.seen.queries.values().find(|(_, answer)| answer.is_none()).map(|(name, _)| name)
    }

    /// The evaluated result, if it is whole and has not been part of a program yet.
    fn candidate(&self) -> Option<&Arc<Expanded>> {
        let is_placed = self.is_visited && self.rejection.is_none() && self.awaited().is_none();
        let is_new = |new| !self.good.as_ref().is_some_and(|good| Arc::ptr_eq(&good.result, new));
        self.evaluated.as_ref().filter(|new| is_placed && new.error().is_none() && is_new(new))
    }
}

impl Uses {
    /// Takes over the results of the site that this one replaces.
    pub fn inherit(&mut self, old: &Uses) {
        let visited = old.all.values().filter(|it| it.is_visited);
        let result = |it: &Use| Some((it.name.clone(), it.good.clone()?));
        self.inherited = visited.filter_map(result).collect::<BTreeMap<_, _>>();
    }

    /// Whether a use waits for its first result, although it had one in the replaced site.
    pub fn would_interrupt(&self) -> bool {
        let waits = |it: &&Use| it.is_visited && it.good.is_none() && it.awaited().is_some();
        self.all.values().filter(waits).any(|it| self.inherited.contains_key(&it.name))
    }

    /// The names of the queries that had no answer in the last expansion.
    pub fn awaited(&self) -> Vec<String> {
        self.queries
            .iter()
            .filter(|(query, _)| !self.answers.contains_key(query))
            .map(|(_, name)| name.clone())
            .collect()
    }

    #[cfg(test)]
    pub(in crate::expand) fn kept_statements(&self) -> usize {
        self.all.values().map(|it| it.kept.len()).sum()
    }

    pub(in crate::expand) fn begin_walk(&mut self) {
        self.queries.clear();
        self.all.values_mut().for_each(|it| it.is_visited = false);
    }

    /// Some errors show only in the whole program, such as a cycle. Fails the uses whose new result
    /// has such an error, if they can recover or go back. Returns whether there are any.
    pub(in crate::expand) fn reject_new_results(&mut self, findings: &[Diagnostic]) -> bool {
        let mut is_any = false;
        for one in self.all.values_mut().filter(|it| it.candidate().is_some()) {
            let is_own = |span: &Span| {
                one.files.iter().any(|file| (file.start..=file.end).contains(&span.start))
            };
            let concerns = |found: &&Diagnostic| {
                is_own(&found.span) || found.related.iter().any(|it| is_own(&it.0))
            };
            if one.good.is_some() || !one.seen.queries.is_empty() {
                one.rejection = findings.iter().filter(|it| it.is_error()).find(concerns).cloned();
                is_any |= one.rejection.is_some();
            }
        }
        is_any
    }

    /// Ends an expansion on a host. If it `has_program`, its results are the good ones.
    pub(in crate::expand) fn finish_expansion(&mut self, has_program: bool) {
        self.all.retain(|_, it| it.is_visited || !has_program);
        for one in self.all.values_mut() {
            let waits =
                |it: &Item| matches!(&it.result, ItemResult::Resource(spec) if spec.is_stand_in());
            if let Some(new) =
                one.candidate().filter(|it| has_program && !it.items.own.iter().any(waits))
            {
                let commands =
                    one.seen.queries.iter().filter(|(query, _)| matches!(query, Query::Command(_)));
                let commands = commands
                    .map(|(query, (name, _))| (query.clone(), name.clone()))
                    .collect::<BTreeMap<_, _>>();
                one.good = Some(Good { result: new.clone(), version: one.version, commands });
                self.inherited.remove(&one.name);
            }
            one.rejection = None;
        }
    }

    /// The result of one use. `key` identifies it in the memo, and `name` across reloads.
    pub(in crate::expand) fn expand(
        &mut self,
        script: &Script,
        (key, name): (&str, String),
        context: Context<'_>,
        work: &mut Work,
    ) -> Arc<Expanded> {
        let context =
            Context { is_preview: context.is_preview || self.mode == Mode::DryRun, ..context };
        let new = || Use { name, files: script.program.files().collect(), ..Use::default() };
        let one = self.all.entry(key.to_owned()).or_insert_with(new);
        one.is_visited = true;
        let has_same_inputs =
            one.seen.inputs.iter().all(|(read, input)| context.scope.input(read) == *input);
        let has_same_answers = one
            .seen
            .queries
            .iter()
            .all(|(query, (_, old))| self.answers.get(query) == old.as_ref());
        if !has_same_inputs {
            one.kept.clear();
        }
        let is_same = has_same_inputs && has_same_answers;
        let evaluated = one.evaluated.take().filter(|_| is_same).unwrap_or_else(|| {
            let mut seen = std::mem::take(&mut one.seen);
            seen.queries.clear();
            // What the kept statements have read still counts.
            if one.kept.is_empty() {
                seen = Seen::default();
            }
            let (converted, taints) = Default::default();
            let mut world = HostWorld {
                script,
                context,
                answers: &self.answers,
                queries: &mut self.queries,
                seen,
                converted,
                taints,
            };
            let earlier = (&mut one.built, &mut one.kept);
            let result =
                work.share(|work| items::of(&mut world, (&one.name, self.mode), earlier, work));
            one.version = if context.is_preview { 0 } else { script.version(context.scope) };
            one.seen = world.seen;
            Arc::new(result)
        });
        one.evaluated = Some(evaluated.clone());
        self.queries.extend(
            one.seen.queries.iter().map(|(query, (name, _))| (query.clone(), name.clone())),
        );

        let sources = context.scope.sources;
        let error =
            evaluated.error().or(one.rejection.as_ref()).map(|it| expanded::one_line(it, sources));
        let awaited = one.awaited().filter(|_| !context.is_preview);
        let Some(why) = error.clone().or_else(|| Some(format!("it waits for {}", awaited?))) else {
            return evaluated;
        };
        // A rollout must see that a changed role fails. A lone program has no rollout.
        if one.good.is_none() && error.is_some() {
            let fits = |old: &&Good| old.version == one.version || one.name.is_empty();
            one.good = self.inherited.get(&one.name).filter(fits).cloned();
        }
        self.queries.extend(one.good.iter().flat_map(|good| good.commands.clone()));
        let findings = evaluated.findings.iter().chain(&one.rejection).cloned().collect();
        Arc::new(match &one.good {
            Some(good) => {
                Expanded { findings, fallback_error: error, ..Expanded::clone(&good.result) }
            }
            None => Expanded { findings, ..stand_in(script, &why, error.is_none(), sources) },
        })
    }
}

fn stand_in(script: &Script, why: &str, waits: bool, sources: &Sources) -> Expanded {
    let span = script.program.span();
    let mut spec = resource::bare_noop(sources.place(span), span);
    resource::stand_in(&mut spec, Some(why), waits);
    Expanded::of(vec![Item { links: script.successors(), ..Item::new(ItemResult::Failure(spec)) }])
}
