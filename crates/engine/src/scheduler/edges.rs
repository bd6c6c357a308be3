//! Connects the slots along the edges of a new graph, and ranks them in topological order.

use super::Engine;
use super::vertex::Successor;
use crate::graph::{self, Edge, EdgeOrigin, Graph};

impl Engine {
    /// Rebuilds the predecessors and successors of each vertex.
    ///
    /// Returns the edges that only keep the edits of a file in their written order, as pairs of
    /// slots. They are no dependencies, so they count only for the ranks.
    pub(super) fn rebuild_edges(&mut self, graph: &Graph) -> Vec<(usize, usize)> {
        for slot in &mut self.slots {
            slot.unlink();
        }

        let mut written_order = Vec::new();
        for ((from, to), edge) in &graph.edges {
            let from = self.seek_slot(from);
            let to = self.seek_slot(to);
            // The compiler never produces an edge to a missing vertex. Ignore one anyway.
            let (Some(from), Some(to)) = (from, to) else { continue };
            if edge.is_written_order() {
                written_order.push((from, to));
            } else {
                self.link_pair(from, to, edge);
            }
        }
        written_order
    }

    fn link_pair(&mut self, from: usize, to: usize, edge: &Edge) {
        let only_orders = edge.only_orders();
        // A resource such as a timer notifies its successors without a `notify` flag.
        let notify = edge.notify || (self.slots[from].events_are_changes && !only_orders);
        let is_declared = edge.origin == EdgeOrigin::Declared;
        let successor = Successor { to, notify, only_orders, is_declared };

        self.slots[from].successors.push(successor);
        let gate = successor.sees(self.slots[from].gate);
        self.slots[to].link_predecessor(from, gate, successor);
    }

    /// Gives each vertex a higher rank than its predecessors. This is always possible, because the
    /// compiler rejects cycles.
    pub(super) fn rank_slots(&mut self, written_order: &[(usize, usize)]) {
        let edges = self.slots.iter().enumerate().flat_map(|(from, slot)| {
            slot.successors.iter().map(move |successor| (from, successor.to))
        });
        let ranks = graph::ranks(self.slots.len(), edges.chain(written_order.iter().copied()));
        for (slot, rank) in self.slots.iter_mut().zip(ranks) {
            slot.rank = rank;
        }
    }
}
