//! Prints the progress of a deploy or a rollback.

use std::io::IsTerminal as _;
use std::time::Duration;

use super::{Output, advice, forecast, outcome, show};
use quorate_base::colour::Palette;
use quorate_base::ident::{HostName, shown};
use quorate_base::stderr::tell;
use quorate_exchange::deploys::progress::grouped;
use quorate_fleet::ask::plain;
use quorate_fleet::deploy::{destructive_text, names};
use quorate_fleet::plan::check::Checked;
use quorate_fleet::rollout::{RolloutExcuse, RolloutProgress};
use quorate_kinds::risk::{Trigger, needs_confirmation};

/// A log names the awaited hosts only after this time. A usual deploy then prints the same on a
/// slow machine.
const QUIET_TIME_IN_LOGS: Duration = Duration::from_mins(3);

pub(super) fn quiet_time() -> Duration {
    if std::io::stderr().is_terminal() { Duration::ZERO } else { QUIET_TIME_IN_LOGS }
}

/// Warnings and waits are printed with `--json` too.
pub(super) fn print(progress: RolloutProgress, checked: &Checked, output: &Output) {
    let palette = Palette::stderr();
    match progress {
        RolloutProgress::Excused(excuses) => tell(excuse_lines(excuses)),
        RolloutProgress::Untried(hosts) => tell(format_args!(
            "warning: no step can try the changes for {}: an offline or paused host applies them \
             when it returns\n",
            names(&hosts)
        )),
        RolloutProgress::NoWayBack(target) => tell(format_args!(
            "warning: a failed step will not be rolled back, because {}; this deploy then stays \
             on the hosts that it has reached\n",
            advice::finding(&target)
        )),
        RolloutProgress::StepForward { number, count, on } => {
            let hosts = on.map_or_else(|| "all hosts".to_owned(), |on| on.join(", "));
            output.progress(format_args!("step {number}/{count}  {hosts}\n"));
        }
        RolloutProgress::Stored { id, is_new: true } => {
            output.progress(format_args!("deploy {id}  stored\n"));
        }
        RolloutProgress::Stored { id, is_new: false } => {
            output.progress(format_args!("nothing to deploy: deploy {id} has the same content\n"));
        }
        RolloutProgress::WatchingHealth(time) => {
            output.progress(format_args!("watching  the hosts' health for {} s\n", time.as_secs()));
        }
        RolloutProgress::StepEnded(result) => {
            output.progress(outcome::deploy_text(&result, palette))
        }
        RolloutProgress::FailedDrain(host, text) => {
            tell(format_args!("warning: on {host}: {}\n", plain(&text)));
        }

        RolloutProgress::ReturnsToBroken(from, target) => {
            tell(advice::broken_target_warning(from, &target));
        }
        RolloutProgress::NoDeployLeft => {
            tell("warning: no deploy is left, so the hosts manage nothing until the next deploy\n");
        }
        RolloutProgress::TurningBack(mut harms) => {
            // The hosts hold the other changes, and list them afterwards.
            harms.changes.retain(|it| !needs_confirmation(it.effect, Trigger::FailedStep.into()));
            tell(destructive_text::change_lines(&harms, palette) + &forecast::lines(checked));
        }
        RolloutProgress::MarkedRolledBack(ids) => {
            output.progress(format_args!("deploy {}  rolled back\n", show::numbers(&ids)));
            output.progress(show::dropped(checked));
        }
        RolloutProgress::StepBack { steps, at } => output.progress(show::rollback_step(&steps, at)),
        RolloutProgress::WentBack(states) => output.progress(show::states(&states, None, palette)),
        RolloutProgress::CollectorsWentBack(step) => {
            output.progress(outcome::collector_lines(&step))
        }
        RolloutProgress::CollectorsNotAsked(why) => {
            tell(format_args!("warning: cannot ask the collecting hosts: {why}\n"));
        }

        RolloutProgress::WaitingForHosts { hosts, reason } => {
            tell(waiting_line(&hosts, reason.as_deref()));
        }
        RolloutProgress::WaitingForCollectors { hosts, is_delayed_by_rule } => {
            let why = if is_delayed_by_rule { ", after the `wait` of a rule" } else { "" };
            tell(format_args!("waiting   for {} to apply the exports{why}\n", hosts.join(", ")));
        }
        RolloutProgress::WaitEnded(limit) => tell(format_args!(
            "waited    {} s, and the hosts go on; see `quorate deploy status`, or pass a longer \
             --wait\n",
            limit.as_secs()
        )),
    }
}

/// Names the hosts that have not finished, with the reason that one of them gives.
fn waiting_line(hosts: &[String], reason: Option<&str>) -> String {
    match reason {
        Some(reason) => format!("waiting   for {}: {}\n", hosts.join(", "), plain(reason)),
        None => format!("waiting   for {}\n", hosts.join(", ")),
    }
}

fn excuse_lines(excuses: Vec<(HostName, RolloutExcuse)>) -> String {
    let mut rows = Vec::new();
    for (host, excuse) in excuses {
        let text = match excuse {
            RolloutExcuse::Paused(pause) => format!("{pause}; the steps do not wait for that"),
            RolloutExcuse::Unhealthy => {
                "a service is already unhealthy; that alone causes no rollback".to_owned()
            }
            RolloutExcuse::OldFailure(name) => {
                format!(
                    "{} already fails without this deploy, and causes no rollback",
                    shown(&name)
                )
            }
        };
        rows.push((host.to_string(), text));
    }
    let line = |(hosts, text)| format!("warning: on {hosts}: {text}\n");
    grouped(rows).into_iter().map(line).collect()
}
