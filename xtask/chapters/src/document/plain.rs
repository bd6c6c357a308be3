//! Sets aside the lines of a chapter that serve only readers of the plain Markdown. Records and
//! built pages do not depend on them. [`crate::render::plain`] writes them.

use super::markup::Part;
use super::{Problem, Source};
use lab::project::CHAPTER_HEADER;

/// The end of a line that built pages leave out.
pub(crate) const ONLY_PLAIN: &str = " <!-- plain -->";

/// Whether a line may start or end a code block.
pub(crate) fn is_fence(line: &str) -> bool {
    ["```", "~~~"].iter().any(|mark| line.trim_start().starts_with(mark))
}

/// Moves such lines, the comments around blocks, their tables, and the bodies of listings to
/// [`Source::plain`].
pub(super) fn set_aside(source: Source) -> Result<Source, Problem> {
    let lines = &source.lines;
    let mut is_plain = vec![false; lines.len()];
    let mut at = 0;
    while at < lines.len() {
        let Some(code) = Part::fence(lines, at) else {
            is_plain[at] |= at > 0 && lines[at].ends_with(ONLY_PLAIN);
            at += 1;
            continue;
        };
        let (open, close) = code.span;
        at = close + 1;
        let words = super::attributes::parse(&code.info, &source.at(open));
        let has = |key| words.iter().flatten().flatten().any(|word| word.key == key);
        // Another fence in the body means that the author has forgotten to close this one.
        if code.is_closed && has("file") && !code.frame.body.iter().any(|line| is_fence(line)) {
            is_plain[open + 1..close].fill(true);
        }
        if open < 2 || lines[open - 1].trim() != CHAPTER_HEADER || words == Ok(None) {
            continue;
        }
        let end = lines[open..].iter().position(|line| line.contains("-->"));
        if end != Some(at - open) || lines[at].trim() != "-->" {
            let text = "the first `-->` must stand alone, directly after the block of this comment";
            return Err(Problem::new(source.at(open - 1), text));
        }
        let has_table = has("schema") || has("commands");
        let is_row = |line: &&String| has_table && line.trim().starts_with('|');
        let rows = lines[at + 1..].iter().take_while(is_row).count();
        is_plain[open - 1] = true;
        is_plain[at..=at + rows].fill(true);
    }
    let mut kept = Source { plain: source.plain, ..Source::default() };
    for ((line, at), is_plain) in source.lines.into_iter().zip(source.origins).zip(is_plain) {
        if is_plain {
            kept.plain.entry(kept.lines.len()).or_insert((at, Vec::new())).1.push(line);
        } else {
            kept.lines.push(line);
            kept.origins.push(at);
        }
    }
    Ok(kept)
}
