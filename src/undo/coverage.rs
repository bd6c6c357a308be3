//! Finds the resource that claims a part. The object counts, not the name of the resource.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::PathBuf;

use crate::graph::{Graph, Program, ResourceSpec};
use crate::ident::ResourceId;
use crate::kind::WAITS;
use crate::kind::undo::{self, Claim, Part};
use crate::spec::Fields;

/// The claims of all resources of a host.
#[derive(Default)]
pub(crate) struct Coverage<'a> {
    /// The objects of Puppet's catalog. It covers all their parts.
    of_catalog: HashMap<String, &'a ResourceId>,
    /// Its recursive directories.
    trees_of_catalog: HashMap<PathBuf, &'a ResourceId>,
    claims: HashMap<Claim, BTreeSet<&'a ResourceId>>,
    /// The paths that must exist, for the sake of their directories.
    paths: BTreeMap<String, &'a ResourceId>,
    /// The copied directories, each with its sources.
    trees: HashMap<PathBuf, Vec<(PathBuf, &'a ResourceId)>>,
    /// The fields of each resource, and whether it gets more of them later.
    resources: HashMap<&'a ResourceId, (&'a Fields, bool)>,
}

pub(super) struct Cover<'a> {
    pub(super) id: &'a ResourceId,
    /// Set if the claim depends on a source directory that has this relative path.
    pub(super) copy_of: Option<(PathBuf, PathBuf)>,
}

fn applied(program: &Program) -> impl Iterator<Item = &ResourceSpec> {
    program.resources.iter().filter(|spec| spec.export.as_ref().is_none_or(|it| !it.hidden))
}

impl<'a> Coverage<'a> {
    pub(crate) fn of_graph(graph: &'a Graph) -> Self {
        let mut coverage = Coverage::default();
        for (id, vertex) in &graph.vertices {
            coverage.add(id, &vertex.fields, !vertex.receives.is_empty());
            if vertex.is_of_catalog() {
                let tree =
                    vertex.resource.hints().path.filter(|_| vertex.resource.copies_directory());
                coverage.trees_of_catalog.extend(tree.map(|path| (path, id)));
                let object = crate::kind::str_field(&vertex.fields, crate::kind::puppet::OBJECT);
                coverage
                    .of_catalog
                    .insert(object.unwrap_or(id.name().trim_end_matches('/')).to_owned(), id);
            }
            // An archive, a mount or a key needs its path too.
            if let Some(path) =
                vertex.resource.hints().path.filter(|_| !undo::removes(&vertex.fields))
                && let Some(path) = path.to_str().filter(|path| !coverage.paths.contains_key(*path))
            {
                coverage.paths.insert(path.to_owned(), id);
            }
        }
        coverage
    }

    /// Without a graph, the collected resources are missing.
    pub(crate) fn of_program(program: &'a Program) -> Self {
        let mut coverage = Coverage::default();
        applied(program).for_each(|it| coverage.add(&it.id, &it.fields, !it.receives.is_empty()));
        coverage
    }

    fn add(&mut self, id: &'a ResourceId, fields: &'a Fields, receives: bool) {
        self.resources.insert(id, (fields, receives || fields.contains_key(WAITS)));
        for claim in undo::of(id.kind()).map(|it| it.claims(id, fields)).unwrap_or_default() {
            match (&claim.aspect, claim.path()) {
                (Part::Tree(source), Some(path)) => {
                    self.trees.entry(path.into()).or_default().push((source.into(), id))
                }
                (Part::Existence, Some(_)) if !undo::removes(fields) => {
                    self.paths.entry(claim.object.clone()).or_insert(id);
                }
                _ => {}
            }
            self.claims.entry(claim).or_default().insert(id);
        }
    }

    /// The resource that claims a part. `owner` had it last, with these fields, and comes first.
    pub(super) fn find(
        &self,
        claim: &Claim,
        owner: &ResourceId,
        fields: &Fields,
    ) -> Option<Cover<'a>> {
        let by = |claim: &Claim| {
            self.claims.get(claim).and_then(|all| all.get(owner).or(all.first())).copied()
        };
        let by_name = || {
            let (id, (now, is_open)) = self.resources.get_key_value(owner)?;
            let is_same =
                claim.aspect == Part::Result && now.get("undocmd") == fields.get("undocmd");
            (*is_open || is_same).then_some(*id)
        };
        let by_whole = || match &claim.aspect {
            Part::Existence => {
                let inside = format!("{}/", claim.object);
                let below = self
                    .paths
                    .range(inside.clone()..)
                    .next()
                    .filter(|(path, _)| path.starts_with(&inside));
                self.paths.get(&claim.object).or(below.map(|(_, id)| id)).copied()
            }
            part if part.is_in_content() => by(&Claim::new(&claim.object, Part::Content)),
            _ => None,
        };
        let in_tree = || claim.path()?.ancestors().find_map(|it| self.trees_of_catalog.get(it));
        let by_catalog = || self.of_catalog.get(&claim.object).or_else(in_tree).copied();
        if let Some(id) = by(claim).or_else(by_name).or_else(by_whole).or_else(by_catalog) {
            return Some(Cover { id, copy_of: None });
        }
        let path = claim.path()?;
        let trees = path.ancestors().skip(1).filter_map(|root| Some((root, self.trees.get(root)?)));
        let trees = trees.flat_map(|(root, all)| all.iter().map(move |tree| (root, tree)));
        let (root, (source, id)) = trees.min_by_key(|(_, (_, id))| *id != owner)?;
        Some(Cover { id, copy_of: Some((source.clone(), path.strip_prefix(root).ok()?.into())) })
    }

    /// The resources of `program` with a part that nothing here claims.
    pub(crate) fn left_of<'p>(&self, program: &'p Program) -> Vec<&'p ResourceSpec> {
        let leaves = |ResourceSpec { id, fields, .. }: &&ResourceSpec| {
            let claims = undo::of(id.kind()).map(|it| it.claims(id, fields)).unwrap_or_default();
            let mut claims = claims.iter().filter(|claim| !matches!(claim.aspect, Part::Tree(_)));
            claims.any(|claim| self.find(claim, id, fields).is_none_or(|it| it.copy_of.is_some()))
        };
        applied(program).filter(leaves).collect()
    }
}
