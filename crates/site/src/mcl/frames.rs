//! The uses of blocks. Each call, include and round of a loop has a frame, with one slot for each
//! definition of its block.

use super::syntax::{BlockId, DefinitionId, Tree};
use super::{DEPTH_MAX, USES_MAX};
use quorate_base::diag::{Diagnostic, Span};

pub(super) type FrameId = usize;

/// How many uses an error shows.
const SHOWN_MAX: usize = 4;

struct Frame {
    block: BlockId,
    /// The frame of the block around this one.
    outer: Option<FrameId>,
    /// The frame and the place of the call or the include.
    user: Option<(FrameId, Span)>,
    first_slot: usize,
}

pub(super) struct Frames<'t, T> {
    tree: &'t Tree,
    /// Starts with one frame for the top block of each file.
    frames: Vec<Frame>,
    slots: Vec<Option<T>>,
}

impl<'t, T> Frames<'t, T> {
    pub(super) fn new(tree: &'t Tree) -> Self {
        let mut all = Frames { tree, frames: Vec::new(), slots: Vec::new() };
        for top in (0..tree.blocks.len()).filter(|id| tree.blocks[*id].parent.is_none()) {
            all.open(top, None, None);
        }
        all
    }

    /// The memory of one frame of this block.
    pub(super) fn bytes(&self, block: BlockId) -> usize {
        size_of::<Frame>() + self.tree.blocks[block].definitions.len() * size_of::<Option<T>>()
    }

    pub(super) fn open(
        &mut self,
        block: BlockId,
        outer: Option<FrameId>,
        user: Option<(FrameId, Span)>,
    ) -> FrameId {
        let first_slot = self.slots.len();
        self.slots.resize_with(first_slot + self.tree.blocks[block].definitions.len(), || None);
        let user = user.or_else(|| self.frames[outer?].user);
        self.frames.push(Frame { block, outer, user, first_slot });
        self.frames.len() - 1
    }

    pub(super) fn of_file(&self, top: BlockId) -> FrameId {
        self.tree.blocks[top].file
    }

    pub(super) fn block(&self, frame: FrameId) -> BlockId {
        self.frames[frame].block
    }

    /// The frame that has a definition, as `from` sees it.
    pub(super) fn home(&self, from: FrameId, definition: DefinitionId) -> FrameId {
        let block = self.tree.definitions[definition].block;
        let mut around = std::iter::successors(Some(from), |frame| self.frames[*frame].outer);
        around.find(|frame| self.frames[*frame].block == block).unwrap_or(self.of_file(block))
    }

    pub(super) fn slot(&mut self, frame: FrameId, index: usize) -> &mut Option<T> {
        &mut self.slots[self.frames[frame].first_slot + index]
    }

    pub(super) fn used_at(&self, frame: FrameId) -> Option<Span> {
        self.frames[frame].user.map(|(_, span)| span)
    }

    /// Adds the innermost calls and includes that lead to a finding.
    pub(super) fn with_uses(&self, frame: FrameId, mut found: Diagnostic) -> Diagnostic {
        let uses = std::iter::successors(self.frames[frame].user, |(it, _)| self.frames[*it].user);
        found.related.extend(uses.take(SHOWN_MAX).map(|(_, span)| (span, "used here".to_owned())));
        found
    }
}

/// How deep the check or the evaluation is.
#[derive(Default)]
pub(super) struct Depth {
    /// Variables, calls and includes.
    pub(super) uses: usize,
    /// Expressions and blocks.
    pub(super) levels: usize,
}

impl Depth {
    pub(super) fn excess(&self) -> Option<String> {
        let (limit, what) = match self {
            Depth { uses, .. } if *uses > USES_MAX => (USES_MAX, "variables, calls and includes"),
            Depth { levels, .. } if *levels > DEPTH_MAX => (DEPTH_MAX, "expressions and blocks"),
            _ => return None,
        };
        Some(format!("more than {limit} {what} are inside each other"))
    }
}
