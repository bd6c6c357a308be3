//! `quorate deploy rollback` marks deploys as rolled back, and waits until the hosts have applied
//! the rollback.

use serde_json::{Value as Json, json};

use super::console::DeployConsole;
use super::held::{self, Held};
use super::{Approval, EXIT_HOSTS, Output, forecast, outcome, show, steps};
use crate::cli::confirmation;
use crate::cli::flags::{Flag, Shared as _};
use crate::cli::outcome::{CommandResult, Completed};
use quorate_base::colour::Palette;
use quorate_base::ident::shown;
use quorate_exchange::deploys::progress::HostStates;
use quorate_fleet::connection::Connected;
use quorate_fleet::deploy::destructive_text;
use quorate_fleet::deploy::driver::RolloutDriver;
use quorate_fleet::known::Known;
use quorate_fleet::plan::check::Checked;
use quorate_fleet::rollout::steps::Step;
use quorate_fleet::rollout::{
    RollbackRequest, RollbackResult, RolloutGoal, RolloutMachine, RolloutOutcome,
};

pub(super) const EXAMPLES: &str = "\
Examples:
  quorate deploy rollback            return to the previous deploy
  quorate deploy rollback --dry-run  show what that would change on each host
  quorate deploy rollback --from 42  roll back deploy 42, but no other
  quorate deploy rollback --steps 1  roll back one host at a time
  quorate deploy rollback 40         return to deploy 40";

#[derive(clap::Args)]
pub(super) struct Options {
    /// The deploy to return to [default: the previous one]
    #[arg(value_name = "NUMBER")]
    pub(super) to: Option<u64>,
    /// Roll back only this deploy, which must be the newest one. If that deploy was already rolled
    /// back, the command just finishes the remaining steps of that rollback
    #[arg(long, value_name = "NUMBER")]
    from: Option<u64>,
    /// Roll back in steps, such as `1,10%,all`, instead of on all hosts at once
    ///
    /// All broken hosts are rolled back first, at the same time. The values in the list then count
    /// only the healthy hosts, as in `quorate deploy --steps`. If the list does not end with `all`,
    /// the command continues with steps of the same size as the last one. A step ends when its
    /// hosts have applied the earlier deploy, or when --wait expires. The rollback continues even
    /// if a host fails.
    ///
    /// A value can also name hosts, as in --on. If the deploy's own steps named hosts, these hosts
    /// go back last and in the reverse order, even without this flag. To overrule that, name the
    /// hosts here, or pass `all` or `--wait 0`.
    #[arg(long, value_name = "HOSTS", value_delimiter = ',')]
    pub(super) steps: Vec<Step>,
    /// Only show what the rollback would change on each host
    #[arg(shared = Flag::DryRun)]
    dry_run: bool,
    /// With --dry-run: also show the changed lines
    #[arg(long, requires = "dry_run")]
    pub(super) diff: bool,
    #[command(flatten)]
    approval: Approval,
}

pub(super) async fn run(
    options: &Options,
    output: &Output,
    connected: &Connected,
) -> CommandResult {
    output.must_wait_if(!options.steps.is_empty())?;
    connected.announce();
    let known = Known::read(&*connected.store).await?;
    // That code belongs to a rollback that has happened, so it must not cause another one.
    if !options.dry_run && held::confirm_lockouts(&options.approval, &known, connected).await? {
        let known = Known::read(&*connected.store).await?;
        return Ok(Completed::text(current_states(&known, output)));
    }

    let request =
        RollbackRequest { from: options.from, to: options.to, is_dry_run: options.dry_run };
    let steps = steps::resolve_for_rollback(&options.steps, &known, &*connected.store).await?;
    let settings = output.settings(&steps, connected);
    let machine = RolloutMachine::new(RolloutGoal::Rollback(request), settings);
    let mut console =
        DeployConsole { output, connected, approval: &options.approval, deploy: None };
    let mut driver = RolloutDriver::new(connected, known, None);
    match driver.run(machine, &mut console).await.map_err(outcome::error)? {
        RolloutOutcome::AlreadyRolledBack(from) => {
            Ok(Completed::text(already_done(from, &driver.known, options, output)))
        }
        RolloutOutcome::Planned { ids, steps } => {
            let plan = rollback_plan(&driver.checked, &ids, &steps, options, output.json);
            Ok(Completed::text(plan))
        }
        RolloutOutcome::RolledBack(rollback) => {
            Ok(answer(&rollback, &driver.checked, output, connected).await)
        }
        RolloutOutcome::Deployed(_) | RolloutOutcome::TurnedBack(..) => {
            unreachable!("a rollback deploys nothing")
        }
    }
}

async fn answer(
    rollback: &RollbackResult,
    checked: &Checked,
    output: &Output,
    connected: &Connected,
) -> Completed {
    let undos = outcome::undos(rollback, connected).await;
    let held = Held::after(&rollback.states, connected).await;
    let text = if output.json {
        let mut document = document(&rollback.ids, rollback.newest, &rollback.states);
        outcome::add_collectors(&mut document, &rollback.collectors);
        undos.add_to(&mut document);
        confirmation::add_to(&mut document, &checked.harms);
        held.add_to(&mut document);
        show::document(&document)
    } else {
        outcome::rollback_text(rollback, &undos, &held)
    };

    let has_problem =
        rollback.states.values().any(|state| state.is_bad() || state.awaits_operator());
    Completed::text(text).with_code(if has_problem { EXIT_HOSTS } else { 0 })
}

fn document(ids: &[u64], newest: Option<u64>, states: &HostStates) -> Json {
    json!({"v": 1, "rolled_back": ids, "deploy": newest, "hosts": show::states_json(states)})
}

/// The output of a command that has rolled nothing back.
fn current_states(known: &Known, output: &Output) -> String {
    if output.json {
        let newest = known.deploys.newest().map(|(id, _)| id);
        return show::document(&document(&[], newest, &known.states()));
    }
    show::states(&known.states(), None, Palette::stdout())
}

/// The output if the deploy `from` was rolled back before.
fn already_done(from: u64, known: &Known, options: &Options, output: &Output) -> String {
    if output.json && options.dry_run {
        return rollback_plan(&Checked::default(), &[], &[], options, true);
    }
    if output.json {
        return current_states(known, output);
    }
    let back = known.deploys.get(from).and_then(|record| record.rolled_back.as_ref());
    let by = back.map(|back| shown(&back.by)).unwrap_or_default();
    format!("nothing to do: deploy {from} was already rolled back by {by}\n")
}

/// The plan for rolling back the deploys `ids`.
fn rollback_plan(
    checked: &Checked,
    ids: &[u64],
    steps: &[Vec<String>],
    options: &Options,
    json: bool,
) -> String {
    if json {
        let mut document = json!({"v": 1, "rolls_back": ids});
        if !steps.is_empty() {
            document["steps"] = json!(steps);
        }
        return show::plan_document(document, checked, options.diff);
    }
    let groups = show::changes(checked, options.diff, |_| true);
    let mut lines = if groups.is_empty() {
        "nothing would change\n".to_owned()
    } else {
        show::change_lines(&groups, Palette::stdout())
    };
    lines += &destructive_text::change_lines(&checked.harms, Palette::stdout());
    lines += &forecast::lines(checked);
    lines.extend((0..steps.len()).map(|at| show::rollback_step(steps, at)));
    let flags = confirmation::flag(&checked.harms) + &show::steps_flag(&options.steps);
    let from = ids.last().copied().unwrap_or_default();
    let to = options.to.map(|to| format!(" {to}")).unwrap_or_default();
    format!(
        "a rollback of deploy {}:\n{lines}to apply this plan: {}{flags}{to}\n",
        show::numbers(ids),
        show::rollback_command(from)
    )
}
