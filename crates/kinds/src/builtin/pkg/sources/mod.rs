//! Reads the sources of the package manager, and tries a change of them.

use super::database::Database;
use super::goal::Goal;
use crate::kind::{self, Context};
use quorate_base::ident::ResourceId;

pub(crate) mod format;
pub(crate) mod trial;
pub(crate) mod undo;

/// A source may fail just because such a package is missing, so these never wait for a source.
fn serves_sources(package: &str) -> bool {
    ["ca-certificates", "gnupg", "gnupg2", "gpgv"].contains(&package)
        || package.starts_with("apt-transport-")
}

/// The source that a first installation must wait for, because it has never worked as declared.
/// The package could otherwise come from another source, and would keep that version.
pub(crate) fn awaited_by(goal: &Goal, database: &Database, cx: &Context) -> Option<ResourceId> {
    let is_first = database.present(&goal.name).is_none() && !goal.is_met(database);
    if !cx.apply || !is_first || serves_sources(&goal.name) {
        return None;
    }

    let graph = &cx.in_graph.graph;
    let is_awaited = |id: &&ResourceId| {
        let Some(fields) = graph.fields_of(id).filter(|fields| !kind::removes(fields)) else {
            return false;
        };
        kind::find(id.kind()).is_some_and(|source| (source.is_untried_source)(id, fields, cx))
    };
    let package = ResourceId::new(super::KIND.name, goal.name.as_str());
    graph.sources_before(&package).into_iter().find(is_awaited).cloned()
}
