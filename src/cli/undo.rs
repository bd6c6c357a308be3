//! `quorate undo` lists the undos that wait on a host, and decides about them.

use std::collections::BTreeMap;

use serde_json::json;

use super::flags::{Flag, Shared as _};
use super::outcome::{CommandResult, Completed};
use super::remote::{self, Hosts};
use quorate_exchange::questions::{Decision, Query, WaitingUndo};
use quorate_fleet::ask::plain;

const HELP: &str = "\
Examples:
  quorate undo                    list the undos that wait on this host
  quorate undo --on all           list those of all hosts
  quorate undo --on db1 --apply   run them
  quorate undo --on db1 --forget  drop them, and leave everything in place

This command does not roll back a deploy. For that, use `quorate deploy rollback`.

An undo reverses the changes that a resource has made. If a site has `gone: remove`, each host \
undoes the resources that no longer apply to it. When an undo might be an accident, the host waits \
for your decision. For example, it waits if more than 10 resources would be undone, if a changed \
label caused the removal, or if the undo would lock out the administrators. An empty role file \
also looks like an accident, so write `resources: {}` to empty a role on purpose.

The list also has the held changes of declared resources: a lockout, and a revoked access that a \
rollback would give back. --apply makes these changes. To drop one, change the site.

The list gives the reason for each undo, and includes undos that have failed or are blocked by a \
failure. --apply does not wait for the results, so check them with `quorate events`.

Exit codes:
  0  all hosts have answered
  1  a host has not answered, or another error occurred
  2  invalid command line";

/// Arguments of `undo`.
#[derive(clap::Args)]
#[command(after_help = HELP)]
pub(super) struct Args {
    /// Run the listed undos
    #[arg(long, conflicts_with = "forget")]
    apply: bool,
    /// Drop the listed undos, and leave the host as it is
    #[arg(long)]
    forget: bool,
    #[arg(shared = Flag::Json)]
    json: bool,
    #[command(flatten)]
    hosts: Hosts,
}

/// The lines for one host: a heading for each state, and its resources below.
fn lines(undos: &[WaitingUndo], decision: Option<Decision>) -> Vec<String> {
    if undos.is_empty() {
        return vec!["no undo is held".to_owned()];
    }
    let mut groups: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for WaitingUndo { resource, held, plan, is_declared, .. } in undos {
        let heading = match (decision, held) {
            (Some(Decision::Forget), _) if *is_declared => {
                "still held, because the site declares this; change the site:".to_owned()
            }
            (Some(_), _) if *is_declared => "applying:".to_owned(),
            (Some(Decision::Apply | Decision::LockOut), _) => "undoing:".to_owned(),
            (Some(Decision::Forget), _) => "left in place:".to_owned(),
            (None, Some(why)) => format!("held, because {why}:"),
            (None, None) => "not done yet; `quorate status` says why:".to_owned(),
        };
        let line = if decision.is_some() {
            format!("  {resource}")
        } else {
            format!("  {resource}: {plan}")
        };
        groups.entry(heading).or_default().push(line);
    }
    let lines = groups.into_iter().flat_map(|(heading, rest)| [heading].into_iter().chain(rest));
    lines.map(|line| plain(&line)).collect()
}

/// What the operator can do next. `--apply` cannot hurry an undo that is not held.
fn advice<'u>(undos: impl Iterator<Item = &'u WaitingUndo>, decision: Option<Decision>) -> &'u str {
    let is_any_held = undos.map(|undo| undo.held.is_some()).max();
    match is_any_held.filter(|_| decision.is_none()) {
        Some(true) => "to decide, add --apply or --forget\n",
        Some(false) => "to leave these in place instead, add --forget\n",
        None => "",
    }
}

/// Runs `undo`.
pub(super) fn run(args: &Args) -> CommandResult {
    let decision =
        args.apply.then_some(Decision::Apply).or(args.forget.then_some(Decision::Forget));
    let query = Query::Undo(decision);
    if args.hosts.on.is_empty() {
        let undos: Vec<WaitingUndo> = args.hosts.ask_local(query)?;
        if args.json {
            return Completed::json(&json!({"v": 1, "undos": undos}));
        }
        let text = lines(&undos, decision).join("\n") + "\n" + advice(undos.iter(), decision);
        return Ok(Completed::text(text));
    }
    let answers = args.hosts.ask::<Vec<WaitingUndo>>(&query)?;
    let text = if args.json {
        format!("{}\n", json!({"v": 1, "hosts": remote::entries(&answers, "undos")}))
    } else {
        let lists = answers
            .iter()
            .filter_map(|(host, it)| Some((host, lines(it.as_ref().ok()?, decision))));
        let next = advice(answers.values().flatten().flatten(), decision);
        remote::blocks(lists) + &remote::unanswered(&answers) + next
    };
    Ok(Completed::text(text).failed_if(answers.values().any(Result::is_err)))
}
