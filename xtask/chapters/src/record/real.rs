//! Reduces the output of a command to what its page shows: the lines that the chapter checks,
//! with their real values, and `...` for the others.

use std::ops::Range;

use super::StepRecord;
use crate::document::pattern::Checked;
use crate::document::redact::{Piece, PieceKind};
use crate::document::{Console, Step, colour};

/// A line of output, before and after redaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Line {
    /// The name of the node whose output follows.
    Label(String),
    /// A line that the command has printed.
    Printed(Vec<Piece>),
}

impl Line {
    pub(crate) fn label(node: &str) -> Line {
        Line::Label(node.to_owned())
    }

    pub(crate) fn of(pieces: Vec<Piece>) -> Line {
        Line::Printed(pieces)
    }

    /// The text with its real values.
    pub(crate) fn shown(&self) -> String {
        match self {
            Line::Label(_) => self.compared(),
            Line::Printed(pieces) => pieces.iter().map(|it| it.shown.as_str()).collect(),
        }
    }

    /// The text that is compared with the chapter.
    pub(crate) fn compared(&self) -> String {
        match self {
            Line::Label(node) => format!("{node}:"),
            Line::Printed(pieces) => {
                colour::plain(&pieces.iter().map(|it| it.compared.as_str()).collect::<String>())
            }
        }
    }
}

/// A line of the page, with the byte ranges that can differ between runs.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Shown {
    text: String,
    varies: Vec<Range<usize>>,
}

/// The nodes that have printed the same, and their lines.
#[derive(Default)]
struct Group {
    nodes: Vec<String>,
    /// Whether a check would accept these lines from another node too.
    may_move: bool,
    /// `None` stands for unchecked lines.
    lines: Vec<Option<Shown>>,
}

/// The record of a command. `got` and `real` are its result, before and after redaction.
pub(crate) fn record(
    console: &Console,
    step: &Step,
    got: &StepRecord,
    real: &[Line],
) -> StepRecord {
    let mut record =
        StepRecord { command: got.command.clone(), exit: got.exit, ..StepRecord::default() };
    let mut texts = Vec::new();
    for Group { nodes, may_move, lines } in groups(console, step, got, real) {
        if !nodes.is_empty() {
            let names = nodes.join(", ");
            record.varies.extend(may_move.then(|| format!("{}:0..{}", texts.len(), names.len())));
            record.labels.push(texts.len());
            texts.push(format!("{names}:"));
        }
        for line in lines {
            let Shown { text, varies } =
                line.unwrap_or(Shown { text: "...".into(), varies: vec![] });
            let place = |range: &Range<usize>| format!("{}:{range:?}", texts.len());
            record.varies.extend(varies.iter().map(place));
            texts.push(text);
        }
    }
    record.lines = texts.iter().map(|text| colour::plain(text)).collect();
    if record.lines != texts {
        record.coloured = texts;
    }
    record
}

/// Reads an entry of [`StepRecord::varies`].
pub(crate) fn place(entry: &str) -> Option<(usize, Range<usize>)> {
    let (line, range) = entry.split_once(':')?;
    let (start, end) = range.split_once("..")?;
    Some((line.parse().ok()?, start.parse().ok()?..end.parse().ok()?))
}

fn groups(console: &Console, step: &Step, got: &StepRecord, real: &[Line]) -> Vec<Group> {
    let Some(pattern) = console.pattern(&step.expected) else { return Vec::new() };
    let checks = pattern.pairs(&got.lines, console.match_mode).unwrap_or_default();
    let mut groups: Vec<Group> = vec![Group::default()];
    for ((line, compared), check) in real.iter().zip(&got.lines).zip(checks) {
        let shown = match (line, check) {
            (Line::Label(node), _) => {
                let is_named =
                    matches!(check, Checked::By(at) if step.expected[at].trim_end() == compared);
                groups.push(Group {
                    nodes: vec![node.clone()],
                    may_move: !is_named,
                    lines: vec![],
                });
                continue;
            }
            (Line::Printed(_), Checked::Not) => None,
            (Line::Printed(pieces), Checked::Whole) => Some(shown(pieces, &[])),
            (Line::Printed(pieces), Checked::By(at)) => {
                Some(shown(pieces, &pattern.wildcards(at, compared)))
            }
        };
        let Some(Group { lines, .. }) = groups.last_mut() else { continue };
        if shown.is_some() || lines.last() != Some(&None) {
            lines.push(shown);
        }
    }
    let mut merged: Vec<Group> = Vec::new();
    for group in groups {
        let is_same = |other: &&mut Group| {
            !other.nodes.is_empty()
                && other.may_move == group.may_move
                && other.lines == group.lines
        };
        match merged.iter_mut().find(is_same) {
            Some(other) => other.nodes.extend(group.nodes),
            None => merged.push(group),
        }
    }
    merged
}

/// Puts the real values back into a line. `wildcards` are ranges of the compared text.
fn shown(pieces: &[Piece], wildcards: &[Range<usize>]) -> Shown {
    let text: String = pieces.iter().map(|piece| piece.shown.as_str()).collect();
    // The wildcards count bytes without the colours.
    let wildcards = if text.contains('\u{1b}') { &[] } else { wildcards };
    let mut varies: Vec<Range<usize>> = Vec::new();
    let mut add = |range: Range<usize>| match varies.last_mut() {
        _ if range.is_empty() => {}
        Some(last) if last.end >= range.start => last.end = range.end,
        _ => varies.push(range),
    };
    let (mut compared, mut real) = (0, 0);
    for piece in pieces {
        if piece.kind == PieceKind::Value {
            add(real..real + piece.shown.trim_end().len());
        } else {
            let end = compared + piece.compared.len();
            let moved = |at: usize| at.clamp(compared, end) - compared + real;
            wildcards.iter().for_each(|range| add(moved(range.start)..moved(range.end)));
        }
        compared += piece.compared.len();
        real += piece.shown.len();
    }
    let trimmed = |range: Range<usize>| {
        let part = &text[range.clone()];
        let start = range.end - part.trim_start().len();
        Some(start..start + part.trim().len()).filter(|range| !range.is_empty())
    };
    Shown { varies: varies.into_iter().filter_map(trimmed).collect(), text }
}

/// The characters around a part of a line that can differ between runs, while it is rendered.
pub(crate) const VARYING_VALUE_MARKERS: [char; 2] = ['\u{f8f0}', '\u{f8f1}'];
