//! The work that one evaluation may do. `limits` charges it, and extends it for a large input.

use crate::Read;

/// The work for a small input. One unit is the work of copying or comparing one byte. This keeps an
/// evaluation within 64 MiB and 50 ms.
pub(super) const BASE_WORK: usize = 16 << 20;
/// What one evaluation may spend, and what it has spent.
pub(crate) struct Budget<'v> {
    pub(crate) spent: usize,
    pub(super) work_max: usize,
    /// `work_max` never grows beyond this.
    pub(super) ceiling: usize,
    /// How many times the base limits apply. `None` until the input has been measured.
    pub(super) shares: Option<usize>,
    /// The values of the site that count as input. `None` if all do.
    pub(super) reads: Option<&'v [Read]>,
}

impl<'v> Budget<'v> {
    /// For a rule or a plain file. A rule has only those values of its site that it reads.
    pub(crate) fn standalone() -> Self {
        Budget { spent: 0, work_max: BASE_WORK, ceiling: usize::MAX, shares: None, reads: None }
    }

    /// For the template of a site. It starts with `work`, and never gets more than `ceiling`.
    pub(crate) fn of_site(work: usize, ceiling: usize, reads: &'v [Read]) -> Self {
        Budget { spent: 0, work_max: work.min(ceiling), ceiling, shares: None, reads: Some(reads) }
    }
}
