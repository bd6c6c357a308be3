//! Decides which resources may write a secret. Their files get no copies, and no plan shows them.

use std::collections::BTreeSet;
use std::path::PathBuf;

use quorate_base::ident::HostName;
use quorate_engine::graph::Graph;
use quorate_exchange::exports::{Content, Exports};
use quorate_kinds::builtin::puppet::SENSITIVE;
use quorate_kinds::kind::{Origin, Vertex, private};
use quorate_kinds::names::PUPPET;
use quorate_site::expand::SecretHolders;

/// The hosts that have a sealed export.
pub(super) fn sealing_hosts(exports: &Exports) -> BTreeSet<HostName> {
    let sealed = exports.iter().filter(|export| matches!(export.content, Content::Sealed(_)));
    sealed.map(|export| export.address.from.clone()).collect()
}

pub(super) fn may_hold_secret(
    vertex: &Vertex,
    holders: Option<&SecretHolders>,
    sealing: &BTreeSet<HostName>,
) -> bool {
    match &vertex.origin {
        _ if private::is_marked(&vertex.fields) => true,
        // A rule can rename and join exports, so each sealed export of these hosts counts.
        Origin::Collected { from, .. } => {
            holders.is_some_and(|it| it.has_rule) || from.iter().any(|host| sealing.contains(host))
        }
        _ => {
            !vertex.receives.is_empty()
                || holders.is_some_and(|it| it.resources.contains(&vertex.id))
                || (vertex.id.kind() == PUPPET && vertex.fields.contains_key(SENSITIVE))
        }
    }
}

/// The files into which the resources of a graph may write a secret.
pub(super) fn paths_with_secret(
    graph: &Graph,
    holders: Option<&SecretHolders>,
    sealing: &BTreeSet<HostName>,
) -> BTreeSet<PathBuf> {
    let mut paths = BTreeSet::new();
    for vertex in graph.vertices.values().filter(|it| may_hold_secret(it, holders, sealing)) {
        paths.extend(vertex.resource.writes_at());
        paths.extend(vertex.resource.partly_managed_file().map(PathBuf::from));
        paths.extend(vertex.resource.second_path());
    }
    paths
}
