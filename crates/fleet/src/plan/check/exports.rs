//! Predicts which exports of a deploy do not get into the store, or not out of it.

use std::collections::BTreeSet;

use super::Checked;
use crate::deploy::moves::stays;
use crate::known::Known;
use crate::plan::preview::Preview;
use quorate_exchange::deploys::export_move::ExportMove;
use quorate_exchange::exports::operator_settings::permissions::ExportPermissions;

/// The exports that etcd is going to reject, as pairs of a host and a message.
pub(super) fn forbidden(preview: &Preview<'_>, known: &Known) -> Vec<(String, String)> {
    let Some(mut channels) = known.granted_channels.clone() else { return Vec::new() };
    channels.extend(known.exports.iter().map(|export| export.address.channel.clone()));
    let Some(rights) = ExportPermissions::new(&known.site.policy, channels) else {
        return Vec::new();
    };

    let mut problems = Vec::new();
    // A member has etcd's data, and acts as `root`.
    for address in preview.exported().filter(|address| !known.members.contains(&address.from)) {
        let host = &address.from;
        if let Err(why) = rights.check(host, &known.site.labels(host), &address.topic()) {
            let text = format!("XE03 {} is not published: {why}", address.id());
            problems.push((host.to_string(), text));
        }
    }
    problems
}

impl Checked {
    /// Notes what becomes of the exports that offline hosts no longer declare. Returns warnings.
    pub(super) fn note_stranded(&mut self, preview: &Preview<'_>, known: &Known) -> String {
        let offline = known.hosts.iter().filter(|(_, host)| !host.online);
        let mut stranded = preview.stranded(&BTreeSet::from_iter(offline.map(|(name, _)| name)));
        self.moves = stranded.moves;

        // The voters read only the newest deploy, so it takes over the moves that are still open.
        for open in known.deploys.newest().into_iter().flat_map(|(_, record)| &record.moves) {
            let is_stranded = stranded.staying.contains(&open.old);
            if is_stranded && preview.exported().any(|export| *export == open.new) {
                stranded.staying.retain(|export| *export != open.old);
                self.moves.push(open.clone());
            }
        }
        let is_offline = |one: &&ExportMove| !known.hosts[&one.old.from].online;
        self.offline_moves = self.moves.iter().filter(is_offline).cloned().collect();

        let why = "that host is offline, and no other takes the export over";
        stranded.staying.iter().map(|export| stays(export, why)).collect()
    }
}
