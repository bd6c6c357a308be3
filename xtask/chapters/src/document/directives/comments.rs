//! Writes comments into a page so that the built page stays the same.
//!
//! In a tab, a list or a quotation, MkDocs hides a comment only if it has one line. It wraps a
//! comment that touches a fence in a paragraph. mdBook widens a list that gets an empty line. So a
//! comment gets an empty line exactly if its block stands alone already.

use std::ops::Range;
use std::sync::LazyLock;

use regex::Regex;

use crate::document::markup::{Part, indentation, margin, width};
use crate::document::{Chapter, Edit, Layout, Source};

/// These would close a comment, or make a site generator act inside it.
const ACTIVE: [&str; 10] = ["-->", "--!>", "<!--", "*/", "{{", "{%", "{#", "```", "~~~", "-8<-"];

/// The start and the end of a comment in the file at `path`.
pub(crate) fn signs(path: &str) -> [&'static str; 2] {
    if path.ends_with(".mdx") { ["{/* quorate:", "*/}"] } else { ["<!-- quorate:", "-->"] }
}

/// A text as the value of a word in a directive, without the signs that would end the value or the
/// comment, or that a site generator would act on.
pub(crate) fn quoted(text: &str) -> String {
    static TAG: LazyLock<Regex> = LazyLock::new(|| Regex::new("<([^<>]*)>").expect("a constant"));
    let mut text = TAG.replace_all(text, "$1").replace('"', "'").replace(char::is_control, " ");
    text.retain(|c| c != '`' && c != '<');
    for signs in ACTIVE.into_iter().chain(["]("]) {
        while text.contains(signs) {
            text = text.replace(signs, &format!("{} {}", &signs[..1], &signs[1..]));
        }
    }
    format!("\"{text}\"")
}

fn is_empty(line: &str) -> bool {
    line.trim_matches([' ', '\t', '>']).is_empty()
}

/// Whether a line opens a tab, an admonition or a footnote, whose content is indented.
fn opens_box(line: &str) -> bool {
    static BOX: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r"^(?:(?:===|!!!|\?\?\?)[+!]* +\S|\[\^\S+\]:)").expect("a constant")
    });
    BOX.is_match(margin(line).1)
}

/// Whether a line continues the first paragraph of a list item, although it is not indented.
fn continues_item(lines: &[String], line: usize) -> bool {
    let is_text = |line: &String| line.starts_with(char::is_alphabetic);
    let before_text = lines[..=line].iter().rfind(|above| !is_text(above));
    is_text(&lines[line]) && before_text.is_some_and(|above| !is_empty(margin(above).0))
}

/// The column at which the content of the list item or the box around a line starts.
pub(super) fn content_column(lines: &[String], line: usize) -> usize {
    container(lines, line).end
}

/// The columns from the sign of the list item or the box around a line to its content.
fn container(lines: &[String], line: usize) -> Range<usize> {
    let mut depth = indentation(&lines[line]);
    for (at, above) in lines[..line].iter().enumerate().rev() {
        if depth == 0 {
            break;
        }
        if !is_empty(above) && indentation(above) < depth && !continues_item(lines, at) {
            depth = indentation(above);
            let signs = margin(above).0;
            if opens_box(above) {
                return depth..width(signs) + 4;
            }
            if !is_empty(signs) {
                return depth..width(signs);
            }
        }
    }
    0..0
}

/// The indented code that starts at this line. The text of a tab or of a list item is none.
pub(crate) fn indented_code(lines: &[String], line: usize) -> Option<Part> {
    let follows_gap = line > 0 && is_empty(&lines[line - 1]);
    if !follows_gap || is_empty(&lines[line]) {
        return None;
    }

    let column = content_column(lines, line) + 4;
    let above = lines[..line].iter().rfind(|above| !is_empty(above));
    if indentation(&lines[line]) < column || above.is_some_and(|it| indentation(it) >= column) {
        return None;
    }
    Part::indented(lines, line, "", content_column(lines, line))
}

/// What stands before a comment for the code that starts at this line.
pub(crate) fn margin_for(lines: &[String], first: usize) -> String {
    let Range { start: sign, end: column } = container(lines, first);
    let depth = indentation(&lines[first]);
    if sign < 4 && (5..8).contains(&column) && depth >= 8 {
        // For MkDocs, this list is not nested, so a comment at that depth would be code.
        return " ".repeat(column);
    }
    if depth >= column + 4 {
        // At that depth, the comment would be code. MkDocs indents a list item by four.
        return " ".repeat(column.next_multiple_of(4).min(depth - 4));
    }
    let starts_item = !is_empty(margin(&lines[first]).0);
    if column > 0 && depth < 4 && !starts_item && !stands_alone(lines, first) {
        // With less indentation, MkDocs would end the list at the comment.
        return " ".repeat(4);
    }
    margin(&lines[first]).0.replace(|c| !matches!(c, '>' | '\t'), " ")
}

/// Whether the code that starts at this line is apart from the text before it.
fn stands_alone(lines: &[String], first: usize) -> bool {
    let starts_item = !is_empty(margin(&lines[first]).0);
    let is_apart =
        |above: &String| is_empty(above) || opens_box(above) || margin(above).1.starts_with('#');
    !starts_item && lines[..first].last().is_none_or(is_apart)
}

/// Whether a line is certainly part of a paragraph outside any list.
pub(super) fn is_prose(line: &str) -> bool {
    let starts_sentence = line.starts_with(|c: char| c.is_alphanumeric() || "*_(`".contains(c));
    starts_sentence
        && margin(line).0.is_empty()
        && line.contains(char::is_alphabetic)
        && !line.contains('|')
        && !line.starts_with("```")
}

/// Puts a directive before the code that starts at the line `first`. `has_inline_fences` says that
/// the generator keeps a fence in the paragraph that it touches.
pub(crate) fn before(
    source: &Source,
    first: usize,
    directive: &str,
    has_inline_fences: bool,
) -> Edit {
    let [open, close] = signs(&source.at(first).file);
    line_before(source, first, &format!("{open} {directive} {close}"), has_inline_fences)
}

/// Like [`before`], for any line that starts with a comment.
pub(crate) fn line_before(
    source: &Source,
    first: usize,
    comment: &str,
    has_inline_fences: bool,
) -> Edit {
    let at = source.at(first);
    let own = margin_for(&source.lines, first);
    let (prefix, text) = margin(&source.lines[first]);

    if !is_empty(prefix) {
        // In the first line of a list item, the comment takes over the item's sign.
        return Edit { at, remove: 1, lines: vec![format!("{prefix}{comment}"), own + text] };
    }
    let follows_prose = source.lines[..first]
        .last()
        .is_some_and(|above| is_prose(margin(above).1) && !opens_box(above));
    let lines = if !prefix.is_empty() && stands_alone(&source.lines, first) {
        vec![format!("{own}{comment}"), own.trim_end().to_owned()]
    } else if has_inline_fences && follows_prose && own.len() < 4 && !own.contains(['>', '\t']) {
        // The indentation keeps the comment from dividing the paragraph.
        vec![format!("    {comment}")]
    } else {
        vec![format!("{own}{comment}")]
    };
    Edit { at, remove: 0, lines }
}

/// The content of a comment `expect`.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Expectation {
    /// Such as `match=unordered`.
    pub(crate) words: String,
    pub(crate) lines: Vec<String>,
    pub(crate) layout: Layout,
}

impl Expectation {
    /// The lines follow the first one, or stand at its end as a JSON list.
    pub(crate) fn read(comment: &Part) -> Result<Expectation, &'static str> {
        let (_, rest) = comment
            .info
            .split_once("expect")
            .ok_or("`expect` must follow `quorate:` in its line")?;
        let list = rest
            .match_indices(" [")
            .find_map(|(at, _)| Some((at, serde_json::from_str::<Vec<String>>(&rest[at..]).ok()?)));
        let body = &comment.frame.body;
        match list {
            Some((at, lines)) if body.is_empty() => Ok(Expectation {
                words: rest[..at].trim().to_owned(),
                lines,
                layout: Layout::HiddenList,
            }),
            None if !body.is_empty() => Ok(Expectation {
                words: rest.trim().to_owned(),
                lines: body.clone(),
                layout: Layout::Hidden,
            }),
            _ => Err("`expect` needs either further lines, or a list like [\"one\", \"two\"]"),
        }
    }

    /// The lines of the comment, after this margin.
    pub(crate) fn written(&self, path: &str, margin: &str, is_for_mdbook: bool) -> Vec<String> {
        let [open, close] = signs(path);
        let start = format!("{margin}{open} expect {}", self.words).trim_end().to_owned();
        // The generators of other pages may act on any `{{`, but mdBook only on its directives.
        let is_active = |line: &String| {
            let line = if is_for_mdbook { line.replace("{{re:", "") } else { line.clone() };
            ACTIVE.iter().any(|signs| line.contains(signs))
        };
        let needs_list =
            !margin.is_empty() || self.lines.is_empty() || self.lines.iter().any(is_active);
        if self.layout == Layout::Hidden && !needs_list {
            return [vec![start], self.lines.clone(), vec![close.to_owned()]].concat();
        }

        let items =
            self.lines.iter().map(|line| serde_json::Value::from(line.as_str()).to_string());
        let mut list = Vec::from_iter(items).join(", ");
        // Inside a paragraph, MkDocs looks for code, tags and links before it looks for comments.
        for signs in ACTIVE.into_iter().chain(["`", "<", "]("]) {
            while list.contains(signs) {
                list =
                    list.replace(signs, &format!("\\u{:04x}{}", signs.as_bytes()[0], &signs[1..]));
            }
        }
        vec![format!("{start} [{list}] {close}")]
    }

    /// Puts the comment after the code in the lines from `first` to `last`.
    pub(crate) fn after(&self, chapter: &Chapter, first: usize, last: usize) -> Edit {
        let source = &chapter.source;
        let mut at = source.at(last);
        let mut own = margin_for(&source.lines, first);
        let below = &source.lines[last + 1..];
        let below =
            &below[..source.origins[last + 1..].iter().take_while(|it| it.file == at.file).count()];

        let is_touched = below.first().is_some_and(|next| !is_empty(next) && !opens_box(next));
        let is_alone = stands_alone(&source.lines, first) && !is_touched;

        let mut lines = Vec::new();
        if own.is_empty() && !chapter.is_recorded {
            // MkDocs may keep the text that touches a fence in one paragraph with it, and continue
            // a list after it.
            let prose = below.iter().take_while(|line| is_prose(line)).count();
            let next = prose + below[prose..].iter().take_while(|line| is_empty(line)).count();
            let is_item = |line: &String| {
                indentation(line) == 0 && !is_empty(margin(line).0) && is_prose(margin(line).1)
            };
            if !is_alone && below.get(next).is_some_and(is_item) {
                at.line += next + 1;
                own = " ".repeat(4);
            } else if below.get(prose).is_none_or(|next| is_empty(next)) {
                at.line += prose;
            }
        } else if is_alone && !own.is_empty() {
            lines.push(own.trim_end().to_owned());
        } else if content_column(&source.lines, first) > 0 && width(&own) < 4 {
            own = format!("{own:4}");
        }

        lines.extend(self.written(&at.file, &own, chapter.is_recorded));
        at.line += 1;
        Edit { at, remove: 0, lines }
    }
}

/// The text of a header or a directive.
pub(crate) fn directive_text(comment: &Part) -> Option<String> {
    comment.text().trim_start_matches(' ').strip_prefix("quorate:").map(str::to_owned)
}

/// The header and the directives in the first file of a source, each with its text.
pub(crate) fn own_comments(source: &Source) -> Vec<(Part, String)> {
    let mut found = Vec::new();
    let mut line = after_front_matter(&source.lines);
    while line < source.lines.len() && source.at(line).file == source.at(0).file {
        if let Some(code) = Part::fence(&source.lines, line) {
            line = code.span.1;
        } else if let Some((comment, is_alone)) = Part::comment(&source.lines, line) {
            line = comment.span.1;
            found.extend(directive_text(&comment).filter(|_| is_alone).map(|text| (comment, text)));
        }
        line += 1;
    }
    found
}

pub(crate) fn after_front_matter(lines: &[String]) -> usize {
    let Some(first) = lines.first().filter(|it| matches!(it.trim_end(), "---" | "+++")) else {
        return 0;
    };
    lines[1..].iter().position(|line| line.trim_end() == first.trim_end()).map_or(0, |at| at + 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comment_stays_in_an_item_with_an_unindented_line() {
        let lines = ["1. Run", "this:", "    ```sh"].map(String::from);
        assert_eq!(margin_for(&lines, 2), "    ");
    }

    #[test]
    fn comment_is_no_code_in_a_slightly_indented_list() {
        let lines = ["   1. Run:", "", "        ```sh"].map(String::from);
        assert_eq!(margin_for(&lines, 2).len(), 6);
        let nested = ["- A", "", "    - Run:", "", "        ```sh"].map(String::from);
        assert_eq!(margin_for(&nested, 4).len(), 8);
    }
}
