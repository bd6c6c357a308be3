//! Words the messages that the membership state machine selects for the status and the log.

use crate::etcd::log::Class;
use crate::membership::{Follows, Wording};
use crate::runtime::Context;

/// Returns the message that `wording` selects. `event_message` came with the last event.
pub(super) fn render(
    agent: &Context,
    wording: Wording,
    event_message: Option<&str>,
) -> Option<String> {
    match wording {
        Wording::Nothing => None,
        Wording::Text(text) => Some(text.into()),
        Wording::EventMessage => match &agent.etcd.missing {
            // The store may be unavailable only because this member's etcd cannot run.
            Some(missing) if agent.folder.identity().member.is_some() => {
                event_message.map(|message| format!("{message}; {missing}"))
            }
            _ => event_message.map(Into::into),
        },
        Wording::NoEtcd => agent.etcd.missing.clone(),
        Wording::RepairNeeded { class, times } => {
            Some(ask_for_repair(agent, event_message.unwrap_or_default(), class, times))
        }
    }
}

/// Tells the operator what to do about an etcd that has failed `times` times with `error`.
fn ask_for_repair(agent: &Context, error: &str, class: Option<Class>, times: u32) -> String {
    let error = match (class, &agent.etcd.program) {
        (Some(Class::Version), Some(etcd)) => {
            format!("etcd {} cannot join this cluster. {error}", etcd.version)
        }
        _ => error.to_owned(),
    };
    let count = if times > 1 { format!(" etcd has failed {times} times.") } else { String::new() };
    let log = agent.folder.path().join("etcd.log");

    if matches!(class, Some(Class::Disk | Class::Amnesia | Class::Panic)) {
        return format!(
            "{error}.{count} The etcd data is unchanged, but probably damaged; see {}. \
             Start the other voters, or run `quorate cluster snapshot restore FILE`.",
            log.display()
        );
    }
    format!(
        "{error}.{count} The etcd data is unchanged. Fix the error shown in {}, then \
         restart the agent or wait for the next retry.",
        log.display()
    )
}

/// Logs a failure, together with the agent's next step.
pub(super) fn log_failure(why: &str, next_step: Follows) {
    match next_step {
        Follows::CreateAgain => {
            tracing::warn!("this host failed to create the cluster and will start over: {why}");
        }
        Follows::AskAgain => tracing::warn!("this host failed to join and will try again: {why}"),
        Follows::BecomeSpare => {
            tracing::warn!(
                "this host cannot join now, because its list of members is outdated: {why}"
            );
        }
        Follows::GiveUp => {
            tracing::error!("this host will try to rejoin as a new member, because {why}");
        }
    }
}
