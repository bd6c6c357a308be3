//! Finds the automatic edges that follow from the relations of resources: a user before its files,
//! a package before its configuration, and the configuration before its service.

use std::collections::HashMap;
use std::ffi::OsStr;

use super::automatic_edges::Managed;
use quorate_kinds::kind::{Name, Relations};

/// An edge between two resources, which are given by their indices.
pub(super) struct RelatedEdge {
    pub(super) ends: (usize, usize),
    pub(super) notify: bool,
}

/// How a resource is ordered against a path. If edges form a cycle, the earlier variant wins.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Order {
    RefreshedBy,
    After,
    Before,
}

/// Returns the edges, the most important first. A pair can appear more than once.
pub(super) fn edges(all: &[Managed<'_>]) -> Vec<RelatedEdge> {
    let related = all.iter().enumerate();
    let related: Vec<(usize, &Relations)> =
        related.filter_map(|(at, resource)| Some((at, resource.relations.as_deref()?))).collect();
    let is_absent = |at: usize| all[at].relations.as_ref().is_some_and(|it| it.absent);
    let stops = |at: usize| all[at].relations.as_ref().is_some_and(|it| it.stops);
    let mut edges = by_name(&related);
    edges.retain(|edge| is_absent(edge.ends.0) == is_absent(edge.ends.1) || stops(edge.ends.1));
    edges.extend(by_package_keys(all, &related));
    edges.extend(by_path(all, &related));
    edges.retain_mut(|edge| {
        let (from, to) = edge.ends;
        if is_absent(from) && (is_absent(to) || stops(to)) {
            *edge = RelatedEdge { ends: (to, from), notify: false };
        }
        from != to && all[edge.ends.0].may_hold(&all[edge.ends.1])
    });
    edges
}

fn by_name(related: &[(usize, &Relations)]) -> Vec<RelatedEdge> {
    let mut providers: HashMap<&Name, Vec<usize>> = HashMap::new();
    for (at, relations) in related {
        for name in &relations.provides {
            providers.entry(name).or_default().push(*at);
        }
    }
    let mut edges = Vec::new();
    for (to, relations) in related {
        let found = relations.needs.iter().filter_map(|name| providers.get(name)).flatten();
        edges.extend(found.map(|from| RelatedEdge { ends: (*from, *to), notify: false }));
    }
    edges
}

/// The edges from the keys of package sources to all packages.
fn by_package_keys(all: &[Managed<'_>], related: &[(usize, &Relations)]) -> Vec<RelatedEdge> {
    let mut edges = Vec::new();
    for (source, relations) in related.iter().filter(|(_, it)| !it.package_keys.is_empty()) {
        let is_package = |it: &Relations| matches!(it.provides[..], [Name::Package(_)]);
        let packages =
            related.iter().filter(|(at, it)| is_package(it) && all[*source].may_hold(&all[*at]));

        for (from, resource) in all.iter().enumerate() {
            let created = resource.relations.as_ref().and_then(|it| it.creates.as_ref());
            if resource.path.iter().chain(created).any(|path| relations.package_keys.contains(path))
            {
                edges.extend(
                    packages
                        .clone()
                        .map(|(to, _)| RelatedEdge { ends: (from, *to), notify: false }),
                );
            }
        }
    }
    edges
}

fn by_path(all: &[Managed<'_>], related: &[(usize, &Relations)]) -> Vec<RelatedEdge> {
    let mut claims: HashMap<&OsStr, Vec<(Order, usize)>> = HashMap::new();
    for (at, Relations { refreshed_by, after, before, .. }) in related {
        let lists =
            [(Order::RefreshedBy, refreshed_by), (Order::After, after), (Order::Before, before)];
        for (order, paths) in lists {
            for path in paths {
                claims.entry(path.as_os_str()).or_default().push((order, *at));
            }
        }
    }
    if claims.is_empty() {
        return Vec::new();
    }
    let mut found = Vec::new();
    for (at, resource) in all.iter().enumerate() {
        let above = resource.path.iter().flat_map(|path| path.ancestors());
        let claims = above.filter_map(|path| claims.get(path.as_os_str())).flatten();
        found.extend(claims.map(|(order, claimant)| (*order, *claimant, at)));
    }
    found.retain(|(order, claimant, at)| {
        *order != Order::Before || !all[*claimant].unpacks_beside(&all[*at])
    });
    found.sort_unstable();
    let edge = |(order, claimant, path)| RelatedEdge {
        ends: if order == Order::Before { (claimant, path) } else { (path, claimant) },
        notify: order == Order::RefreshedBy,
    };
    found.into_iter().map(edge).collect()
}
