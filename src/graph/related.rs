//! Finds the automatic edges that follow from the relations of resources: a user before its files,
//! a package before its configuration, and the configuration before its service.

use std::collections::HashMap;
use std::ffi::OsStr;

use super::automatic_edges::Managed;
use crate::kind::{Name, Relations};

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
    found.sort_unstable();
    let edge = |(order, claimant, path)| RelatedEdge {
        ends: if order == Order::Before { (claimant, path) } else { (path, claimant) },
        notify: order == Order::RefreshedBy,
    };
    found.into_iter().map(edge).collect()
}

#[cfg(test)]
mod tests {
    use crate::graph::compile;

    /// The edges of a graph with these resources. `~>` marks a refresh.
    fn edges(resources: &str, declared: &str) -> Vec<String> {
        let text = format!("graph: g\nresources: {{{resources}}}\nedges: [{declared}]\n");
        let program = crate::yaml::parse(&text).0.unwrap();
        let graph = compile(&program, &[]).unwrap().graph;
        let arrow = |notify| if notify { "~>" } else { "->" };
        let edges = graph.edges.iter();
        edges.map(|((from, to), edge)| format!("{from} {} {to}", arrow(edge.notify))).collect()
    }

    #[test]
    fn package_comes_before_configuration_and_service() {
        let resources = "pkg: [{name: nginx}], svc: [{name: nginx}], file: [\
            {name: /etc/nginx/a/b, content: x}, {name: /etc/nginx2, content: x}, \
            {name: /etc/apt/sources.list, content: x}]";
        let expected = [
            "file[/etc/apt/sources.list] -> pkg[nginx]",
            "file[/etc/nginx/a/b] ~> svc[nginx]",
            "pkg[nginx] -> file[/etc/nginx/a/b]",
            "pkg[nginx] -> svc[nginx]",
        ];
        assert_eq!(edges(resources, ""), expected);
    }

    #[test]
    fn declared_edge_gets_the_refresh_or_wins() {
        let resources = "svc: [{name: a}], file: [{name: /etc/a.conf, content: x}]";
        let file = "{kind: file, name: /etc/a.conf}";
        let along = format!("{{from: {file}, to: {{kind: svc, name: a}}}}");
        assert_eq!(edges(resources, &along), ["file[/etc/a.conf] ~> svc[a]"]);
        let against = format!("{{to: {file}, from: {{kind: svc, name: a}}}}");
        assert_eq!(edges(resources, &against), ["svc[a] -> file[/etc/a.conf]"]);
    }

    #[test]
    fn accounts_are_ordered_by_name() {
        for (resources, expected) in [
            ("user: [{name: a}], group: [{name: a}]", &["group[a] -> user[a]"][..]),
            ("user: [{name: a, gid: 7}], group: [{name: b, gid: 7}]", &["group[b] -> user[a]"]),
            ("user: [{name: a}], exec: [{name: e, cmd: id, user: a}]", &["user[a] -> exec[e]"]),
            (
                "user: [{name: a, state: absent}], group: [{name: a, state: absent}]",
                &["user[a] -> group[a]"],
            ),
            ("user: [{name: a, state: absent, group: b}], group: [{name: b}]", &[]),
            ("user: [{name: a, meta: {autoedge: false}}], group: [{name: a}]", &[]),
            // Automatic edges alone would form a cycle here.
            ("user: [{name: a, groups: [b]}, {name: b, groups: [a]}]", &["user[b] -> user[a]"]),
        ] {
            assert_eq!(edges(resources, ""), expected, "{resources}");
        }
    }
}
