//! The texts for the end of a step, a deploy or a rollback, and for a rollout that has stopped.

use serde_json::{Value as Json, json};

use super::held::Held;
use super::undone::Undos;
use super::{EXIT_HOSTS, advice, show};
use crate::cli::remote;
use quorate_base::colour::Palette;
use quorate_base::ident::shown;
use quorate_fleet::CommandError;
use quorate_fleet::connection::Connected;
use quorate_fleet::deploy::source::shown_path;
use quorate_fleet::deploy::{NOTHING_DEPLOYED, failed, inquiry, names};
use quorate_fleet::rollout::{
    CollectorOutcomes, DeployResult, RollbackResult, RolloutError, StepResult, StopCause,
};

const OVERTAKEN: &str = "somebody else has deployed or rolled back at the same time";

/// The lines for the last step so far.
pub(super) fn deploy_text(result: &DeployResult, palette: Palette) -> String {
    let step = &result.last_step;
    let errors = step.errors.iter().map(|(host, text)| (host, text.clone()));
    let stopped = "the change has failed here, so its rollout to the other hosts is halted";
    show::states(&step.states, Some(result.id), palette)
        + &remote::lines(step.stopping.iter().map(|host| (host, stopped.to_owned())))
        + &collector_lines(step)
        + &remote::lines(errors)
}

/// The lines for the collecting hosts about which the step's states do not say enough.
pub(super) fn collector_lines(step: &StepResult) -> String {
    let mut lines = Vec::new();
    for (host, outcome) in &step.collectors {
        if outcome.fails_step() || !step.states.contains_key(host) {
            lines.push((host, outcome.text()));
        }
    }
    remote::lines(lines)
}

pub(super) fn add_collectors(document: &mut Json, outcomes: &CollectorOutcomes) {
    let mut entries = Vec::new();
    for (host, outcome) in outcomes {
        entries
            .push(json!({"host": host.as_str(), "state": outcome.word(), "text": outcome.text()}));
    }
    if !entries.is_empty() {
        document["collectors"] = entries.into();
    }
}

/// The rollback is over, so a failure to learn its undos is no error.
pub(super) async fn undos(rollback: &RollbackResult, connected: &Connected) -> Undos {
    Undos(inquiry::undos(rollback, connected).await.unwrap_or_default())
}

pub(super) fn rollback_text(rollback: &RollbackResult, undos: &Undos, held: &Held) -> String {
    let from = rollback.ids.last().copied().unwrap_or_default();
    undos.text()
        + &held.text()
        + &show::states(&rollback.states, None, Palette::stdout())
        + &held.advice(&format!("`{}`", show::rollback_command(from)))
}

pub(super) fn steps_need_wait() -> CommandError {
    CommandError::usage(
        "--steps cannot be used with --wait 0, because each step must wait for its hosts",
    )
}

/// Says why a rollout has stopped, and how to go on with what it has stored.
pub(super) fn error(stopped: RolloutError) -> CommandError {
    let mut error = cause(stopped.cause);
    if let Some(id) = stopped.unfinished_rollback {
        let command = show::rollback_command(id);
        error.sentence += &format!("; to finish the rollback, run `{command}`");
        error.code = EXIT_HOSTS;
    }
    if let Some(id) = stopped.unfinished_deploy {
        let why = error.sentence.trim_end_matches(NOTHING_DEPLOYED);
        let next = "`quorate deploy status` shows which hosts run it";
        error.sentence = format!("deploy {id} is unfinished: {why}; {next}");
        error.code = EXIT_HOSTS;
    }
    error
}

fn cause(cause: StopCause) -> CommandError {
    match cause {
        StopCause::Failed(why) => failed(why),
        StopCause::Refused(why) => failed(why),
        StopCause::RollbackRefused(why) => failed(why),
        StopCause::NoSteps(why) => failed(why),
        StopCause::StepsNeedWait => steps_need_wait(),
        StopCause::NoTurn(hosts) => failed(format!(
            "it is blocked on {}; nothing was rolled back, so repeat the command to continue once \
             that has ended",
            names(&hosts)
        )),
        StopCause::WrongOrder { waiting, needed } => failed(format!(
            "the turn of {} cannot come before {needed} has the deploy; nothing was rolled back, \
             so repeat the command with {needed} first in --steps",
            names(&waiting)
        )),
        StopCause::StoppedChange { waiting, failed_on } => failed(format!(
            "it is blocked on {}, because the same change has failed on {}; nothing was rolled \
             back, so deploy a fix",
            names(&waiting),
            shown(&failed_on)
        )),
        StopCause::Offline(hosts) => failed(format!(
            "the agent on {} is offline; start it, or leave out --require-online{NOTHING_DEPLOYED}",
            names(&hosts)
        )),
        StopCause::LostHost(host) => failed(format!(
            "{host} got this deploy in an earlier step and is now offline; run `quorate deploy \
             rollback`, or continue with --on HOST instead of --steps"
        )),
        StopCause::UnseenCommand { host, resource } => {
            changed_cluster(&format!("{host} would now run the `undocmd` of {resource}"))
        }
        StopCause::UnseenHarm { host, subject } => {
            changed_cluster(&format!("{subject} on {host} now needs confirmation"))
        }
        StopCause::DamagedTarget { host, id } => failed(format!(
            "cannot roll back: {host} would get deploy {id}, whose files are damaged; deploy the \
             files that you want, or name another deploy from `quorate deploy list`"
        )),
        StopCause::BrokenTarget(target) => {
            failed(format!("it was not rolled back, because {}", advice::finding(&target)))
        }
        StopCause::DeployOvertaken => failed(OVERTAKEN),
        StopCause::RollbackOvertaken(None) => failed(format!("{OVERTAKEN}; no deploy is left")),
        StopCause::RollbackOvertaken(Some((id, by))) => {
            failed(format!("{OVERTAKEN}; the newest deploy is now {id}, by {}", shown(&by)))
        }
    }
}

fn changed_cluster(news: &str) -> CommandError {
    let news = shown_path(news);
    failed(format!("the cluster has changed, and {news}; read `quorate plan`, and deploy again"))
}
