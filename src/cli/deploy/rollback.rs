//! `quorate deploy rollback` marks deploys as rolled back, and waits until the hosts have applied
//! the rollback. [`quorate_exchange::deploy::rollback`] explains its steps.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value as Json, json};

use super::collectors::{Collected, Collectors, FinishedStep};
use super::consent::{self, Consent};
use super::undone::Undos;
use super::wait::wait;
use super::{EXIT_HOSTS, Output, exit_code, now_seconds, show};
use crate::cli::flags::{Flag, Shared as _};
use crate::cli::outcome::{CommandResult, Completed};
use crate::cli::request::CommandError;
use crate::colour::Palette;
use crate::fleet::connection::Connected;
use crate::fleet::deploy::check::{Change, Checked, Depth, check};
use crate::fleet::deploy::writer::{Writer, note_outcomes};
use crate::fleet::deploy::{failed, names, secrets};
use crate::fleet::known::Known;
use crate::stderr::tell;
use quorate_base::ident::{HostName, shown};
use quorate_exchange::deploy::collectors::Forecasts;
use quorate_exchange::deploy::consent::ShownCommands;
use quorate_exchange::deploy::progress::HostState;
use quorate_exchange::deploy::rollout::Expectation;
use quorate_exchange::deploy::{DeployRecord, Deploys, RolledBack, Step, rollback};
use quorate_exchange::exchange::acks::Absence;

pub(super) const EXAMPLES: &str = "\
Examples:
  quorate deploy rollback            undo the newest deploy
  quorate deploy rollback --dry-run  show what that would change on each host
  quorate deploy rollback --from 42  undo deploy 42, unless somebody has done so
  quorate deploy rollback --steps 1  take one host back at a time
  quorate deploy rollback 40         undo all deploys after number 40";

#[derive(clap::Args)]
pub(super) struct Options {
    /// The deploy to return to
    #[arg(value_name = "NUMBER")]
    pub(super) to: Option<u64>,
    /// The deploy to take back, which must be the newest one. If it was already rolled back, the
    /// command only finishes the steps of that rollback
    #[arg(long, value_name = "NUMBER")]
    from: Option<u64>,
    /// Go back in steps instead of on all hosts at once. Example: `--steps 1,10%,all`
    ///
    /// Broken hosts go back first and together. The values count the healthy hosts, as for a
    /// deploy. Without `all`, the size of the last step repeats. A step ends when its hosts have
    /// converged or --wait is over, and no failure stops the rollback.
    #[arg(long, value_name = "HOSTS", value_delimiter = ',')]
    pub(super) steps: Vec<Step>,
    /// Only show what the rollback would change on each host
    #[arg(shared = Flag::DryRun, alias = "plan")]
    dry_run: bool,
    /// With --dry-run: also show the changed lines
    #[arg(long, requires = "dry_run")]
    pub(super) diff: bool,
    #[command(flatten)]
    consent: Consent,
}

pub(super) async fn run(
    options: &Options,
    output: &Output,
    connected: &Connected,
) -> CommandResult {
    output.must_wait_if(!options.steps.is_empty())?;
    connected.announce();
    // First choose which deploys to undo. Take the deploy lock only afterwards. Suppose two people
    // run a rollback at the same time, both to undo deploy 7. Both commands choose 7, and the
    // second one fails because the deploys have changed. If each command took the deploy lock
    // before choosing, the second command would see deploy 7 as already undone. It would then undo
    // deploy 6 by mistake.
    let known = Known::read(&*connected.store).await?;
    let unfinished = known.deploys.unfinished_rollback(&known.hosts);
    let newest = known.deploys.newest().map(|(id, _)| id);
    let ids = match options.from {
        Some(from) => known.deploys.roll_back_from(from, options.to),
        // Repeating an interrupted command must not take back a further deploy.
        None if unfinished > newest && (options.to.is_none() || options.to == newest) => {
            Ok(Vec::new())
        }
        None => known.deploys.roll_back(options.to),
    };
    let ids = ids.map_err(failed)?;
    let has_steps_left = |id| known.deploys.get(id).is_some_and(|it| !it.later_steps().is_empty());
    if let Some(from) = options.from.filter(|_| ids.is_empty())
        && !(unfinished.is_some() && has_steps_left(from))
    {
        return Ok(Completed::text(already_done(from, &known, options, output)));
    }

    let rollback = Rollback::check(known, ids, &options.steps, BTreeSet::new(), connected).await?;
    rollback.must_be_exact(options.to)?;
    let Rollback { checked, steps, .. } = &rollback;
    let ids = &rollback.numbers();
    if options.dry_run {
        return Ok(Completed::text(show::rollback_plan(checked, ids, steps, options, output.json)));
    }
    output.must_wait_if(steps.len() > 1)?;
    let mut seen = ShownCommands::default();
    // The record of an interrupted rollback already has the consent for all its steps.
    if !rollback.ids.is_empty() {
        seen = options.consent.obtain(&checked.harms, seen, output).await?;
    }

    let Finished { newest, states, undos, collected } =
        rollback.apply(Reason::Asked(seen), output, connected).await?;
    let mut document = document(ids, newest, &states);
    collected.add_to(&mut document);
    undos.add_to(&mut document);
    consent::add_to(&mut document, &checked.harms);
    let text = if output.json {
        show::document(&document)
    } else {
        undos.text() + &show::states(&states, None, Palette::stdout())
    };
    Ok(Completed::text(text).with_code(exit_code(&states)))
}

fn document(ids: &[u64], newest: Option<u64>, states: &BTreeMap<HostName, HostState>) -> Json {
    json!({"v": 1, "rolled_back": ids, "deploy": newest, "hosts": show::states_json(states)})
}

/// The output if the deploy `from` was rolled back before.
fn already_done(from: u64, known: &Known, options: &Options, output: &Output) -> String {
    if output.json && options.dry_run {
        return show::rollback_plan(&Checked::default(), &[], &[], options, true);
    }
    if output.json {
        let newest = known.deploys.newest().map(|(id, _)| id);
        return show::document(&document(&[], newest, &known.states()));
    }
    let back = known.deploys.get(from).and_then(|record| record.rolled_back.as_ref());
    let by = back.map(|back| shown(&back.by)).unwrap_or_default();
    format!("nothing to do: deploy {from} was already rolled back by {by}\n")
}

/// Why deploys are rolled back.
pub(super) enum Reason {
    /// The user has asked for it, and has seen these commands.
    Asked(ShownCommands),
    /// A step has failed. The rollback is never refused, because the deploy is known to be bad.
    FailedStep,
}

/// The result of a rollback.
pub(super) struct Finished {
    /// The newest remaining deploy.
    newest: Option<u64>,
    pub(super) states: BTreeMap<HostName, HostState>,
    pub(super) undos: Undos,
    collected: Collected,
}

/// A rollback that is checked, but not stored yet.
pub(super) struct Rollback {
    /// The cluster at the time of the check.
    known: Known,
    /// The deploys to take back, the oldest first. Each rollback also finishes the interrupted
    /// ones, and with an empty list, it does only that.
    ids: Vec<u64>,
    checked: Checked,
    /// The hosts that each step adds. Empty if all go back at once.
    steps: Vec<Vec<String>>,
}

impl Rollback {
    /// Computes the changes on each host and the steps, and prints the warnings. `broken` has the
    /// hosts that go back first even if they look healthy.
    pub(super) async fn check(
        known: Known,
        ids: Vec<u64>,
        steps: &[Step],
        broken: BTreeSet<HostName>,
        connected: &Connected,
    ) -> Result<Self, CommandError> {
        let after = known.deploys.with_finished_rollbacks().without(&ids);
        let depth = if steps.is_empty() { Depth::Changes } else { Depth::ChangesAndSteps };
        let change = Change { after: &after, new: None, depth };
        let checked = check(&*connected.store, &known, change).await?;
        tell(&checked.warnings);
        if !checked.mistakes.is_empty() {
            tell(format_args!("warning: the earlier deploy has errors now:\n{}", checked.report));
        }
        // A failure to warn must not prevent a rollback.
        drop(secrets::warn_about_old_keys(&known, &after, &*connected.store).await);
        if after.newest().is_none() {
            tell("warning: no deploy is left, so the hosts manage nothing until the next deploy\n");
        }

        let mut rollback = Rollback { known, ids, checked, steps: Vec::new() };
        if !steps.is_empty() {
            rollback.steps = rollback.order(steps, broken, &after);
        } else if let Some((_, record)) = rollback.continued() {
            rollback.steps = record.later_steps().to_vec();
        }
        Ok(rollback)
    }

    /// The deploy whose interrupted rollback this one only finishes.
    fn continued(&self) -> Option<(u64, &DeployRecord)> {
        let Known { deploys, hosts, .. } = &self.known;
        let id = deploys.unfinished_rollback(hosts).filter(|_| self.ids.is_empty())?;
        Some((id, deploys.get(id)?))
    }

    /// The deploys that the output names.
    fn numbers(&self) -> Vec<u64> {
        self.continued().map_or_else(|| self.ids.clone(), |(id, _)| vec![id])
    }

    fn order(
        &self,
        steps: &[Step],
        mut broken: BTreeSet<HostName>,
        after: &Deploys,
    ) -> Vec<Vec<String>> {
        let Rollback { known, checked, .. } = self;
        let old_failures = checked.old_failures.clone();
        let expected = Expectation { old_failures, ..Expectation::default() };
        let mut returning = BTreeMap::new();
        for name in &checked.hosts {
            let [now, then] = [&known.deploys, after].map(|all| Some(all.of_host(name)?.0));
            if now != then {
                returning
                    .insert(name.clone(), checked.tries.get(name).cloned().unwrap_or_default());
            }
            if rollback::is_broken(name, &known.hosts[name], &known.deploys, &expected) {
                broken.insert(name.clone());
            }
        }

        let order = rollback::order(steps, returning, &broken, &known.hosts);
        if !order.too_old.is_empty() {
            tell(format_args!(
                "warning: the agent on {} is too old to wait for its step, and goes back at once; \
                 see `quorate host upgrade`\n",
                names(&order.too_old)
            ));
        }
        order.steps
    }

    /// Fails unless each host gets the deploy that it had. The user wants to return to `to`.
    fn must_be_exact(&self, to: Option<u64>) -> Result<(), CommandError> {
        let Rollback { known, ids, checked, .. } = self;
        let followers = || known.hosts.iter().filter(|(_, host)| host.follows());
        let deploys = known.deploys.with_finished_rollbacks();
        deploys.check_return(ids, to, followers().map(|(name, _)| name)).map_err(failed)?;

        let after = deploys.without(ids);
        for (name, host) in followers() {
            let Some((id, _)) = after.of_host(name) else { continue };
            let changes = known.deploys.of_host(name).is_some_and(|(now, _)| now != id);
            if checked.damaged.contains(&id) && changes && host.runs() != Some(id) {
                return Err(failed(format!(
                    "cannot roll back: {name} would get deploy {id}, whose files are damaged; \
                     deploy the files that you want, or name another deploy from `quorate deploy \
                     list`"
                )));
            }
        }
        Ok(())
    }

    /// Stores the rollback, and waits for the hosts. Fails if the deploys have changed meanwhile.
    pub(super) async fn apply(
        &self,
        reason: Reason,
        output: &Output,
        connected: &Connected,
    ) -> Result<Finished, CommandError> {
        let start = std::time::Instant::now();
        let numbers = self.numbers();
        let records = Vec::from_iter(numbers.iter().filter_map(|id| self.known.deploys.get(*id)));
        let mut hosts: BTreeSet<HostName> = self.checked.hosts.iter().cloned().collect();
        if let Reason::FailedStep = reason {
            tell(consent::change_lines(&self.checked.harms, Palette::stderr()));
            // The deploy has not waited for the other hosts either.
            let waiting = self.known.deploys.waiting_hosts(&self.known.hosts);
            hosts.retain(|it| records.iter().any(|one| one.is_for(it)) || waiting.contains(&it));
        }
        let mut progress = Progress::new(self, output, connected);
        if self.continued().is_some() {
            // The hosts of the interrupted step may still be restarting their services.
            let waiting = self.known.deploys.waiting_hosts(&self.known.hosts);
            let back = hosts.iter().filter(|host| !waiting.contains(host)).cloned().collect();
            let states = progress.wait(&self.known, &self.known.deploys, &back).await;
            progress.wait_for_collectors(None, &states).await;
        }

        let writer = Writer::lock(&connected.store, &connected.by).await?;
        let marked = self.mark(&writer, &reason, connected).await;
        writer.unlock().await;
        let (mut known, mut after) = marked?;
        output.progress(format_args!("deploy {}  rolled back\n", show::numbers(&numbers)));
        output.progress(show::dropped(&self.checked));
        let newest = after.newest().map(|(id, _)| id);
        let own =
            Vec::from_iter(after.iter().filter(|it| it.1.rolled_back.is_some()).map(|it| it.0));
        note_outcomes(&*connected.store, &known.deploys, &known.states()).await;

        for next in 1..self.steps.len() {
            output.progress(show::rollback_step(&self.steps, next - 1));
            let mut added = hosts.clone();
            added.retain(|host| self.steps[next - 1].contains(&host.to_string()));
            let states = progress.wait(&known, &after, &added).await;
            output.progress(show::states(&states, None, Palette::stderr()));
            progress.wait_for_collectors(Some(&known), &states).await;
            let begun = begin_step(&own, &self.steps[next + 1..], connected).await;
            (known, after) = begun.map_err(|error| interrupted(&numbers, &error))?;
        }
        if self.steps.len() > 1 {
            output.progress(show::rollback_step(&self.steps, self.steps.len() - 1));
        }
        let states = progress.wait(&self.known, &after, &hosts).await;
        if !self.steps.is_empty() {
            progress.wait_for_collectors(Some(&known), &states).await;
        }

        let may_undo = records.iter().any(|record| record.allow_undo.is_some());
        let undos = if may_undo && !output.wait.is_zero() {
            Undos::ask(&hosts, start.elapsed(), connected).await
        } else {
            None
        };
        Ok(Finished {
            newest,
            states,
            undos: undos.unwrap_or_default(),
            collected: progress.collected,
        })
    }

    /// Marks the deploys as rolled back. Returns the cluster before that, and the deploys after it.
    async fn mark(
        &self,
        writer: &Writer,
        reason: &Reason,
        connected: &Connected,
    ) -> Result<(Known, Deploys), CommandError> {
        let known = Known::read(&*connected.store).await?;
        let targets = |all: &Deploys| -> Vec<_> {
            all.active().map(|(id, record)| (id, record.on.clone())).collect()
        };
        if targets(&known.deploys) != targets(&self.known.deploys) {
            let newest = known.deploys.newest().map_or_else(
                || "no deploy is left".to_owned(),
                |(id, newest)| format!("the newest deploy is now {id}, by {}", shown(&newest.by)),
            );
            let why = "somebody else has deployed or rolled back at the same time";
            return Err(failed(format!("{why}; {newest}")));
        }

        let mut seen = match reason {
            Reason::Asked(seen) => seen.clone(),
            Reason::FailedStep => ShownCommands::default(),
        };
        let later = self.steps.get(1..).unwrap_or_default();
        let mut records = known.deploys.keep_waiting(later);
        for (id, record) in known.deploys.iter().filter(|(id, _)| self.ids.contains(id)) {
            let back = RolledBack {
                by: connected.by.clone(),
                at: now_seconds(),
                highest: known.deploys.iter().next_back().map(|(id, _)| id),
                automatic: matches!(reason, Reason::FailedStep),
                undocmds: Some(std::mem::take(&mut seen)),
                later: later.to_vec(),
            };
            records.push((id, DeployRecord { rolled_back: Some(back), ..record.clone() }));
        }
        writer.records(&records).await?;
        let after = known.deploys.with(records);
        Ok((known, after))
    }
}

/// Lets all hosts but those of `later` leave the deploys `ids`. Returns the same as `mark`.
async fn begin_step(
    ids: &[u64],
    later: &[Vec<String>],
    connected: &Connected,
) -> Result<(Known, Deploys), CommandError> {
    let writer = Writer::lock(&connected.store, &connected.by).await?;
    let written = async {
        let known = Known::read(&*connected.store).await?;
        let mut records = known.deploys.keep_waiting(later);
        // Somebody else may have begun another rollback meanwhile.
        records.retain(|(id, _)| ids.contains(id));
        writer.records(&records).await?;
        let after = known.deploys.with(records);
        Ok((known, after))
    };
    let written = written.await;
    writer.unlock().await;
    written
}

fn interrupted(ids: &[u64], error: &CommandError) -> CommandError {
    let command = show::rollback_command(ids.last().copied().unwrap_or_default());
    let sentence = format!("{}; to finish the rollback, run `{command}`", error.sentence);
    CommandError { code: EXIT_HOSTS, sentence }
}

/// Waits for the steps of a rollback. Nothing that it sees stops the rollback.
struct Progress<'a> {
    expected: Expectation,
    collectors: Collectors,
    /// The last outcome on each collecting host.
    collected: Collected,
    output: &'a Output,
    connected: &'a Connected,
}

impl<'a> Progress<'a> {
    fn new(rollback: &Rollback, output: &'a Output, connected: &'a Connected) -> Self {
        let mut expected = Expectation::default();
        for (name, host) in &rollback.known.hosts {
            if !rollback.steps.is_empty() && host.absence() == Some(Absence::Paused) {
                expected.not_awaited.insert(name.clone());
            }
        }
        let collectors = Collectors::with_plan(rollback.checked.collectors.clone());
        Progress { expected, collectors, collected: Collected::default(), output, connected }
    }

    /// A host that is not ready in time delays no later step.
    async fn wait(
        &mut self,
        before: &Known,
        after: &Deploys,
        hosts: &BTreeSet<HostName>,
    ) -> BTreeMap<HostName, HostState> {
        let store = &self.connected.store;
        let states =
            wait(store, (before, after.clone()), hosts, &mut self.expected, self.output.wait).await;
        let late = states.iter().filter(|(_, state)| matches!(state, HostState::Busy(_)));
        self.expected.not_awaited.extend(late.map(|(host, _)| host.clone()));
        states
    }

    async fn wait_for_collectors(
        &mut self,
        before: Option<&Known>,
        hosts: &BTreeMap<HostName, HostState>,
    ) {
        let step = FinishedStep { before, hosts, forecasts: &Forecasts::new() };
        match self.collectors.wait(&self.connected.store, step, self.output.wait, false).await {
            Ok(collected) => {
                self.output.progress(collected.text(hosts));
                self.collected.outcomes.extend(collected.outcomes);
            }
            Err(error) => {
                tell(format_args!(
                    "warning: cannot ask the collecting hosts: {}\n",
                    error.sentence
                ));
            }
        }
    }
}
