//! Decides whether a resource of the graph really takes care of the part of a ledger entry.
//!
//! `coverage` compares only the declared objects. This file adds what the entry knows, such as
//! whether the agent has created a file or a directory at the path.

use super::coverage::{Cover, Coverage};
use super::situation::Situation;
use super::{Certainty, InSource};
use quorate_base::ident::ResourceId;
use quorate_base::spec::Fields;
use quorate_kinds::kind::{self, Vertex};
use quorate_kinds::ledger::{Claim, Entry, Part};

/// Returns the resource that claims the part. `is_recorded` says whether a path has an entry.
pub(super) fn find_claimant<'a>(
    entry: &Entry,
    coverage: &Coverage<'a>,
    situation: &Situation<'_>,
    is_recorded: impl Fn(&str) -> bool,
) -> Option<Cover<'a>> {
    let cover = coverage.find(&entry.claim, &entry.owner.id(), &entry.owner.fields())?;

    let is_new_resource = |(path, id): (&str, &ResourceId)| {
        let vertex = &situation.owners.graph.vertices[id];
        situation.owners.records(vertex, situation.history.running.is_some()) && !is_recorded(path)
    };
    let has_left = match &cover {
        Cover::Direct(_) => false,
        // A resource that has used a path below a link still needs the link. A new resource wants
        // a directory there instead.
        Cover::Below(_) => {
            entry.is_no_directory() && coverage.below(&entry.claim).all(is_new_resource)
        }
        Cover::Copy { source, below, .. } => {
            situation.site.in_source(source, below) == InSource::Nothing
        }
    };
    if has_left { None } else { Some(cover) }
}

/// Whether the agent has created a directory where the resource wants none, or the reverse.
pub(super) fn has_type_conflict(
    entry: &Entry,
    cover: &Cover<'_>,
    coverage: &Coverage<'_>,
    situation: &Situation<'_>,
) -> bool {
    let Some(has_directory) = entry.created_directory() else { return false };
    match cover {
        Cover::Below(_) => false,
        Cover::Copy { source, below, .. } => {
            situation.site.in_source(source, below)
                == InSource::Found { is_directory: !has_directory }
        }
        Cover::Direct(id) => {
            let writes_content =
                || coverage.has(&Claim::new(&entry.claim.object, Part::Content), id);
            let vertex = &situation.owners.graph.vertices[*id];
            wants_other_type(entry, vertex, writes_content)
                || is_departed_link(entry, vertex, coverage)
        }
    }
}

/// Whether only an edit claims the path of a link that has left the site. It must not write into
/// the file behind that link.
fn is_departed_link(entry: &Entry, vertex: &Vertex, coverage: &Coverage<'_>) -> bool {
    let content = Claim::new(&entry.claim.object, Part::Content);
    let is_removable_link = entry.is_link() && entry.holds_content() && entry.owner.gone;
    is_removable_link
        && vertex.resource.edit_group().is_some()
        && coverage.find(&content, &vertex.id, &Fields::new()).is_none()
}

/// [`clashes`] for a resource that claims the whole part.
pub(super) fn wants_other_type(
    entry: &Entry,
    vertex: &Vertex,
    writes_content: impl FnOnce() -> bool,
) -> bool {
    let Some(has_directory) = entry.created_directory() else { return false };
    let hints = vertex.resource.hints();
    let has_same_path = hints.path.as_deref() == entry.claim.path();
    let type_differs =
        if has_directory { !hints.directory && writes_content() } else { hints.directory };
    has_same_path && type_differs && !vertex.is_of_catalog() && !kind::removes(&vertex.fields)
}

/// Whether a created file is still needed, although no resource decides its content any more.
pub(super) fn releases_content(
    entry: &Entry,
    cover: &Cover<'_>,
    coverage: &Coverage<'_>,
    situation: &Situation<'_>,
) -> bool {
    if situation.certainty == Certainty::None
        || !entry.holds_content()
        || matches!(cover, Cover::Copy { .. })
    {
        return false;
    }
    let content = Claim::new(&entry.claim.object, Part::Content);
    coverage.find(&content, cover.id(), &Fields::new()).is_none()
}
