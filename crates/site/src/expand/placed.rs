//! The declarations that apply to one host, each with its result.

use std::sync::Arc;

use super::Source;
use super::declaration::Declaration;
use super::evaluate::Names;
use super::expanded::Expanded;
use super::values::HostValues;
use quorate_base::diag::Diagnostic;
use quorate_template::Work;

/// Adds the places at which the roles around a finding are used.
pub(super) fn with_uses(walk: &Walk<'_>, mut frame: usize, mut found: Diagnostic) -> Diagnostic {
    while let Some((outer, placed)) = walk.frames[frame].parent {
        let label = format!("role {} is used here", walk.path(frame));
        found.related.push((walk.placed[placed].declaration.span, label));
        frame = outer;
    }
    found
}

/// The site, or one use of a role.
pub(super) struct Frame {
    pub(super) role: usize,
    /// The name of the use.
    pub(super) name: String,
    /// The frame that contains the use, and the index of its declaration in [`Walk::placed`].
    pub(super) parent: Option<(usize, usize)>,
    pub(super) params: Names,
    pub(super) outputs: Names,
}

/// A declaration that applies to the host, with its result.
pub(super) struct Placed<'s> {
    pub(super) declaration: &'s Declaration,
    pub(super) frame: usize,
    pub(super) expanded: Arc<Expanded>,
    /// For the use of a role, the frame of each item.
    pub(super) frames: Vec<Option<usize>>,
}

/// All declarations of a host.
pub(super) struct Walk<'s> {
    pub(super) source: &'s Source,
    pub(super) values: HostValues<'s>,
    pub(super) frames: Vec<Frame>,
    pub(super) placed: Vec<Placed<'s>>,
    /// The declarations that `hosts` has left out, each with its frame.
    pub(super) skipped: Vec<(&'s Declaration, usize)>,
    pub(super) work: Work,
    pub(super) items: usize,
}
