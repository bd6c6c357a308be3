//! `quorate plan --live` lets the hosts make a dry run, and prints what differs.

use std::collections::BTreeMap;
use std::time::Duration;

use super::show;
use crate::cli::outcome::{CommandResult, Completed};
use crate::cli::{EXIT_FAILED, remote};
use quorate_base::colour::{Palette, Tone};
use quorate_base::ident::{HostName, counted};
use quorate_exchange::deploys::Directory;
use quorate_exchange::deploys::progress::KnownHost;
use quorate_exchange::questions::{Difference, Query};
use quorate_fleet::ask::{self, plain};
use quorate_fleet::connection::Connected;
use quorate_fleet::deploy::failed;

/// Adds the results of the dry runs to the output `plan`. The exit code is 1 if one is missing.
pub(super) async fn add_to(
    plan: String,
    (json, diff): (bool, bool),
    (directory, limit): (&Directory, Duration),
    hosts: BTreeMap<HostName, KnownHost>,
    connected: &Connected,
) -> CommandResult {
    let query = Query::DryRun { sha256: directory.sha256().to_owned(), diff };
    let answers = ask::ask::<Vec<Difference>>(connected, &hosts, &query, Some(directory), limit);
    let answers = answers.await?;
    let code = if answers.values().all(Result::is_ok) { 0 } else { EXIT_FAILED };
    if json {
        let mut document: serde_json::Value = serde_json::from_str(&plan).map_err(failed)?;
        document["live"] = remote::entries(&answers, "differences");
        return Ok(Completed::text(show::document(&document)).with_code(code));
    }
    let palette = Palette::stdout();
    let mut lines = Vec::new();
    for (host, all) in answers.iter().filter_map(|(host, it)| Some((host, it.as_ref().ok()?))) {
        lines.extend(all.is_empty().then(|| (host.to_string(), "nothing would change".to_owned())));
        for difference in all {
            let tone = if difference.failed { Tone::Bad } else { Tone::Changed };
            lines.push((host.to_string(), palette.paint(tone, plain(&sentence(difference)))));
        }
    }
    let silent = remote::unanswered(&answers);
    let mut text = format!("{plan}\ndry run on the hosts:\n{}{silent}", show::host_rows(lines));
    let changes = answers.iter().filter_map(|(host, all)| {
        let lines: Vec<String> = all.iter().flatten().flat_map(|it| it.lines.clone()).collect();
        (!lines.is_empty()).then_some((host, lines))
    });
    let changes = remote::blocks(changes);
    if !changes.is_empty() {
        text += &format!("\nlines that the hosts would lose and gain:\n{changes}");
    }
    Ok(Completed::text(text).with_code(code))
}

fn sentence(Difference { resource, text, failed, overwrites, .. }: &Difference) -> String {
    match overwrites.len() {
        _ if *failed => format!("{resource} fails: {text}"),
        0 => format!("{resource}: {text}"),
        count => format!("{resource}: {text}; overwrites {}", counted(count, "existing file")),
    }
}
