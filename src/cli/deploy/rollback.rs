//! `quorate deploy rollback` marks deploys as rolled back, and waits until the hosts have applied
//! the rollback.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value as Json, json};

use super::consent::{self, Consent};
use super::undone::Undos;
use super::wait::wait;
use super::writer::{Writer, note_failures};
use super::{Output, exit_code, now_seconds, show};
use crate::cli::outcome::{CommandResult, Completed};
use crate::cli::request::CommandError;
use crate::fleet::connection::Connected;
use crate::fleet::deploy::check::{Change, Checked, Depth, check};
use crate::fleet::deploy::{failed, secrets};
use crate::fleet::known::Known;
use crate::stderr::tell;
use quorate_base::ident::{HostName, shown};
use quorate_exchange::deploy::consent::ShownCommands;
use quorate_exchange::deploy::progress::HostState;
use quorate_exchange::deploy::rollout::Expectation;
use quorate_exchange::deploy::{DeployRecord, Deploys, RolledBack};

pub(super) const EXAMPLES: &str = "\
Examples:
  quorate deploy rollback            undo the newest deploy
  quorate deploy rollback --plan     show what that would change on each host
  quorate deploy rollback --from 42  undo deploy 42, unless somebody has done so
  quorate deploy rollback 40         undo all deploys after number 40";

#[derive(clap::Args)]
pub(super) struct Options {
    /// The deploy to return to
    #[arg(value_name = "NUMBER")]
    pub(super) to: Option<u64>,
    /// The deploy to take back, which must be the newest one. If it was already rolled back, the
    /// command changes nothing
    #[arg(long, value_name = "NUMBER")]
    from: Option<u64>,
    /// Only show what the rollback would change on each host
    #[arg(long)]
    plan: bool,
    /// With --plan: also show the changed lines
    #[arg(long, requires = "plan")]
    pub(super) diff: bool,
    #[command(flatten)]
    consent: Consent,
}

pub(super) async fn run(
    options: &Options,
    output: &Output,
    connected: &Connected,
) -> CommandResult {
    connected.announce();
    // First choose which deploys to undo. Take the deploy lock only afterwards. Suppose two people
    // run a rollback at the same time, both to undo deploy 7. Both commands choose 7, and the
    // second one fails because the deploys have changed. If each command took the deploy lock
    // before choosing, the second command would see deploy 7 as already undone. It would then undo
    // deploy 6 by mistake.
    let known = Known::read(&*connected.store).await?;
    let ids = match options.from {
        Some(from) => known.deploys.roll_back_from(from, options.to),
        None => known.deploys.roll_back(options.to),
    };
    let ids = ids.map_err(failed)?;
    if let Some(from) = options.from.filter(|_| ids.is_empty()) {
        return Ok(Completed::text(already_done(from, &known, options, output)));
    }

    let rollback = Rollback::check(known, ids, connected).await?;
    rollback.must_be_exact(options.to)?;
    let Rollback { ids, checked, .. } = &rollback;
    if options.plan {
        return Ok(Completed::text(show::rollback_plan(checked, ids, options, output.json)));
    }
    let seen = options.consent.obtain(&checked.commands, ShownCommands::default(), output).await?;

    let Finished { newest, states, undos } =
        rollback.apply(Reason::Asked(seen), output, connected).await?;
    let mut document = document(ids, newest, &states);
    undos.add_to(&mut document);
    consent::add_to(&mut document, &checked.commands);
    let text = if output.json {
        show::document(&document)
    } else {
        undos.text() + &show::states(&states, None)
    };
    Ok(Completed::text(text).with_code(exit_code(&states)))
}

fn document(ids: &[u64], newest: Option<u64>, states: &BTreeMap<HostName, HostState>) -> Json {
    json!({"v": 1, "rolled_back": ids, "deploy": newest, "hosts": show::states_json(states)})
}

/// The output if the deploy `from` was rolled back before.
fn already_done(from: u64, known: &Known, options: &Options, output: &Output) -> String {
    if output.json && options.plan {
        return show::rollback_plan(&Checked::default(), &[], options, true);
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
}

/// A rollback that is checked, but not stored yet.
pub(super) struct Rollback {
    /// The cluster at the time of the check.
    known: Known,
    /// The deploys to take back, the oldest first.
    ids: Vec<u64>,
    checked: Checked,
}

impl Rollback {
    /// Computes the changes on each host, and prints the warnings.
    pub(super) async fn check(
        known: Known,
        ids: Vec<u64>,
        connected: &Connected,
    ) -> Result<Self, CommandError> {
        let after = known.deploys.without(&ids);
        let change = Change { after: &after, new: None, depth: Depth::Changes };
        let checked = check(&*connected.store, &known, change).await?;
        tell(&checked.warnings);
        if !checked.mistakes.is_empty() {
            tell(format_args!("warning: the earlier deploy has errors now:\n{}", checked.report));
        }
        Ok(Rollback { known, ids, checked })
    }

    /// Fails unless each host gets the deploy that it had. The user wants to return to `to`.
    fn must_be_exact(&self, to: Option<u64>) -> Result<(), CommandError> {
        let Rollback { known, ids, checked } = self;
        let followers = || known.hosts.iter().filter(|(_, host)| host.follows());
        known.deploys.check_return(ids, to, followers().map(|(name, _)| name)).map_err(failed)?;

        let after = known.deploys.without(ids);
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
        let writer = Writer::lock(&connected.store, &connected.by).await?;
        let marked = self.mark(&writer, &reason, connected).await;
        writer.unlock().await;
        let (known, after) = marked?;

        // The rollback is stored, so a failure to warn must not end the command.
        drop(secrets::warn_about_old_keys(&known, &after, &*connected.store).await);
        output.progress(format_args!("deploy {}  rolled back\n", show::numbers(&self.ids)));
        output.progress(show::dropped(&self.checked));
        let newest = after.newest().map(|(id, _)| id);
        if newest.is_none() {
            tell("warning: no deploy is left, so the hosts manage nothing until the next deploy\n");
        }

        let records: Vec<&DeployRecord> =
            self.ids.iter().filter_map(|id| known.deploys.get(*id)).collect();
        let mut hosts: BTreeSet<HostName> = self.checked.hosts.iter().cloned().collect();
        if let Reason::FailedStep = reason {
            // The deploy has not waited for the other hosts either.
            hosts.retain(|host| records.iter().any(|record| record.is_for(host)));
        }
        let states = wait(
            &connected.store,
            (&known, after),
            &hosts,
            &Expectation::default(),
            output.limit(),
        )
        .await;
        note_failures(&*connected.store, &known.deploys, &known.states()).await;
        let may_undo = records.iter().any(|record| record.allow_undo.is_some());
        let undos = if may_undo && output.wait > 0 {
            Undos::ask(&hosts, start.elapsed(), connected).await
        } else {
            None
        };
        Ok(Finished { newest, states, undos: undos.unwrap_or_default() })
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
        let mut records = Vec::new();
        for (id, record) in known.deploys.iter().filter(|(id, _)| self.ids.contains(id)) {
            let back = RolledBack {
                by: connected.by.clone(),
                at: now_seconds(),
                highest: known.deploys.iter().next_back().map(|(id, _)| id),
                automatic: matches!(reason, Reason::FailedStep),
                undocmds: Some(std::mem::take(&mut seen)),
            };
            records.push((id, DeployRecord { rolled_back: Some(back), ..record.clone() }));
        }
        writer.records(&records).await?;
        let after = known.deploys.with(records);
        Ok((known, after))
    }
}
