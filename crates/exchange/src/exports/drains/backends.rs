//! Finds the exports with `while`, and the services behind them.

use std::collections::{BTreeMap, BTreeSet};

use crate::exports::publish::wanted::{self, Sealing};
use crate::exports::{Address, Policy};
use crate::locks::turns::of_kind;
use quorate_base::ident::ResourceId;
use quorate_base::spec::{Fields, HealthTerms};
use quorate_engine::graph::{Graph, Program, ResourceSpec};
use quorate_kinds::kind::primary;
use quorate_kinds::names::PUPPET;
use quorate_template::matching::{ThisHost, is_among};

/// An export with `while`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Backend {
    pub terms: HealthTerms,
    /// The resources that must not restart or stop while collectors use the export.
    pub services: BTreeSet<ResourceId>,
    /// Whether its check is the `primary` of a service. Such an export says nothing about health,
    /// and no drain withdraws it.
    pub follows_role: bool,
    /// What to publish. With `None`, the store keeps the version that it has.
    pub content: Option<ExportContent>,
    /// The declared export that says who may read this one. That is another one after a rename.
    pub declared_as: Address,
}

/// The parts of an export that describe the running service.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExportContent {
    pub fields: Fields,
    pub labels: BTreeMap<String, String>,
    pub is_sealed: bool,
}

pub type Backends = BTreeMap<Address, Backend>;

/// The resources that a host exports, in the order of [`crate::exports::publish::wanted::wanted`].
pub fn exporters<'p>(program: &'p Program, me: &ThisHost) -> Vec<&'p ResourceSpec> {
    let is_here = |spec: &ResourceSpec| {
        spec.hosts.as_ref().is_none_or(|hosts| is_among(hosts, &me.host, &me.labels))
    };
    program.resources.iter().filter(|spec| spec.export.is_some() && is_here(spec)).collect()
}

pub fn health_terms(spec: &ResourceSpec) -> Option<HealthTerms> {
    spec.export.as_ref()?.terms.health.clone()
}

/// The addresses of a host's exports with `while`.
pub fn addresses(program: &Program, me: &ThisHost) -> Vec<Address> {
    let specs = exporters(program, me);
    if specs.iter().all(|spec| health_terms(spec).is_none()) {
        return Vec::new();
    }
    let all = specs.into_iter().zip(wanted::wanted(program, me, &Policy::Absent));
    let backends = all.filter(|(spec, _)| health_terms(spec).is_some());
    backends.map(|(_, export)| export.address(&me.host)).collect()
}

/// Returns the backends of a host, and the addresses of its other exports.
pub fn declared(program: &Program, me: &ThisHost, graph: &Graph) -> (Backends, BTreeSet<Address>) {
    let mut before: BTreeMap<&ResourceId, Vec<&ResourceId>> = BTreeMap::new();
    for (from, to) in graph.dependencies() {
        before.entry(to).or_default().push(from);
    }

    let mut backends = Backends::new();
    let mut others = BTreeSet::new();
    let wanted = wanted::wanted(program, me, &Policy::Absent);
    for (spec, export) in exporters(program, me).into_iter().zip(wanted) {
        let Some(terms) = health_terms(spec) else {
            others.insert(export.address(&me.host));
            continue;
        };
        let owner = of_kind(graph, "svc")
            .find(|unit| primary::probe("svc", &unit.fields).as_ref() == Some(&terms.check));
        let services = match (owner, &terms.services) {
            (Some(owner), _) => BTreeSet::from([owner.id.clone()]),
            (None, Some(named)) => named.iter().cloned().collect(),
            (None, None) => nearest_services(vec![&terms.check, &spec.id], &before),
        };
        let declared_as = export.address(&me.host);
        let is_sealed = export.sealing != Sealing::Open;
        let content =
            Some(ExportContent { fields: export.fields, labels: export.labels, is_sealed });
        backends.entry(declared_as.clone()).or_insert(Backend {
            follows_role: owner.is_some(),
            terms,
            services,
            content,
            declared_as,
        });
    }
    (backends, others)
}

fn is_border(id: &ResourceId) -> bool {
    matches!(id.kind(), "noop" | PUPPET)
}

/// Follows the edges back to the first `svc` on each path. It stops at the border of a role or a
/// class, or else a restart of sshd would drain every later role.
fn nearest_services<'g>(
    mut open: Vec<&'g ResourceId>,
    before: &BTreeMap<&'g ResourceId, Vec<&'g ResourceId>>,
) -> BTreeSet<ResourceId> {
    let mut seen = BTreeSet::new();
    let mut services = BTreeSet::new();
    while let Some(id) = open.pop() {
        if id.kind() == "svc" {
            services.insert(id.clone());
        } else if seen.insert(id) {
            let earlier = before.get(id).into_iter().flatten();
            open.extend(earlier.filter(|id| !is_border(id)));
        }
    }
    services
}
