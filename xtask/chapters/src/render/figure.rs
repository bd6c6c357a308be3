//! Draws the nodes of a chapter: whether each one runs, its role, and the arrows between them.

use std::f64::consts::TAU;

use super::escape;

/// The height of a node's box, in SVG units.
const HEIGHT: f64 = 54.0;
/// The width of a letter, at most.
const LETTER: f64 = 9.0;
/// The space that an arrow has at least between two boxes.
const BETWEEN: f64 = 70.0;
/// A role is cut after this many letters.
const LONGEST_ROLE: usize = 28;

/// A node as it is drawn.
struct Drawn<'a> {
    name: &'a str,
    state: &'a str,
    /// The second line of the box.
    note: String,
}

impl<'a> Drawn<'a> {
    fn read(line: &'a str) -> Option<Drawn<'a>> {
        let mut words = line.strip_prefix("node ")?.splitn(3, ' ');
        let (name, state) = (words.next()?, words.next()?);
        let role = words.next().unwrap_or_default();
        let mut note: String = role.chars().take(LONGEST_ROLE).collect();
        if note.len() < role.len() {
            note.push('…');
        }
        let note = match (state, note.as_str()) {
            ("running", _) => note,
            (_, "") => state.to_owned(),
            _ => format!("{note} ({state})"),
        };
        Some(Drawn { name, state, note })
    }

    fn svg(&self, (x, y): (f64, f64), width: f64) -> String {
        let (name, state) = (escape(self.name), escape(self.state));
        let (left, top) = (x - width / 2.0, y - HEIGHT / 2.0);
        let above = if self.note.is_empty() { y } else { y - 10.0 };
        format!(
            "<g class=\"node {state}\" data-node=\"{name}\"><rect x=\"{left:.1}\" y=\"{top:.1}\" \
             width=\"{width}\" height=\"{HEIGHT}\" rx=\"8\"/><text class=\"name\" x=\"{x:.1}\" \
             y=\"{above:.1}\">{name}</text><text x=\"{x:.1}\" y=\"{:.1}\">{}</text></g>",
            y + 11.0,
            escape(&self.note),
        )
    }
}

/// The centres of `count` boxes of this width: two side by side, and more on a ring.
fn places(count: usize, width: f64) -> Vec<(f64, f64)> {
    let step = TAU / count as f64;
    // On a ring of radius 1, two neighbours are at least this far apart in one of both directions.
    let (first, apart) = match count {
        ..=2 => (TAU / 2.0, 2.0),
        3 => (-TAU / 4.0, 1.6),
        4 => (-TAU * 3.0 / 8.0, 2.0_f64.sqrt()),
        _ => (-TAU / 4.0, (step / 2.0).sin() * 2.0_f64.sqrt()),
    };
    let radii = ((width + BETWEEN) / apart, (HEIGHT + BETWEEN) / apart);
    let place = |index| first + step * index as f64;
    (0..count).map(place).map(|angle| (radii.0 * angle.cos(), radii.1 * angle.sin())).collect()
}

/// Draws an arrow from the edge of one box to the edge of another. A cut arrow gets a cross.
fn arrow(class: &str, from: (f64, f64), to: (f64, f64), width: f64) -> String {
    let (dx, dy) = (to.0 - from.0, to.1 - from.1);
    let inside = ((width / 2.0 + 5.0) / dx.abs()).min((HEIGHT / 2.0 + 5.0) / dy.abs());
    let (x, y) = (from.0 + dx * inside, from.1 + dy * inside);
    let length = dx.hypot(dy) * (1.0 - 2.0 * inside);
    let cross = match class {
        "cut" => format!(
            "<path class=\"cross\" d=\"M{:.1} -6l12 12m0 -12l-12 12\"/>",
            length / 2.0 - 10.0
        ),
        _ => String::new(),
    };
    format!(
        "<g class=\"{class}\" transform=\"translate({x:.1} {y:.1}) rotate({:.1})\"><line \
         x2=\"{:.1}\"/><path d=\"M{length:.1} 0l-10 5v-10z\"/>{cross}</g>",
        dy.atan2(dx).to_degrees(),
        length - 9.0,
    )
}

/// Draws the lines that `Figure::describe` has made. The page's style sheet sets the colours.
pub(crate) fn svg(lines: &[String], caption: &str) -> String {
    let nodes: Vec<Drawn<'_>> = lines.iter().filter_map(|line| Drawn::read(line)).collect();
    let letters = nodes.iter().map(|node| node.name.len().max(node.note.chars().count())).max();
    let width = (letters.unwrap_or(0) as f64 * LETTER + 20.0).max(96.0);
    let places = places(nodes.len(), width);
    let place = |name: &str| Some(places[nodes.iter().position(|node| node.name == name)?]);
    let arrows = lines.iter().filter_map(|line| match line.split(' ').collect::<Vec<_>>()[..] {
        [class @ ("arrow" | "cut"), from, to] => {
            Some(arrow(class, place(from)?, place(to)?, width))
        }
        _ => None,
    });
    let boxes = nodes.iter().zip(&places).map(|(node, place)| node.svg(*place, width));
    let extent = |values: Vec<f64>, size: f64| {
        let least = values.iter().copied().reduce(f64::min).unwrap_or(0.0);
        let most = values.iter().copied().reduce(f64::max).unwrap_or(0.0);
        (least - size / 2.0 - 2.0, most - least + size + 4.0)
    };
    let (left, wide) = extent(places.iter().map(|place| place.0).collect(), width);
    let (top, high) = extent(places.iter().map(|place| place.1).collect(), HEIGHT);
    format!(
        "<svg viewBox=\"{left:.0} {top:.0} {wide:.0} {high:.0}\" width=\"{wide:.0}\" role=\"img\" \
         class=\"picture\"><title>{}</title>{}</svg>",
        escape(&[caption, &lines.join("; ")].join(" — ")),
        arrows.chain(boxes).collect::<String>(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::document::{Figure, FigureNode};
    use lab::NodeState;
    use lab::engine::State;

    fn strings(texts: &[&str]) -> Vec<String> {
        texts.iter().map(|text| (*text).to_owned()).collect()
    }

    fn node(name: &str, state: State, cut_from: &[&str]) -> NodeState {
        NodeState {
            name: name.to_owned(),
            state,
            cut_from: strings(cut_from).into_iter().collect(),
        }
    }

    #[test]
    fn arrow_is_cut_if_a_node_is_off_or_a_link_is_cut() {
        let body = strings(&["a: <front>", "a -> b -> c", "", "a -> d", "$ role"]);
        let (figure, mistakes) = Figure::parse(&body, "x".into(), &strings(&["a", "b", "c", "d"]));
        assert_eq!(mistakes, []);
        let nodes = [
            node("a", State::Running, &[]),
            node("b", State::Running, &[]),
            node("c", State::Running, &["b"]),
            node("d", State::Exited, &[]),
        ];
        let nodes = nodes.map(|state| FigureNode {
            word: Some(state.name.clone()),
            answer: if state.name == "b" { "the leader".into() } else { String::new() },
            state,
        });
        let lines = figure.describe(&nodes);
        let expected = [
            "node a running <front>",
            "node b running the leader",
            "node c running",
            "node d off",
            "arrow a b",
            "cut b c",
            "cut a d",
        ];
        assert_eq!(lines, expected);
        let svg = svg(&lines, "x");
        assert!(svg.contains(">&lt;front&gt;</text>") && !svg.contains("<front>"), "{svg}");
        assert_eq!(svg.matches("class=\"cut\"").count(), 2);
    }

    #[test]
    fn mistakes_are_reported_with_their_line() {
        let body = strings(&["wbe: server", "web -> web", "web", "$ a", "$ b"]);
        let (_, mistakes) = Figure::parse(&body, String::new(), &strings(&["web"]));
        assert_eq!(mistakes.iter().map(|(line, _)| *line).collect::<Vec<_>>(), [0, 1, 2, 4]);
        assert_eq!(mistakes[0].1, "no node `wbe`: the chapter has web");
    }

    #[test]
    fn boxes_never_overlap() {
        for (count, width) in (1..=30).flat_map(|count| [(count, 96.0), (count, 350.0)]) {
            let places = places(count, width);
            for (index, one) in places.iter().enumerate() {
                for other in &places[..index] {
                    let is_apart = (one.0 - other.0).abs() > width + 30.0
                        || (one.1 - other.1).abs() > HEIGHT + 30.0;
                    assert!(is_apart, "{count} nodes: {one:?} and {other:?}");
                }
            }
        }
    }
}
