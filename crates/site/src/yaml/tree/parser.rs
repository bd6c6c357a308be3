//! Parses a text to a tree. There are limits on size, depth and the expansion of aliases.
//!
//! The parser rejects a second document, duplicate keys, and keys that are not text.

use std::collections::HashMap;
use std::rc::Rc;

use saphyr_parser::{Event, Parser, ScalarStyle, StrInput};

use super::keys::{Keys, MapKeys, NextValue, accept};
use super::mend::{self, Mended};
use super::node::{Data, Entry, Key, Node, Weight};
use super::places::Places;
use super::{syntax_errors, tag};
use crate::yaml::TEXT_BYTES_MAX;
use crate::yaml::findings::Findings;
use quorate_base::diag::{Diagnostic, Span};

/// The highest nesting depth. Valid graph files have at most seven levels.
const DEPTH_MAX: usize = 64;

/// The limit for the number of YAML values in a document, with aliases expanded. A resource has
/// about seven values, and an edge about nine.
const VALUES_MAX: usize = 4_000_000;

/// The limit for the total length of all strings in a document, in bytes. Each alias adds the
/// length of all strings that it expands to. Files without aliases never reach this limit.
const EXPANDED_BYTES_MAX: usize = 2 * TEXT_BYTES_MAX;

/// The position of the start of a text.
const START: Span = Span { start: 0, end: 0, line: 1, column: 1 };

/// Parses the text as one YAML document. If parsing fails, reports the reason and returns `None`.
pub(crate) fn document(text: &str, sink: &mut Findings) -> Option<Rc<Node>> {
    if text.len() > TEXT_BYTES_MAX {
        let message = format!("the file is larger than {} MiB", TEXT_BYTES_MAX >> 20);
        sink.add(Diagnostic::error(START, message).with_help(
            "give each host its own graph file, or move large content to separate \
                     files and use `source`",
        ));
        return None;
    }

    let places = Places::of(text);
    if let Some(byte) = text.find('\0') {
        // The parser would treat a NUL byte as the end of the text and ignore the rest.
        let at = text[..byte].chars().count();
        sink.add(Diagnostic::error(places.at(text, at), "a graph file cannot contain a NUL byte"));
        return None;
    }
    let mut scratch = Findings::default();
    let mut builder = Builder::new(&mut scratch);
    let ran = builder.run(text, &places);
    let root = builder.root.take();
    if ran.is_err()
        && let Some(root) = mended(text, &places, sink)
    {
        return not_empty(Some(root), sink);
    }

    scratch.found.into_iter().for_each(|found| sink.add(found));
    ran.ok()?;
    not_empty(root, sink)
}

/// Returns the root, or reports that the document has no content.
fn not_empty(root: Option<Rc<Node>>, sink: &mut Findings) -> Option<Rc<Node>> {
    if root.as_deref().is_none_or(Node::is_null) {
        let empty = Diagnostic::error(START, "the file is empty");
        sink.add(empty.with_help("for an empty graph, write `graph: NAME`"));
        return None;
    }
    root
}

/// Parses the text again, with its surrogate pairs rewritten. Returns `None` if that changes a
/// value, or if the text still cannot be parsed.
fn mended(text: &str, places: &Places, sink: &mut Findings) -> Option<Rc<Node>> {
    let mended = mend::mend(text)?;
    let mut scratch = Findings::default();
    let mut builder = Builder::new(&mut scratch);
    builder.mended = Some(mended);
    let done = builder.run(text, places);
    let root = builder.root.take().filter(|_| done.is_ok())?;
    scratch.found.into_iter().for_each(|found| sink.add(found));
    Some(root)
}

/// Parsing cannot continue. The reason was already reported.
struct Stop;

struct Builder<'a> {
    sink: &'a mut Findings,
    open: Vec<Open>,
    /// The value of each anchor, or `None` while that value is still being parsed. An alias to such
    /// an unfinished value, as in `&a [*a]`, would expand forever.
    anchors: HashMap<usize, Option<Rc<Node>>>,
    keys: Keys,
    root: Option<Rc<Node>>,
    weight: Weight,
    /// The rewritten text to parse instead of the original, if any.
    mended: Option<Mended>,
}

/// A list or map that is not complete yet.
struct Open {
    span: Span,
    anchor: usize,
    weight: Weight,
    kind: OpenKind,
}

enum OpenKind {
    List(Vec<Rc<Node>>),
    Map { entries: Vec<Entry>, seen: MapKeys, merges: Vec<Rc<Node>>, key: NextValue },
}

impl<'a> Builder<'a> {
    fn new(sink: &'a mut Findings) -> Self {
        Builder {
            sink,
            open: Vec::new(),
            anchors: HashMap::new(),
            keys: Keys::default(),
            root: None,
            weight: Weight { values: 0, bytes: 0 },
            mended: None,
        }
    }

    fn run(&mut self, text: &str, places: &Places) -> Result<(), Stop> {
        let mended = self.mended.take();
        let read = mended.as_ref().map_or(text, |mended| mended.text.as_str());
        let original = |at: usize| mended.as_ref().map_or(at, |mended| mended.original(at));
        let mut parser: Parser<'_, StrInput<'_>> = Parser::new_from_str(read);
        let mut documents = 0;
        while let Some(next) = parser.next_event() {
            let (event, marks) = match next {
                Ok(event) => event,
                Err(error) => {
                    let span = places.at(text, original(error.marker().index()));
                    return self.syntax(text, span, error.info());
                }
            };
            let (from, to) = (marks.start.index(), marks.end.index());
            if let (Event::Scalar(_, style, ..), Some(mended)) = (&event, &mended)
                && *style != ScalarStyle::DoubleQuoted
                && mended.changes_between(from, to) > 0
            {
                return Err(Stop);
            }
            let span = places.between(text, original(from), original(to));
            match event {
                Event::DocumentStart(_) => documents += 1,
                Event::Nothing | Event::StreamStart | Event::StreamEnd | Event::DocumentEnd => {}
                // Accept a `---` at the end of the file. The document after this marker is empty
                // and can safely be ignored.
                Event::Scalar(text, ScalarStyle::Plain, 0, None)
                    if documents > 1 && text.is_empty() => {}
                _ if documents > 1 => return self.second_document(span),
                event => self.event(event, span)?,
            }
        }
        Ok(())
    }

    fn event(&mut self, event: Event<'_>, span: Span) -> Result<(), Stop> {
        match event {
            Event::Scalar(text, style, anchor, tag) => {
                let weight = Weight { values: 1, bytes: text.len() };
                self.count(weight, span)?;
                let plain = tag::is_plain(style, tag.as_deref(), span, self.sink);
                // Most scalars in a graph file are map keys. For a key, keep only the text, without
                // allocating a node.
                if anchor == 0
                    && let Some(Open {
                        kind: OpenKind::Map { entries, seen, key, .. },
                        weight: all,
                        ..
                    }) = self.open.last_mut()
                    && matches!(key, NextValue::Key)
                {
                    *all = all.and(weight);
                    let new = Key { text: self.keys.share(&text), span };
                    *key = accept(new, plain, entries, seen, self.sink);
                    return Ok(());
                }
                let data = Data::Scalar { text: text.into_owned(), plain };
                self.place(Node { span, data, weight }, anchor);
                Ok(())
            }
            Event::Alias(anchor) => self.alias(anchor, span),
            Event::SequenceStart(anchor, tag) => {
                tag::expect(tag.as_deref(), "seq", span, self.sink);
                self.begin(OpenKind::List(Vec::new()), anchor, span)
            }
            Event::MappingStart(anchor, tag) => {
                tag::expect(tag.as_deref(), "map", span, self.sink);
                let (entries, seen, merges) = (Vec::new(), MapKeys::default(), Vec::new());
                self.begin(
                    OpenKind::Map { entries, seen, merges, key: NextValue::Key },
                    anchor,
                    span,
                )
            }
            Event::SequenceEnd | Event::MappingEnd => {
                if let Some(open) = self.open.pop() {
                    self.end(open);
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }

    fn begin(&mut self, kind: OpenKind, anchor: usize, span: Span) -> Result<(), Stop> {
        let weight = Weight { values: 1, bytes: 0 };
        self.count(weight, span)?;
        if self.open.len() >= DEPTH_MAX {
            self.sink.add(Diagnostic::error(span, too_deep()));
            return Err(Stop);
        }
        if anchor != 0 {
            self.anchors.insert(anchor, None);
        }
        // Keep only the start position of a list or map. With the whole range, a message could
        // underline half of the file.
        let span = Span { end: span.start, ..span };
        self.open.push(Open { span, anchor, weight, kind });
        Ok(())
    }

    fn end(&mut self, open: Open) {
        let data = match open.kind {
            OpenKind::List(items) => Data::List(items),
            OpenKind::Map { mut entries, mut seen, merges, .. } => {
                for source in merges {
                    self.merge(&source, &mut entries, &mut seen);
                }
                Data::Map(entries)
            }
        };
        self.place(Node { span: open.span, data, weight: open.weight }, open.anchor);
    }

    /// Copies the entries of `source` into `entries`, for YAML's merge key `<<`. Skips each key
    /// that is already in `seen`.
    fn merge(&mut self, source: &Node, entries: &mut Vec<Entry>, seen: &mut MapKeys) {
        match &source.data {
            Data::Map(more) => {
                for entry in more {
                    if seen.add(&entry.key, entries).is_none() {
                        entries.push(entry.clone());
                    }
                }
            }
            Data::List(sources) if sources.iter().all(|one| matches!(one.data, Data::Map(_))) => {
                for source in sources {
                    self.merge(source, entries, seen);
                }
            }
            _ => {
                let message = format!("`<<` needs a map or a list of maps, not {}", source.what());
                self.sink.add(Diagnostic::error(source.span, message));
            }
        }
    }

    fn alias(&mut self, anchor: usize, span: Span) -> Result<(), Stop> {
        match self.anchors.get(&anchor) {
            Some(Some(node)) => {
                let node = Rc::clone(node);
                self.count(node.weight, span)?;
                self.attach(node);
                Ok(())
            }
            _ => {
                self.sink.add(Diagnostic::error(
                    span,
                    "an alias cannot refer to the anchor that contains it",
                ));
                Err(Stop)
            }
        }
    }

    fn count(&mut self, more: Weight, span: Span) -> Result<(), Stop> {
        self.weight = self.weight.and(more);
        let message = if self.weight.values > VALUES_MAX {
            format!("more than {VALUES_MAX} values after the aliases are expanded")
        } else if self.weight.bytes > EXPANDED_BYTES_MAX {
            format!(
                "more than {} MiB of text after the aliases are expanded",
                EXPANDED_BYTES_MAX >> 20
            )
        } else {
            return Ok(());
        };
        self.sink.add(
            Diagnostic::error(span, message).with_help("use fewer aliases, or split the file"),
        );
        Err(Stop)
    }

    fn place(&mut self, node: Node, anchor: usize) {
        let node = Rc::new(node);
        if anchor != 0 {
            self.anchors.insert(anchor, Some(Rc::clone(&node)));
        }
        self.attach(node);
    }

    fn attach(&mut self, node: Rc<Node>) {
        let Some(open) = self.open.last_mut() else {
            self.root = Some(node);
            return;
        };
        open.weight = open.weight.and(node.weight);
        match &mut open.kind {
            OpenKind::List(items) => items.push(node),
            OpenKind::Map { entries, seen, merges, key } => {
                match std::mem::replace(key, NextValue::Key) {
                    NextValue::Key => {
                        *key = match &node.data {
                            Data::Scalar { text, plain } => {
                                let new = Key { text: self.keys.share(text), span: node.span };
                                accept(new, *plain, entries, seen, self.sink)
                            }
                            _ => {
                                let message =
                                    format!("a key must be a string, not {}", node.what());
                                self.sink.add(Diagnostic::error(node.span, message));
                                NextValue::Refused
                            }
                        }
                    }
                    NextValue::Value(name) => entries.push(Entry { key: name, value: node }),
                    NextValue::Merge => merges.push(node),
                    NextValue::Refused => {}
                }
            }
        }
    }

    fn second_document(&mut self, span: Span) -> Result<(), Stop> {
        let found = Diagnostic::error(
            span,
            "a graph file has only one YAML document; a second one starts here",
        );
        self.sink.add(
            found.with_help("remove the preceding `---`, or move this document to its own file"),
        );
        Ok(())
    }

    fn syntax(&mut self, text: &str, span: Span, info: &str) -> Result<(), Stop> {
        // The YAML library reads ahead, so it can hit its own depth limit before this module checks
        // `DEPTH_MAX`. Report both limits with the same message.
        self.sink.add(match info.contains("recursion limit") {
            true => Diagnostic::error(span, too_deep()),
            false => syntax_errors::syntax(text, span, info),
        });
        Err(Stop)
    }
}

fn too_deep() -> String {
    format!("nested deeper than {DEPTH_MAX} levels")
}
