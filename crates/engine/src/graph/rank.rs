//! The rank of each resource: the length of the longest path to it.
//!
//! This module does not report cycles; [`super::declared_cycles`] does.

/// Returns the rank of each of the `n` vertices. A vertex without predecessors has rank 0. The rank
/// of any other vertex is 1 more than the highest rank among its predecessors. Each edge is a pair
/// `(from, to)`.
///
/// A cycle does not cause an endless loop. However, the ranks are then unreliable for the vertices
/// in the cycle and for all vertices after it.
pub fn ranks(n: usize, edges: impl Iterator<Item = (usize, usize)> + Clone) -> Vec<usize> {
    let (mut first, mut waits_for) = (vec![0; n + 1], vec![0_usize; n]);
    for (from, to) in edges.clone() {
        first[from + 1] += 1;
        waits_for[to] += 1;
    }
    for at in 0..n {
        first[at + 1] += first[at];
    }
    // `after` lists the successors of all vertices, grouped by vertex. The group of vertex `v`
    // starts at index `first[v]` and ends before `first[v + 1]`.
    let (mut next, mut after) = (first.clone(), vec![0; first[n]]);
    for (from, to) in edges {
        after[next[from]] = to;
        next[from] += 1;
    }
    let mut ranks = vec![0; n];
    let mut ready: Vec<usize> = (0..n).filter(|at| waits_for[*at] == 0).collect();
    while let Some(at) = ready.pop() {
        for to in &after[first[at]..first[at + 1]] {
            ranks[*to] = ranks[*to].max(ranks[at] + 1);
            waits_for[*to] -= 1;
            if waits_for[*to] == 0 {
                ready.push(*to);
            }
        }
    }
    ranks
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rank_is_longest_way_and_cycles_keep_their_first_rank() {
        for (n, edges, wanted) in [
            (0, &[][..], &[][..]),
            (3, &[], &[0, 0, 0]),
            (4, &[(2, 0), (0, 1), (2, 1), (2, 1)], &[1, 2, 0, 0]),
            (5, &[(0, 1), (1, 2), (2, 1), (2, 3), (0, 4)], &[0, 1, 0, 0, 1]),
        ] {
            assert_eq!(ranks(n, edges.iter().copied()), wanted, "{edges:?}");
        }
    }
}
