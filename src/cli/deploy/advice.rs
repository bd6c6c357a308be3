//! Advises a rollback that works as printed: it passes over a broken deploy, and has the code for
//! the changes that need consent.

use super::{forecast, show};
use crate::cli::confirmation;
use quorate_base::colour::Palette;
use quorate_base::ident::{listed, shown};
use quorate_exchange::deploys::health::BrokenTarget;
use quorate_fleet::connection::Connected;
use quorate_fleet::deploy::destructive_text;
use quorate_fleet::known::Known;
use quorate_fleet::plan::check::{ANSWER_LIMIT, Change, Checked, Depth, HostAnswers, check};

/// Says that a deploy is broken.
pub(super) fn finding(target: &BrokenTarget) -> String {
    let hosts = listed(target.hosts.iter().map(|host| shown(host)));
    format!("deploy {} broke a service on {hosts}", target.id)
}

pub(super) fn broken_target_warning(from: u64, target: &BrokenTarget) -> String {
    let instead = match target.last_working {
        Some(to) => {
            let command = show::rollback_command(from);
            format!("deploy {to} is the last that worked, and `{command} {to}` returns to it")
        }
        None => "no earlier deploy has worked".to_owned(),
    };
    format!("warning: {}, and this rollback returns to it; {instead}\n", finding(target))
}

/// The lines that tell how to take back the failed deploy `id`, which stays active.
pub(super) async fn after_failure(id: u64, connected: &Connected) -> String {
    let command = show::rollback_command(id);
    // Without the store, only the preview can tell what a rollback would leave.
    let Ok(known) = Known::read(&*connected.store).await else {
        return format!(
            "deploy {id} stays active; to preview a rollback, run `{command} --dry-run`\n"
        );
    };

    let (purpose, to) = match BrokenTarget::of(&[id], &known.deploys, &known.hosts) {
        None => ("; to undo it".to_owned(), None),
        Some(target) => {
            let because = format!(", because {}", finding(&target));
            let Some(to) = target.last_working else {
                return format!(
                    "deploy {id} stays active{because}; no earlier deploy has worked, so deploy a \
                     fix\n"
                );
            };
            (format!("{because}; to return to deploy {to}, the last that worked"), Some(to))
        }
    };

    let mut lines = String::new();
    let mut flag = String::new();
    if let Some(checked) = check_rollback(id, to, &known, connected).await
        && checked.harms.need_consent()
    {
        lines += "the rollback below needs confirmation:\n";
        lines += &destructive_text::all_lines(&checked.harms, Palette::stdout());
        lines += &forecast::lines(&checked);
        flag = confirmation::flag(&checked.harms);
    }
    let (emptied, is_only_deploy) = emptied_hosts(id, to, &known);
    let target = to.map(|to| format!(" {to}")).unwrap_or_default();
    let rollback = format!("{command}{flag}{target}");
    if is_only_deploy {
        return format!(
            "{lines}deploy {id} stays active; fix the cause, and then deploy again, or run \
             `quorate retry --on all`\n\
             there is no earlier deploy, so the hosts would manage nothing if you run \
             `{rollback}`\n"
        );
    }
    if !emptied.is_empty() {
        let hosts = listed(emptied.iter().map(|host| shown(host)));
        lines +=
            &format!("{hosts} had no earlier deploy, and would manage nothing after a rollback\n");
    }
    format!("{lines}deploy {id} stays active{purpose}, run `{rollback}`\n")
}

/// The hosts that have a deploy now, and would have none after the rollback. Also says whether no
/// deploy would be left at all.
fn emptied_hosts(from: u64, to: Option<u64>, known: &Known) -> (Vec<&str>, bool) {
    let ids = known.deploys.roll_back_from(from, to).unwrap_or_default();
    let after = known.deploys.with_finished_rollbacks().without(&ids);
    let mut emptied = Vec::new();
    for (name, host) in &known.hosts {
        if host.follows() && known.deploys.of_host(name).is_some() && after.of_host(name).is_none()
        {
            emptied.push(name.as_str());
        }
    }
    (emptied, after.newest().is_none())
}

/// Asks the hosts, as the rollback itself does. Only they know what was there before.
async fn check_rollback(
    from: u64,
    to: Option<u64>,
    known: &Known,
    connected: &Connected,
) -> Option<Checked> {
    let ids = known.deploys.roll_back_from(from, to).ok()?;
    let after = known.deploys.with_finished_rollbacks().without(&ids);
    let change = Change::new(&after, None, Depth::Changes);
    let store = &*connected.store;
    let mut checked = check(store, known, change).await.ok()?;
    let answers = HostAnswers::ask(store, known, &checked, (&after, None), ANSWER_LIMIT).await;
    checked.take_answers(&answers);
    Some(checked)
}
