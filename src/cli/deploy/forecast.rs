//! Prints what the hosts warn about before an undo, which lines are only a guess, and which
//! exports move.

use serde_json::{Value as Json, json};

use super::name_list::first_names;
use quorate_base::ident::{HostName, ResourceId};
use quorate_exchange::deploys::export_move::ExportMove;
use quorate_exchange::deploys::progress::grouped;
use quorate_fleet::ask::plain;
use quorate_fleet::deploy::source::shown_path;
use quorate_fleet::plan::check::Checked;

/// What stays although the change seems to end it or to bring it back.
fn warnings(checked: &Checked) -> Vec<(&HostName, &ResourceId, &str)> {
    let mut all = Vec::new();
    for (host, forecasts) in &checked.forecasts {
        for (id, forecast) in forecasts {
            all.extend(forecast.warnings.iter().map(|text| (host, id, text.as_str())));
        }
    }
    all
}

/// The lines that follow the list of harmful changes.
pub(super) fn lines(checked: &Checked) -> String {
    let mut rows = Vec::new();
    for (host, id, text) in warnings(checked) {
        rows.push((host.to_string(), format!("{}: {}", shown_path(&id.to_string()), plain(text))));
    }
    for change in &checked.harms.guessed {
        if checked.forecasts.contains_key(&change.host) {
            let resource = shown_path(&change.subject);
            let text =
                format!("the line for {resource} is a guess, because other changes come first");
            rows.push((change.host.to_string(), text));
        }
    }
    for (host, why) in &checked.unanswered {
        rows.push((
            host.to_string(),
            format!("what is undone there is a guess from the site: {why}"),
        ));
        if let Some(resources) = checked.doubtful.get(host) {
            let resources = first_names(resources.iter());
            let text =
                format!("the undo of {resources} may restore an older sudo rule or ssh setting");
            rows.push((host.to_string(), text));
        }
    }
    let line = |(hosts, text)| format!("warning: on {hosts}: {text}\n");
    checked.offline_moves.iter().map(move_line).chain(grouped(rows).into_iter().map(line)).collect()
}

fn move_line(ExportMove { old, new }: &ExportMove) -> String {
    format!(
        "{} moves to {}: once it is published there, the export of the offline host {} is \
         withdrawn\n",
        shown_path(&old.id().to_string()),
        new.from,
        old.from
    )
}

/// Adds the same to the document of a plan.
pub(super) fn add_to(document: &mut Json, checked: &Checked) {
    let mut moves = Vec::new();
    for ExportMove { old, new } in &checked.offline_moves {
        let (from, to) = (old.from.as_str(), new.from.as_str());
        let export = old.id().to_string();
        moves.push(json!({"export": export, "channel": old.channel, "from": from, "to": to}));
    }
    if !moves.is_empty() {
        document["moves"] = moves.into();
    }

    let mut stays = Vec::new();
    for (host, id, text) in warnings(checked) {
        stays.push(json!({"host": host.as_str(), "resource": id.to_string(), "text": text}));
    }
    if !stays.is_empty() {
        document["stays"] = stays.into();
    }

    let mut guesses = Vec::new();
    for (host, why) in &checked.unanswered {
        guesses.push(json!({"host": host.as_str(), "reason": why}));
    }
    if !guesses.is_empty() {
        document["guesses"] = guesses.into();
    }
}
