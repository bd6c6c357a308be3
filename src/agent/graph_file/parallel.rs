//! Parses a large graph file with several threads.
//!
//! This module reports no parse errors. If `read` returns `None`, the caller has to parse the text
//! in one piece.

use std::num::NonZero;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;

use quorate_resources::graph::{PathOf, Program};
use quorate_site::yaml::{self, Part, Piece, Seams};

/// The size of the pieces into which the text is split. Larger pieces cost memory, since a parsed
/// piece is ten times as large as its text. With smaller pieces, the overhead exceeds the time that
/// parallel parsing saves.
const PIECE_BYTES: usize = 16 << 10;

/// The maximum number of threads.
const THREADS_MAX: usize = 8;

/// Splits the text into pieces and parses them in parallel. The result does not record where each
/// field is in the text. Returns `None` if the text is short, or if a piece cannot be parsed alone.
/// The text must then be parsed as a whole.
pub(crate) fn read(text: &str, path_of: PathOf<'_>) -> Option<(Program, Seams)> {
    let processors = thread::available_parallelism().map_or(1, NonZero::get).min(THREADS_MAX);
    let pieces = yaml::cut(text, PIECE_BYTES)?;
    let threads = processors.min(pieces.len());
    let (next, has_failed) = (AtomicUsize::new(0), AtomicBool::new(false));
    let work = Work { pieces: &pieces, path_of, next, has_failed };
    let mut parts = thread::scope(|scope| {
        let others = (1..threads).map_while(|_| {
            // If no thread can be started, the current one parses everything.
            let named = thread::Builder::new().name("quorate-read".to_owned());
            named.spawn_scoped(scope, || work.read()).ok()
        });
        let others: Vec<_> = others.collect();
        let mut parts = work.read();
        for other in others {
            parts.append(&mut other.join().ok()?);
        }
        Some(parts)
    })?;
    parts.sort_unstable_by_key(|(at, _)| *at);
    let is_all = parts.len() == pieces.len();
    is_all.then(|| yaml::join(parts.into_iter().map(|(_, part)| part).collect()))?
}

/// The state that the parser threads share: the pieces of the graph file, and which piece is next.
struct Work<'a> {
    pieces: &'a [Piece<'a>],
    path_of: PathOf<'a>,
    next: AtomicUsize,
    /// Set when a piece of the file fails to parse. The threads then skip the remaining pieces.
    has_failed: AtomicBool,
}

impl Work<'_> {
    /// Parses pieces until none is left.
    fn read(&self) -> Vec<(usize, Part)> {
        let mut parts = Vec::new();
        while !self.has_failed.load(Ordering::Relaxed) {
            let at = self.next.fetch_add(1, Ordering::Relaxed);
            let Some(piece) = self.pieces.get(at) else { break };
            let read = piece.read().and_then(|mut part| {
                super::read::finish(part.resources(), self.path_of).is_empty().then_some(part)
            });
            let Some(part) = read else {
                self.has_failed.store(true, Ordering::Relaxed);
                break;
            };
            parts.push((at, part));
        }
        parts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOWHERE: PathOf<'_> = &|_| Err("there are no relative paths".to_owned());

    fn text(files: usize) -> String {
        let file = |at| format!("  - name: /srv/{at}\n    content: \"{}\\n\"\n", "x".repeat(99));
        let files: String = (0..files).map(file).collect();
        format!("graph: g\nresources:\n  file:\n{files}")
    }

    #[test]
    fn large_text_gives_the_same_program_in_pieces() {
        let text = text(5_000);
        let (mut program, found, seams) = yaml::parse_to_edit(&text);
        program.iter_mut().flat_map(|one| &mut one.resources).for_each(|one| {
            one.field_spans = Vec::new();
        });
        assert!(found.is_empty() && yaml::cut(&text, PIECE_BYTES).unwrap().len() > 8);
        for _ in 0..10 {
            let (pieces, cut) = read(&text, NOWHERE).unwrap();
            assert_eq!((Some(&pieces), &cut), (program.as_ref(), &seams));
        }
    }

    #[test]
    fn small_or_invalid_text_is_not_parsed_in_pieces() {
        assert!(read(&text(10), NOWHERE).is_none());
        for (name, wrong) in [("/srv/4999\n", "srv\n"), ("/srv/7\n", "/srv/8\n")] {
            assert!(read(&text(5_000).replace(name, wrong), NOWHERE).is_none());
        }
    }
}
