//! Cuts a large text into pieces, reads them independently, and joins the results.
//!
//! Each cut should lie between two entries of a list. This module guesses from the indentation
//! where to cut. The parser then checks each guess.
//!
//! For example, suppose that a cut lies in the `file:` list under `resources:`. The lines
//! `resources:` and `file:` are prepended to the piece after the cut. A dummy entry (`- ~`) is
//! appended to the piece before the cut.
//!
//! After parsing, the dummy entry must be the last item of the `file:` list. It must also have the
//! expected indentation. If both checks pass, the guess was right. The next piece then parses
//! exactly as it would in the whole text.
//!
//! If a guess was wrong, or there is any error or warning, the caller must parse the text in one go
//! instead. Only that full parse reports mistakes.

use std::collections::BTreeSet;
use std::rc::Rc;

use super::seams::{self, List, Seams};
use super::shift::Shift;
use crate::yaml::TEXT_BYTES_MAX;
use crate::yaml::findings::Findings;
use crate::yaml::program::{self, checks};
use crate::yaml::tree::node::{Data, Node};
use crate::yaml::tree::parser::{self, Document, VALUES_MAX};
use quorate_resources::graph::{Program, ResourceSpec};
use quorate_resources::kind::{self, Kind};

/// A slice of a graph file's text. Each cut between two pieces lies at the start of a list entry.
#[derive(Clone, Debug)]
pub struct Piece<'a> {
    text: &'a str,
    /// The number of bytes and lines before the piece.
    bytes: usize,
    lines: usize,
    /// The list that contains the first entry of the piece. `None` for the first piece.
    above: Option<KeyPath<'a>>,
    /// The list that contains the first entry of the next piece. `None` for the last piece.
    below: Option<KeyPath<'a>>,
}

/// The result of parsing one [`Piece`] of a graph file.
#[derive(Debug)]
pub struct Part {
    program: Program,
    seams: Seams,
    /// The top-level YAML keys in this part of the graph file, such as `resources`. The list omits
    /// any key that was prepended to make this part parsable (see [`KeyPath::heading`]).
    keys: Vec<String>,
    /// The keys below `resources`, such as `file`. The list omits any key that was prepended to
    /// make this part parsable (see [`KeyPath::heading`]).
    kinds: Vec<String>,
    /// Whether this part of the graph file starts in the middle of a list of resources.
    goes_on: bool,
}

/// Cuts a text into pieces of about `size` bytes. Returns `None` if the text is too short or too
/// long, or if no line looks like a place to cut.
pub fn cut(text: &str, size: usize) -> Option<Vec<Piece<'_>>> {
    if text.len() > TEXT_BYTES_MAX {
        return None;
    }
    let (mut pieces, mut look): (Vec<Piece<'_>>, _) = (Vec::new(), LineShape::default());
    let (mut start, mut at, mut line) = (0, 0, 0);
    let (mut lines, mut above) = (0, None);
    for one in crate::yaml::lines::lines(text) {
        let entry = look.at(one);
        if entry && at - start >= size {
            let (text, below) = (&text[start..at], look.way);
            pieces.push(Piece { text, bytes: start, lines, above, below });
            (start, lines, above) = (at, line, below);
        }
        at += one.len();
        line += 1;
    }
    let last = Piece { text: &text[start..], bytes: start, lines, above, below: None };
    pieces.push(last);
    (pieces.len() > 1).then_some(pieces)
}

/// Identifies a YAML list by its parent keys, such as `resources` and `file`. Also holds the
/// indentation of the `-` before each entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct KeyPath<'a> {
    /// The name of the resource kind, such as `file`, and the indentation of that YAML key. `None`
    /// for the list of edges.
    kind: Option<(&'a str, usize)>,
    dash: usize,
}

impl<'a> KeyPath<'a> {
    fn keys(self) -> impl Iterator<Item = (&'a str, usize)> {
        let first = if self.kind.is_some() { "resources" } else { "edges" };
        std::iter::once((first, 0)).chain(self.kind)
    }

    /// Returns the parent keys, one per line, such as `resources:` and `file:`. They are prepended
    /// to a [`Piece`] that starts in the middle of a list.
    fn heading(self) -> String {
        self.keys().map(|(key, indent)| format!("{:indent$}{key}:\n", "")).collect()
    }

    /// Returns a line with a dummy list entry (`- ~`). The line is appended to a [`Piece`] that
    /// ends in the middle of a list.
    fn ending(self) -> String {
        format!("{:1$}- ~\n", "", self.dash)
    }

    /// Checks that the document starts with the keys in this `KeyPath`, such as `resources:` and
    /// `file:`, followed by a list. The first entry of that list must be on the line that starts at
    /// the byte offset `at`.
    fn begins(self, text: &str, root: &Node, at: usize) -> Option<()> {
        let mut node = root;
        for (name, _) in self.keys() {
            let first = seams::entries(node)?.first().filter(|first| &*first.key.text == name)?;
            node = &first.value;
        }
        let Data::List(items) = &node.data else { return None };
        self.is_line(text, items.first()?, at)
    }

    /// Removes the dummy entry that [`KeyPath::ending`] appended. The dummy must be the last item
    /// of the list at this key path. Its line must start at the byte offset `at`. Returns `None` if
    /// either check fails.
    fn take_ending(self, text: &str, root: &mut Rc<Node>, at: usize) -> Option<()> {
        let mut node = root;
        for (name, indent) in self.keys() {
            let Data::Map(entries) = &mut Rc::get_mut(node)?.data else { return None };
            let last = entries.last_mut().filter(|last| &*last.key.text == name)?;
            if seams::indent(text, last.key.span) != Some(indent) {
                return None;
            }
            node = &mut last.value;
        }
        let Data::List(items) = &mut Rc::get_mut(node)?.data else { return None };
        let last = items.pop().filter(|last| last.is_null() && !items.is_empty())?;
        self.is_line(text, &last, at)
    }

    fn is_line(self, text: &str, item: &Node, at: usize) -> Option<()> {
        let (starts, dash) = seams::starts(text, std::iter::once(item.span))?;
        (starts == [at] && dash == self.dash).then_some(())
    }

    /// The number of extra YAML nodes in the lines that are prepended to a [`Piece`]. These lines
    /// come from [`KeyPath::heading`]. The top-level map is one node. Each prepended line, such as
    /// `file:`, adds two more: a key and its value.
    fn values(self) -> usize {
        1 + 2 * self.keys().count()
    }
}

impl Piece<'_> {
    /// Parses the piece. Returns `None` if the caller must parse the whole text instead.
    pub fn read(&self) -> Option<Part> {
        self.read_with(kind::all())
    }

    fn read_with(&self, kinds: &[&Kind]) -> Option<Part> {
        let heading = self.above.map(KeyPath::heading).unwrap_or_default();
        let ending = self.below.map(KeyPath::ending).unwrap_or_default();
        let text = [&heading, self.text, &ending].concat();
        let mut sink = Findings::default();
        let mut document = parser::document(&text, &mut sink)?;
        if let Some(way) = self.below {
            way.take_ending(&text, &mut document.root, text.len() - ending.len())?;
        }
        if let Some(way) = self.above {
            way.begins(&text, &document.root, heading.len())?;
        }
        let mut seams = Seams::found(&text, &document)?;
        let added = self.above.map_or(0, KeyPath::values) + usize::from(self.below.is_some());
        seams.values = seams.values.saturating_sub(added);
        let (keys, kinds_here) = self.keys(&document)?;
        let program::Parts { mut program, .. } = program::parts(kinds, document.root, &mut sink);
        checks::build(kinds, &mut program.resources, &Default::default(), &mut sink);
        if !sink.found.is_empty() {
            return None;
        }
        let lines = heading.matches('\n').count();
        let moved = Shift {
            from: 0,
            bytes: self.bytes.cast_signed() - heading.len().cast_signed(),
            lines: self.lines.cast_signed() - lines.cast_signed(),
        };
        program.resources.iter_mut().for_each(|one| moved.resource(one));
        program.edges.iter_mut().for_each(|edge| moved.edge(edge));
        program.collect.iter_mut().for_each(|rule| moved.rule(rule));
        seams.starts.iter_mut().for_each(|start| moved.byte(start));
        let goes_on = self.above.is_some_and(|way| way.kind.is_some());
        Some(Part { program, seams, keys, kinds: kinds_here, goes_on })
    }

    /// Returns the top-level keys, and the keys below `resources`. Both lists contain only keys
    /// from this piece's own text. They omit the keys that were prepended to make the text parsable
    /// (see [`KeyPath::heading`]).
    fn keys(&self, document: &Document) -> Option<(Vec<String>, Vec<String>)> {
        let all = seams::entries(&document.root)?;
        let resources = all.iter().filter(|entry| &*entry.key.text == "resources");
        let below = resources.filter_map(|entry| seams::entries(&entry.value)).flatten();
        let above = self.above.map_or(0, |_| 1);
        let kind_above = self.above.and_then(|way| way.kind).map_or(0, |_| 1);
        let (keys, kinds) = (all.iter().skip(above), below.skip(kind_above));
        let name = |entry: &crate::yaml::tree::node::Entry| entry.key.text.to_string();
        Some((keys.map(name).collect(), kinds.map(name).collect()))
    }
}

impl Part {
    /// The resources of this part, in the order of the file.
    pub fn resources(&mut self) -> &mut [ResourceSpec] {
        &mut self.program.resources
    }

    /// Appends the result of parsing the next piece.
    fn add(&mut self, next: Part) {
        let Part { program, mut seams, keys, kinds, goes_on } = next;
        let before = self.program.resources.len();
        if keys.iter().any(|key| key == "graph") {
            self.program.name = program.name;
        }
        self.program.resources.extend(program.resources);
        self.program.edges.extend(program.edges);
        self.program.collect.extend(program.collect);
        for list in &mut seams.lists {
            list.resources = list.resources.start + before..list.resources.end + before;
        }
        let mut lists = seams.lists.into_iter();
        if goes_on && let (Some(last), Some(first)) = (self.seams.lists.last_mut(), lists.next()) {
            let List { resources, is_last, .. } = first;
            (last.resources.end, last.is_last) = (resources.end, is_last);
        }
        self.seams.lists.extend(lists);
        self.seams.starts.extend(seams.starts);
        self.seams.values += seams.values;
        self.keys.extend(keys);
        self.kinds.extend(kinds);
    }
}

/// Joins the parsed pieces of a text, in order, into one program. Also returns where each resource
/// starts in the text. Returns `None` if the joined program has a mistake, such as a duplicate key.
/// The caller must then parse the text in one go to get the messages.
pub fn join(parts: Vec<Part>) -> Option<(Program, Seams)> {
    let more = parts.iter().skip(1).map(|part| part.program.resources.len()).sum();
    let mut parts = parts.into_iter();
    let mut whole = parts.next()?;
    whole.program.resources.reserve_exact(more);
    whole.seams.starts.reserve_exact(more);
    parts.for_each(|part| whole.add(part));
    let once = |keys: &[String]| keys.iter().collect::<BTreeSet<_>>().len() == keys.len();
    let named = whole.keys.iter().any(|key| key == "graph");
    let Part { program, seams, keys, kinds, .. } = whole;
    if !named || !once(&keys) || !once(&kinds) || seams.values > VALUES_MAX {
        return None;
    }
    let mut sink = Findings::default();
    checks::between(kind::all(), &program, &mut sink);
    sink.found.is_empty().then_some((program, seams))
}

/// Guesses which list a line belongs to, from the indentation and keys of the preceding lines.
#[derive(Default)]
struct LineShape<'a> {
    /// The most recent top-level key, such as `resources` or `edges`.
    section: &'a str,
    kind: Option<(&'a str, usize)>,
    /// The YAML list that contains the most recently processed line. `None` if that line is not in
    /// a list of resources or edges.
    way: Option<KeyPath<'a>>,
}

impl<'a> LineShape<'a> {
    /// Processes the next line. Returns whether the text may be cut before this line. A cut is
    /// allowed only between two entries of the same list.
    fn at(&mut self, line: &'a str) -> bool {
        let rest = line.trim_start_matches(' ');
        let indent = line.len() - rest.len();
        let is_entry = rest.starts_with("- ");
        if let Some(way) = self.way
            && (indent > way.dash || is_entry && indent == way.dash)
        {
            return indent == way.dash;
        }
        let rest = rest.trim_end();
        if rest.is_empty() || rest.starts_with('#') {
            return false;
        }
        let kind = self.kind.filter(|(_, spaces)| self.section == "resources" && *spaces <= indent);
        match key(rest) {
            _ if is_entry && (kind.is_some() || self.section == "edges") => {
                self.way = Some(KeyPath { kind, dash: indent });
            }
            found if indent == 0 => {
                *self = LineShape { section: found.unwrap_or_default(), ..LineShape::default() };
            }
            Some(found) if self.section == "resources" => {
                (self.kind, self.way) = (Some((found, indent)), None);
            }
            _ => *self = LineShape::default(),
        }
        false
    }
}

/// The key, if the line consists only of a word and a colon.
fn key(line: &str) -> Option<&str> {
    let word = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_' || byte == b'-';
    line.strip_suffix(':').filter(|key| !key.is_empty() && key.bytes().all(word))
}

#[cfg(test)]
mod tests;
