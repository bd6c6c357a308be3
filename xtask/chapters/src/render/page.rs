//! Puts the drawn blocks and the labels into a page. They go into the text that mdBook passes, so
//! that the work of its includes and of other preprocessors stays.

use super::chapter::{self, Sources};
use super::checked;
use crate::document::markup::margin;
use crate::document::notation::PLAIN_ONLY_SUFFIX;
use crate::document::{Block, Chapter, Edit, Frame, edit};

/// How many lines around a line may help to find it again.
const CONTEXT_MAX: usize = 40;

/// What the built page has in place of its source.
#[derive(Clone, Debug)]
pub(crate) struct PageEdits {
    source: Vec<String>,
    edits: Vec<Edit>,
    /// Whether a block is drawn. Labels have their own styles.
    pub(super) needs_styles: bool,
}

impl PageEdits {
    pub(crate) fn of(chapter: &Chapter, sources: &Sources<'_>) -> PageEdits {
        let source = &chapter.source;
        let mut labels =
            sources.checked.as_ref().map(|it| checked::labels(chapter, it)).unwrap_or_default();
        let mut edits = Vec::new();
        let mut blocks = chapter.own_blocks().peekable();
        while let Some(block) = blocks.next() {
            let (first, mut last) = block.extent;
            if !chapter.redraws(block) {
                let has_label = source.lines[first].ends_with(PLAIN_ONLY_SUFFIX);
                edits.extend(has_label.then(|| Edit {
                    at: source.at(first),
                    remove: 1,
                    lines: vec![],
                }));
                continue;
            }

            // Hidden blocks share one collapsed section if only blank lines separate them.
            let mut hidden = vec![block];
            while let Some(next) = blocks.next_if(|next| {
                let between = source.lines.get(last + 1..next.extent.0);
                (block.hide && next.hide && next.frame.prefix == block.frame.prefix)
                    && between.is_some_and(|lines| lines.iter().all(|line| line.trim().is_empty()))
            }) {
                last = next.extent.1;
                hidden.push(next);
            }
            let html =
                if block.hide { chapter::hidden(&hidden) } else { chapter::html(block, sources) };
            let lines = in_place(block, margin(&source.lines[first]).0, &html);
            edits.push(Edit { at: source.at(first), remove: last - first + 1, lines });
            labels.retain(|line, _| !(first..=last).contains(line));
        }

        edits.extend(labels.iter().map(|(line, label)| label.before(chapter, *line)));
        let needs_styles = chapter.own_blocks().any(|block| chapter.redraws(block));
        PageEdits { source: source.lines[..chapter.own_lines()].to_vec(), edits, needs_styles }
    }

    pub(crate) fn put_into(&self, text: &str) -> String {
        let source = with_ends(self.source.iter().map(String::as_str));
        let given = with_ends(text.lines());
        let moved = |edit: &Edit| {
            let mut edit = edit.clone();
            let last = edit.at.line + edit.remove.saturating_sub(1);
            edit.at.line = find_again(&source, &given, edit.at.line)?;
            if edit.remove > 1 {
                edit.remove = (find_again(&source, &given, last)? + 1).checked_sub(edit.at.line)?;
            }
            Some(edit)
        };
        let edits = Vec::from_iter(self.edits.iter().filter_map(moved));
        if edits.is_empty() { text.to_owned() } else { edit::apply(text, &Vec::from_iter(&edits)) }
    }
}

/// The lines between two that no text has. The position of a line is then its number.
fn with_ends<'t>(lines: impl Iterator<Item = &'t str>) -> Vec<&'t str> {
    ["\n"].into_iter().chain(lines).chain(["\n"]).collect()
}

/// The number that a line of the source has in the given text. An include may bring an equal block,
/// so this needs lines around it that both texts have equally often.
fn find_again(source: &[&str], given: &[&str], line: usize) -> Option<usize> {
    if source == given {
        return Some(line);
    }
    let starts = |text: &[&str], wanted: &[&str]| {
        let windows = text.windows(wanted.len()).enumerate();
        Vec::from_iter(windows.filter(|(_, lines)| *lines == wanted).map(|(start, _)| start))
    };
    let mut contexts = (0..CONTEXT_MAX).flat_map(|count| [(0, count), (count, 0)]);
    let found = contexts.find_map(|(above, below)| {
        let first = line.checked_sub(above)?;
        let wanted = source.get(first..=line + below)?;
        let (old, new) = (starts(source, wanted), starts(given, wanted));
        let rank = old.iter().position(|start| *start == first)?;
        (old.len() == new.len()).then(|| new[rank] + above)
    });
    // The line itself may be an include. What stands for it follows the line before it.
    found.or_else(|| {
        if !source[line].contains("{{#") {
            return None;
        }
        Some(find_again(source, given, line.checked_sub(1)?)? + 1)
    })
}

/// Indents the HTML of a block that is in a list, so that the list goes on after it. The text of a
/// `<pre>` is put on one line, because indentation would show there.
fn in_place(block: &Block, start: &str, html: &str) -> Vec<String> {
    let frame = Frame { prefix: start.to_owned(), ..block.frame.clone() };
    let (mut lines, mut is_in_pre) = (Vec::<String>::new(), false);
    for line in html.lines() {
        match lines.last_mut() {
            None => lines.push(format!("{start}{line}")),
            Some(last) if is_in_pre && !start.is_empty() => last.extend(["&#10;", line]),
            Some(_) => lines.push(frame.indented(line)),
        }
        is_in_pre = (is_in_pre || line.starts_with("<pre")) && !line.contains("</pre>");
    }
    lines
}

#[cfg(test)]
pub(crate) mod tests {

    use super::*;
    use crate::document::tests::chapter;

    /// The page that mdBook gets, if no other preprocessor has changed it.
    pub(crate) fn built(chapter: &Chapter, sources: &Sources<'_>) -> String {
        PageEdits::of(chapter, sources).put_into(&chapter.source.text())
    }

    #[test]
    fn block_stays_inside_its_list_item() {
        for start in ["1. Run:\n\n   ", "1. "] {
            let block = "```console\n   $ cat <<E\n\n    b\n   E\n   ```";
            let (record, files) = Default::default();
            let chapter = chapter(&format!("{start}{block}\n2. Done.\n")).unwrap();
            let page = built(&chapter, &Sources::of(&record, &files));
            let mut shown = String::new();
            pulldown_cmark::html::push_html(&mut shown, pulldown_cmark::Parser::new(&page));
            assert_eq!((shown.matches("<ol").count(), shown.matches("<li>").count()), (1, 2));
            assert!(shown.contains("&#10;<span class=\"wraps\">&gt;  b</span>"), "{shown}");
        }
    }
}
