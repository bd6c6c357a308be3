//! Computes the position of each resource in a picture of the graph. The caller assigns each
//! resource to a column. Each column is sorted so that edges are short and rarely cross.

use std::ops::Range;

/// The maximum number of bends in all edges together. If a picture needs more bends, its edges are
/// drawn as straight lines.
///
/// The picture shows resources as boxes in columns. To pass between the boxes, an edge bends in
/// each column that it crosses. A huge graph could thus need millions of bends.
const BENDS_MAX: usize = 20_000;

/// How many times the boxes in each column are sorted. The boxes are sorted by the positions of
/// their neighbours in the graph. A higher number would hardly improve the picture.
const SWEEPS: usize = 6;

/// The vertical positions of resources and edges, in points.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Layout {
    /// The distance from the top of the picture to the centre of each resource.
    pub(super) y: Vec<f64>,
    /// The y coordinates of each edge's bends. An edge has one bend in each column that it crosses.
    /// The edges are in input order.
    pub(super) bends: Vec<Vec<f64>>,
    /// The total height.
    pub(super) height: f64,
}

/// One item in a column of the picture. It is either the box of a resource or a gap through which
/// an edge passes.
struct Spot {
    /// The vertical space that the spot needs.
    height: f64,
    before: Vec<usize>,
    after: Vec<usize>,
    y: f64,
}

/// Computes the layout. For each resource, `ranks` holds the column and `heights` holds the height
/// of the box. The list `edges` determines the order of the boxes within each column.
pub(super) fn place(ranks: &[usize], heights: &[f64], edges: &[(usize, usize)]) -> Layout {
    let mut spots: Vec<Spot> = heights.iter().map(|height| spot(*height)).collect();
    let mut columns: Vec<Vec<usize>> =
        vec![Vec::new(); ranks.iter().max().map_or(0, |max| max + 1)];
    for (at, rank) in ranks.iter().enumerate() {
        columns[*rank].push(at);
    }
    let span = |edge: &(usize, usize)| ranks[edge.1].saturating_sub(ranks[edge.0] + 1);
    let with_bends = edges.iter().map(span).sum::<usize>() <= BENDS_MAX;
    let mut of_edges: Vec<Range<usize>> = Vec::with_capacity(edges.len());
    for edge in edges {
        let first = spots.len();
        let mut last = edge.0;
        for step in 0..if with_bends { span(edge) } else { 0 } {
            let bend = spots.len();
            spots.push(spot(BEND_HEIGHT));
            columns[ranks[edge.0] + 1 + step].push(bend);
            connect(&mut spots, last, bend);
            last = bend;
        }
        connect(&mut spots, last, edge.1);
        of_edges.push(first..spots.len());
    }
    for column in &columns {
        stack(&mut spots, column);
    }
    for sweep in 0..SWEEPS {
        order(&mut spots, &mut columns, sweep % 2 == 0);
    }
    for sweep in 0..SWEEPS {
        settle(&mut spots, &columns, sweep % 2 == 0);
    }
    let top = spots.iter().map(|one| one.y - one.height / 2.0).fold(f64::INFINITY, f64::min);
    let bottom = spots.iter().map(|one| one.y + one.height / 2.0).fold(0.0, f64::max);
    let top = if top.is_finite() { top } else { 0.0 };
    Layout {
        y: spots[..heights.len()].iter().map(|one| one.y - top).collect(),
        bends: of_edges
            .into_iter()
            .map(|range| spots[range].iter().map(|one| one.y - top).collect())
            .collect(),
        height: bottom - top,
    }
}

/// The room that an edge needs where it passes between boxes.
const BEND_HEIGHT: f64 = 14.0;

fn spot(height: f64) -> Spot {
    Spot { height, before: Vec::new(), after: Vec::new(), y: 0.0 }
}

fn connect(spots: &mut [Spot], from: usize, to: usize) {
    spots[from].after.push(to);
    spots[to].before.push(from);
}

/// Stacks the [`Spot`]s of a column from top to bottom, centred on zero.
fn stack(spots: &mut [Spot], column: &[usize]) {
    let all: f64 = column.iter().map(|at| spots[*at].height).sum();
    let mut top = -all / 2.0;
    for at in column {
        spots[*at].y = top + spots[*at].height / 2.0;
        top += spots[*at].height;
    }
}

/// Sorts the [`Spot`]s of each column by the mean y coordinate of their predecessors. If `forward`
/// is false, uses the successors instead. The sort is stable.
fn order(spots: &mut [Spot], columns: &mut [Vec<usize>], forward: bool) {
    for column in in_direction(columns.len(), forward) {
        let mut wanted: Vec<(f64, usize)> =
            columns[column].iter().map(|at| (mean(spots, *at, forward), *at)).collect();
        wanted.sort_by(|one, other| one.0.total_cmp(&other.0));
        columns[column] = wanted.into_iter().map(|(_, at)| at).collect();
        stack(spots, &columns[column]);
    }
}

/// Moves each [`Spot`] up or down towards its predecessors in the graph. If `forward` is false,
/// uses the successors instead. The order within each column stays the same.
fn settle(spots: &mut [Spot], columns: &[Vec<usize>], forward: bool) {
    for column in in_direction(columns.len(), forward) {
        let wanted: Vec<f64> = columns[column].iter().map(|at| mean(spots, *at, forward)).collect();
        let mut free = f64::NEG_INFINITY;
        let mut pushed = 0.0;
        for (at, wanted) in columns[column].iter().zip(&wanted) {
            let half = spots[*at].height / 2.0;
            let y = wanted.max(free + half);
            spots[*at].y = y;
            free = y + half;
            pushed += y - wanted;
        }
        // The loop above resolved overlaps by pushing the items of the column downwards. To
        // compensate, move the whole column up by the average distance of these pushes.
        let shift = pushed / (wanted.len().max(1) as f64);
        columns[column].iter().for_each(|at| spots[*at].y -= shift);
    }
}

fn in_direction(columns: usize, forward: bool) -> Box<dyn Iterator<Item = usize>> {
    if forward { Box::new(0..columns) } else { Box::new((0..columns).rev()) }
}

/// The mean y coordinate of the neighbours of `spots[at]` on one side. A forward pass uses the
/// predecessors, and a backward pass uses the successors. If there are no such neighbours, returns
/// the current y coordinate of `spots[at]`.
fn mean(spots: &[Spot], at: usize, forward: bool) -> f64 {
    let neighbours = if forward { &spots[at].before } else { &spots[at].after };
    if neighbours.is_empty() {
        return spots[at].y;
    }
    neighbours.iter().map(|one| spots[*one].y).sum::<f64>() / neighbours.len() as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_two_of_a_column_overlap_and_all_is_inside() {
        let edges = [(0, 1), (0, 2), (0, 3), (1, 4), (2, 4), (0, 4), (3, 5)];
        let (ranks, heights) = ([0, 1, 1, 1, 2, 2], [20.0; 6]);
        let layout = place(&ranks, &heights, &edges);
        for (one, other) in [(1, 2), (2, 3), (1, 3), (4, 5)] {
            assert!((layout.y[one] - layout.y[other]).abs() >= 20.0 - 1e-6, "{layout:?}");
        }
        assert!(layout.y.iter().all(|y| *y >= 10.0 - 1e-6 && *y <= layout.height - 10.0 + 1e-6));
        assert_eq!(layout.bends[5].len(), 1, "the edge over a column passes it once");
    }

    #[test]
    fn crossed_pairs_are_uncrossed() {
        let layout = place(&[0, 0, 1, 1], &[20.0; 4], &[(0, 3), (1, 2)]);
        assert_eq!(layout.y[0] < layout.y[1], layout.y[3] < layout.y[2], "{layout:?}");
    }

    #[test]
    fn edges_are_straight_if_they_need_too_many_bends() {
        let ranks: Vec<usize> = (0..2_000).collect();
        let mut edges: Vec<(usize, usize)> = (1..2_000).map(|to| (to - 1, to)).collect();
        edges.extend((2..2_000).map(|to| (0, to)));
        let layout = place(&ranks, &vec![20.0; 2_000], &edges);
        assert!(layout.bends.iter().all(Vec::is_empty));
    }

    #[test]
    fn empty_picture_has_no_places() {
        assert_eq!(place(&[], &[], &[]), Layout { height: 0.0, ..Layout::default() });
    }
}
