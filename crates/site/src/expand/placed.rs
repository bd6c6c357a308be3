//! The declarations that apply to one host, each with its result.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::declaration::Declaration;
use super::evaluate::{Names, Scope};
use super::expanded::{Expanded, ItemResult};
use super::role::RoleIndex;
use super::values::HostValues;
use super::{OUTPUT, Source};
use quorate_base::diag::Diagnostic;
use quorate_base::ident::ResourceId;
use quorate_engine::graph::PackageOrder;
use quorate_template::{Dialect, Work};

/// The index of a frame in [`Walk::frames`].
pub(super) type FrameIndex = usize;

/// The frame of the site itself, which contains all others.
pub(super) const SITE_FRAME: FrameIndex = 0;

impl Walk<'_> {
    /// The names that the templates of a frame can read.
    pub(super) fn scope(&self, frame: FrameIndex) -> Scope<'_> {
        let Frame { params, outputs, role, .. } = &self.frames[frame];
        Scope {
            role: &self.source.roles[*role].name,
            params,
            outputs,
            ..self.values.scope(self.source)
        }
    }

    /// The roles that the site uses directly. The name of a use is left out, because a template
    /// can put a secret into it.
    pub(super) fn top_level_roles(&self) -> Vec<String> {
        let mut names = Vec::new();
        let mut seen = BTreeSet::new();
        for frame in &self.frames {
            let name = &self.source.roles[frame.role].name;
            if matches!(frame.parent, Some(Parent { frame: SITE_FRAME, .. })) && seen.insert(name) {
                names.push(name.clone());
            }
        }
        names
    }

    /// The name of a use, as `role:` writes it. Empty for the site.
    pub(super) fn path(&self, frame: FrameIndex) -> String {
        let Frame { role, name, .. } = &self.frames[frame];
        let role = &self.source.roles[*role].name;
        if role == name { role.clone() } else { format!("{role}/{name}") }
    }

    /// The ID of a resource in the graph. The name of an output starts with its role.
    pub(super) fn qualified_id(&self, frame: FrameIndex, id: &ResourceId) -> ResourceId {
        let outputs = &self.source.roles[self.frames[frame].role].outputs;
        if frame != SITE_FRAME && id.kind() == OUTPUT && outputs.contains(id.name()) {
            return ResourceId::new(OUTPUT, format!("{}/{}", self.output_prefix(frame), id.name()));
        }
        id.clone()
    }

    /// The start of the names of a frame's outputs. Parameters can make uses with the same name
    /// differ, so a role with parameters also names the uses around it.
    pub(super) fn output_prefix(&self, frame: FrameIndex) -> String {
        let Frame { role, parent, .. } = &self.frames[frame];
        match parent {
            Some(Parent { frame: outer @ 1.., .. })
                if !self.source.roles[*role].params.is_empty() =>
            {
                format!("{}/{}", self.output_prefix(*outer), self.path(frame))
            }
            _ => self.path(frame),
        }
    }

    /// The written order counts from language 3 on, and only in YAML.
    pub(super) fn package_order(&self) -> PackageOrder {
        let mut order = PackageOrder::default();
        if self.source.dialect != Dialect::Site3 {
            return order;
        }

        let mut files: BTreeMap<usize, Vec<&ResourceId>> = BTreeMap::new();
        for placed in self.placed.iter().filter(|placed| placed.declaration.script().is_none()) {
            let written = files.entry(placed.frame).or_default();
            for item in placed.expanded.items.iter() {
                if let ItemResult::Resource(spec) = &item.result {
                    written.push(&spec.id);
                }
            }
        }
        files.into_values().for_each(|written| order.add_file(written.into_iter()));
        order
    }
}

/// Adds the places at which the roles around a finding are used.
pub(super) fn with_role_backtrace(
    walk: &Walk<'_>,
    mut frame: FrameIndex,
    mut found: Diagnostic,
) -> Diagnostic {
    while let Some(Parent { frame: outer, placed }) = walk.frames[frame].parent {
        let label = format!("role {} is used here", walk.path(frame));
        found.related.push((walk.placed[placed].declaration.span, label));
        frame = outer;
    }
    found
}

/// The site, or one use of a role.
pub(super) struct Frame {
    pub(super) role: RoleIndex,
    /// The name of the use.
    pub(super) name: String,
    /// `None` for the site.
    pub(super) parent: Option<Parent>,
    pub(super) params: Names,
    pub(super) outputs: Names,
}

/// Where a role is used.
#[derive(Clone, Copy)]
pub(super) struct Parent {
    /// The frame that contains the use.
    pub(super) frame: FrameIndex,
    /// The index of the use's declaration in [`Walk::placed`].
    pub(super) placed: usize,
}

/// A declaration that applies to the host, with its result.
pub(super) struct Placed<'s> {
    pub(super) declaration: &'s Declaration,
    pub(super) frame: FrameIndex,
    pub(super) expanded: Arc<Expanded>,
    /// For the use of a role, the frame of each item.
    pub(super) inner_frames: Vec<Option<FrameIndex>>,
}

/// All declarations of a host.
pub(super) struct Walk<'s> {
    pub(super) source: &'s Source,
    pub(super) values: HostValues<'s>,
    pub(super) frames: Vec<Frame>,
    pub(super) placed: Vec<Placed<'s>>,
    /// The declarations that `hosts` has left out, each with its frame.
    pub(super) skipped: Vec<(&'s Declaration, FrameIndex)>,
    /// The host's budget of time and memory.
    pub(super) work: Work,
    /// How many items all placed declarations have together.
    pub(super) item_count: usize,
}
