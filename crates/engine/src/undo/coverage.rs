//! Finds the resource that claims a part. The object counts, not the name of the resource.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use crate::graph::{Graph, Program, ResourceSpec};
use quorate_base::collections::QuickMap;
use quorate_base::ident::ResourceId;
use quorate_base::spec::Fields;
use quorate_kinds::kind::fields::flag;
use quorate_kinds::kind::{self, WAITS};
use quorate_kinds::ledger::{Claim, Part};
use quorate_kinds::names::ARCHIVE;

/// The claims of all resources of a host.
#[derive(Default)]
pub struct Coverage<'a> {
    /// The objects of Puppet's catalog. It covers all their parts.
    of_catalog: QuickMap<String, &'a ResourceId>,
    /// Its resources by the names of their twins.
    twins: QuickMap<ResourceId, &'a ResourceId>,
    /// Its recursive directories.
    trees_of_catalog: QuickMap<PathBuf, &'a ResourceId>,
    claims: QuickMap<Claim, BTreeSet<&'a ResourceId>>,
    /// The paths that must exist, for the sake of their directories.
    paths: QuickMap<String, &'a ResourceId>,
    /// The same in their order, once something has asked for the paths below a directory.
    sorted_paths: OnceLock<Vec<(String, &'a ResourceId)>>,
    /// The files with a line or a setting.
    edited: QuickMap<String, &'a ResourceId>,
    /// The copied directories, each with its sources.
    trees: QuickMap<PathBuf, Vec<(PathBuf, &'a ResourceId)>>,
    /// The directory of each archive, without a final slash.
    archives: QuickMap<&'a ResourceId, String>,
    /// The commands, by their `creates`.
    creators: QuickMap<PathBuf, BTreeSet<&'a ResourceId>>,
    /// The fields of each resource, and whether it gets more of them later.
    resources: QuickMap<&'a ResourceId, (&'a Fields, bool)>,
}

/// The resource that claims a part, and why.
pub(super) enum Cover<'a> {
    /// It claims this very part.
    Direct(&'a ResourceId),
    /// It has a path below the object.
    Below(&'a ResourceId),
    /// It copies the directory `source`, and claims the part if that has the relative path `below`.
    Copy { id: &'a ResourceId, source: PathBuf, below: PathBuf },
}

impl<'a> Cover<'a> {
    pub(super) fn id(&self) -> &'a ResourceId {
        match self {
            Cover::Direct(id) | Cover::Below(id) | Cover::Copy { id, .. } => id,
        }
    }
}

fn creates(fields: &Fields) -> Option<&Path> {
    quorate_kinds::kind::str_field(fields, "creates").filter(|path| !path.is_empty()).map(Path::new)
}

fn applied(program: &Program) -> impl Iterator<Item = &ResourceSpec> {
    program.resources.iter().filter(|spec| spec.export.as_ref().is_none_or(|it| !it.hidden))
}

impl<'a> Coverage<'a> {
    pub fn of_graph(graph: &'a Graph) -> Self {
        let mut coverage = Coverage::default();
        coverage.resources.reserve(graph.vertices.len());
        coverage.paths.reserve(graph.vertices.len());
        coverage.claims.reserve(2 * graph.vertices.len());
        for (id, vertex) in &graph.vertices {
            coverage.add(id, &vertex.fields, !vertex.receives.is_empty());
            if vertex.is_of_catalog() {
                let tree =
                    vertex.resource.hints().path.filter(|_| vertex.resource.copies_directory());
                coverage.trees_of_catalog.extend(tree.map(|path| (path, id)));
                let object = quorate_kinds::kind::str_field(
                    &vertex.fields,
                    quorate_kinds::builtin::puppet::OBJECT,
                );
                coverage
                    .of_catalog
                    .insert(object.unwrap_or(id.name().trim_end_matches('/')).to_owned(), id);
                coverage.add_twin(id, &vertex.fields);
            }
            // An archive, a mount or a key needs its path too.
            if let Some(path) =
                vertex.resource.hints().path.filter(|_| !kind::removes(&vertex.fields))
                && let Some(path) = path.to_str().filter(|path| !coverage.paths.contains_key(*path))
            {
                coverage.paths.insert(path.to_owned(), id);
            }
        }
        coverage
    }

    /// Without a graph, the collected resources are missing.
    pub fn of_program(program: &'a Program) -> Self {
        let mut coverage = Coverage::default();
        applied(program).for_each(|it| coverage.add(&it.id, &it.fields, !it.receives.is_empty()));
        coverage
    }

    /// Lets a resource of a catalog claim what the same resource of quorate would.
    fn add_twin(&mut self, id: &'a ResourceId, fields: &Fields) {
        let Some((twin, fields)) = quorate_kinds::builtin::puppet::twin(fields) else { return };
        for claim in
            kind::find_undo(twin.kind()).map(|it| it.claims(&twin, &fields)).unwrap_or_default()
        {
            self.claims.entry(claim).or_default().insert(id);
        }
        self.twins.insert(twin, id);
    }

    /// Whether this resource has this very claim.
    pub(super) fn has(&self, claim: &Claim, id: &ResourceId) -> bool {
        self.claims.get(claim).is_some_and(|all| all.contains(id))
    }

    /// The paths below the object of a claim, each with its resource.
    pub(super) fn below(&self, claim: &Claim) -> impl Iterator<Item = (&str, &'a ResourceId)> {
        let inside = format!("{}/", claim.object);
        let sorted = self.sorted_paths.get_or_init(|| {
            let mut all = Vec::from_iter(self.paths.iter().map(|(path, id)| (path.clone(), *id)));
            all.sort_by(|left, right| left.0.cmp(&right.0));
            all
        });
        let first = sorted.partition_point(|(path, _)| *path < inside);
        let later = sorted[first..].iter().map(|(path, id)| (path.as_str(), *id));
        later.take_while(move |(path, _)| path.starts_with(&inside))
    }

    /// A resource that writes into the file or the directory of a claim.
    pub(super) fn content_writer(&self, claim: &Claim) -> Option<&'a ResourceId> {
        let writers = self.claims.get(&Claim::new(&claim.object, Part::Content));
        let is_present = |id: &&ResourceId| {
            self.resources.get(id).is_none_or(|(fields, _)| !kind::removes(fields))
        };
        let whole = writers.into_iter().flatten().copied().find(is_present);
        whole
            .or_else(|| self.edited.get(&claim.object).copied())
            .or_else(|| self.below(claim).next().map(|(_, id)| id))
    }

    /// A resource that needs the very path of a claim.
    pub(super) fn resource_needing_path(&self, claim: &Claim) -> Option<&'a ResourceId> {
        self.paths.get(&claim.object).copied()
    }

    fn add(&mut self, id: &'a ResourceId, fields: &'a Fields, receives: bool) {
        self.resources.insert(id, (fields, receives || fields.contains_key(WAITS)));
        if let Some(path) = creates(fields) {
            self.creators.entry(path.into()).or_default().insert(id);
        }
        for claim in kind::find_undo(id.kind()).map(|it| it.claims(id, fields)).unwrap_or_default()
        {
            match (&claim.aspect, claim.path()) {
                (Part::Tree(source), Some(path)) => {
                    self.trees.entry(path.into()).or_default().push((source.into(), id))
                }
                (Part::Existence, Some(_)) if !kind::removes(fields) => {
                    self.paths.entry(claim.object.clone()).or_insert(id);
                }
                (part, Some(_)) if part.is_edit() && !kind::removes(fields) => {
                    self.edited.entry(claim.object.clone()).or_insert(id);
                }
                (Part::Field(name), Some(_)) if id.kind() == ARCHIVE && *name == id.to_string() => {
                    self.archives.insert(id, claim.object.trim_end_matches('/').to_owned());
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
        let by_creates = || {
            let all = self.creators.get(creates(fields)?)?;
            all.get(owner).or(all.first()).copied()
        };
        let by_whole = || match &claim.aspect {
            Part::Existence => self.paths.get(&claim.object).copied(),
            Part::Result => self.twins.get(owner).copied().or_else(by_creates),
            part if part.is_in_content() => {
                // A file that is written only once decides nothing about the edits in it.
                let is_once = |id: &ResourceId| {
                    self.resources.get(id).is_some_and(|(fields, _)| flag(fields, "once"))
                };
                by(&Claim::new(&claim.object, Part::Content)).filter(|id| !is_once(id))
            }
            _ => None,
        };
        let in_tree = || {
            let path = claim.path().filter(|_| !self.trees_of_catalog.is_empty())?;
            path.ancestors().find_map(|it| self.trees_of_catalog.get(it))
        };
        let by_catalog = || self.of_catalog.get(&claim.object).or_else(in_tree).copied();
        // Only the host knows the paths of an archive, so that keeps all that it has recorded.
        let by_archive = || {
            let (id, root) = self.archives.get_key_value(owner)?;
            claim.object.strip_prefix(root.as_str())?.starts_with('/').then_some(*id)
        };
        if let Some(id) = by_archive()
            .or_else(|| by(claim))
            .or_else(by_name)
            .or_else(by_whole)
            .or_else(by_catalog)
        {
            return Some(Cover::Direct(id));
        }
        if claim.aspect == Part::Existence
            && let Some((_, id)) = self.below(claim).next()
        {
            return Some(Cover::Below(id));
        }

        if self.trees.is_empty() || matches!(claim.aspect, Part::Field(_)) {
            return None;
        }
        let path = claim.path()?;
        let trees = path.ancestors().skip(1).filter_map(|root| Some((root, self.trees.get(root)?)));
        let trees = trees.flat_map(|(root, all)| all.iter().map(move |tree| (root, tree)));
        // A copy gives its files an owner or a group only if it declares one.
        let trees = trees.filter(|(root, (_, id))| {
            let of_root = Claim::new(root.to_string_lossy(), claim.aspect.clone());
            !matches!(claim.aspect, Part::Owner | Part::Group) || self.has(&of_root, id)
        });
        let (root, (source, id)) = trees.min_by_key(|(_, (_, id))| *id != owner)?;
        Some(Cover::Copy {
            id,
            source: source.clone(),
            below: path.strip_prefix(root).ok()?.into(),
        })
    }

    /// The new claim of the resource `owner`, if it only writes another text in the place of
    /// `claim`. It had these `fields`.
    pub(super) fn rewritten(
        &self,
        claim: &Claim,
        owner: &ResourceId,
        fields: &Fields,
    ) -> Option<Claim> {
        let (now, is_open) = self.resources.get(owner)?;
        let undo =
            kind::find_undo(owner.kind()).filter(|undo| !is_open && undo.rewrites(fields, now))?;
        undo.claims(owner, now).pop().filter(|new| new.object == claim.object && new != claim)
    }

    /// The resource that takes over from one that has left, if every part is still claimed.
    pub fn successor(&self, id: &ResourceId, fields: &Fields) -> Option<&'a ResourceId> {
        let mut successor = None;
        for claim in kind::find_undo(id.kind())?.claims(id, fields) {
            match self.find(&claim, id, fields)? {
                _ if claim.aspect.is_frame() => {}
                Cover::Direct(by) => successor = Some(by),
                Cover::Below(_) | Cover::Copy { .. } => return None,
            }
        }
        successor
    }

    /// The resources of `program` with a part that nothing here claims.
    pub fn left_of<'p>(&self, program: &'p Program) -> Vec<&'p ResourceSpec> {
        let leaves = |ResourceSpec { id, fields, .. }: &&ResourceSpec| {
            let claims =
                kind::find_undo(id.kind()).map(|it| it.claims(id, fields)).unwrap_or_default();
            let mut claims = claims.iter().filter(|claim| !matches!(claim.aspect, Part::Tree(_)));
            claims.any(|claim| {
                matches!(self.find(claim, id, fields), None | Some(Cover::Copy { .. }))
                    && self.rewritten(claim, id, fields).is_none()
            })
        };
        applied(program).filter(leaves).collect()
    }
}
