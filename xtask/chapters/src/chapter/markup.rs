//! Finds the fences and the comments of a page, line by line. A Markdown parser would miss those in
//! the tabs and admonitions of site generators.

use std::sync::LazyLock;

use regex::Regex;

use super::block::Frame;

/// The start and the end of a comment, in HTML, MDX and Liquid.
const COMMENTS: [(&str, &str); 4] =
    [("<!--", "-->"), ("{/*", "*/}"), ("{ /*", "*/ }"), ("{% comment %}", "{% endcomment %}")];
const SHELLS: [&str; 6] = ["sh", "bash", "shell", "console", "shell-session", "sh-session"];
/// Readers would run blocks of these languages too.
const OTHER_SHELLS: [&str; 6] = ["zsh", "ksh", "fish", "terminal", "shellsession", "shellscript"];

/// A block of code, or a comment.
#[derive(Clone, Debug)]
pub(super) struct Part {
    /// The indices of its first and its last line. The body starts after the first.
    pub(super) span: (usize, usize),
    /// The text after the opening fence, or after the start of the comment.
    pub(super) info: String,
    pub(super) frame: Frame,
    pub(super) is_closed: bool,
}

/// Splits a line after its indentation, and after the signs of quotations and lists.
pub(super) fn margin(line: &str) -> (&str, &str) {
    static MARGIN: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r"^(?:[ \t>]|(?:[-*+:]|[0-9]+[.)])[ \t])*").expect("a constant")
    });
    line.split_at(MARGIN.find(line).map_or(0, |found| found.end()))
}

/// Removes the margin of a part from one of its further lines. `None` if its quotation has ended.
fn inside<'l>(prefix: &str, line: &'l str) -> Option<&'l str> {
    prefix.chars().try_fold(line, |line, sign| match sign {
        '>' => line.trim_start().strip_prefix('>'),
        '\t' => line.strip_prefix('\t').or(line.strip_prefix("    ")).or(Some(line)),
        _ => line.strip_prefix(' ').or(Some(line)),
    })
}

impl Part {
    fn new(open: usize, prefix: &str, mark: &str, info: &str) -> Part {
        let frame = Frame { prefix: prefix.to_owned(), mark: mark.to_owned(), body: Vec::new() };
        Part { span: (open, open), info: info.to_owned(), frame, is_closed: false }
    }

    /// The fenced block that starts at this line. It is not closed if another one starts in it.
    pub(super) fn fence(lines: &[String], open: usize) -> Option<Part> {
        let (prefix, text) = margin(lines.get(open)?);
        let (before, mark, info) = super::unseen::fence(text)?;
        if !before.is_empty() || (mark.starts_with('`') && info.contains('`')) {
            return None;
        }
        let mut part = Part::new(open, prefix, mark, info.trim());
        for line in lines[open + 1..].iter().map_while(|line| inside(prefix, line)) {
            if line.trim_start().starts_with(mark) && !line.starts_with("    ") {
                part.is_closed = line.trim().trim_start_matches(&mark[..1]).is_empty();
                break;
            }
            part.frame.body.push(line.to_owned());
        }
        part.span.1 += part.frame.body.len() + usize::from(part.is_closed);
        Some(part)
    }

    /// The code that starts at this line, if it is indented further than `outer`.
    pub(super) fn indented(lines: &[String], first: usize, outer: &str) -> Option<Part> {
        let text = inside(outer, lines.get(first)?)?;
        text.strip_prefix("    ").or(text.strip_prefix('\t'))?;
        let prefix = lines[first].strip_suffix(text.trim_start())?;
        let mut part = Part { is_closed: true, ..Part::new(first - 1, prefix, "```", "") };
        let code = |line: &String| {
            let is_empty = margin(line).1.is_empty();
            line.strip_prefix(prefix).or(is_empty.then_some("")).map(str::to_owned)
        };
        part.frame.body = lines[first..].iter().map_while(code).collect();
        while part.frame.body.pop_if(|line| line.is_empty()).is_some() {}
        part.span.1 += part.frame.body.len();
        Some(part)
    }

    /// The comment that starts in this line, and whether it has its lines to itself.
    pub(super) fn comment(lines: &[String], open: usize) -> Option<(Part, bool)> {
        let (prefix, text) = margin(lines.get(open)?);
        let mut offset = 0;
        // Each second piece is inline code.
        let (at, (start, end)) = text.split('`').enumerate().find_map(|(number, piece)| {
            let found =
                COMMENTS.iter().filter_map(|it| Some((offset + piece.find(it.0)?, *it))).min();
            offset += piece.len() + 1;
            found.filter(|_| number % 2 == 0)
        })?;
        let further = lines[open + 1..].iter().map(|line| inside(prefix, line).unwrap_or(line));
        let (mut part, mut is_alone) = (Part::new(open, prefix, start, ""), at == 0);
        for line in [&text[at + start.len()..]].into_iter().chain(further) {
            let (inner, after) = line.split_once(end).unzip();
            // In a sentence, the start of a comment without its end is only text.
            let ends_sentence = !part.frame.body.is_empty() && line.trim().is_empty();
            if at > 0 && (ends_sentence || inner.unwrap_or(line).contains(start)) {
                break;
            }
            part.frame.body.push(inner.unwrap_or(line).to_owned());
            if let Some(after) = after {
                (part.is_closed, is_alone) = (true, is_alone && after.trim().is_empty());
                break;
            }
        }
        if at > 0 && !part.is_closed {
            return None;
        }
        part.info = part.frame.body.remove(0);
        part.span.1 += part.frame.body.len();
        Some((part, is_alone))
    }

    /// All lines of a comment.
    pub(super) fn text(&self) -> String {
        format!("{}\n{}", self.info, self.frame.body.join("\n"))
    }

    /// Whether a comment was meant for this program, even if it has a slip.
    pub(super) fn is_meant(&self) -> bool {
        let text = self.text().to_lowercase();
        let text = text.trim_start_matches(|c: char| !c.is_alphabetic());
        let (name, rest) = text.split_at(text.find([' ', '\t', '\n', ':']).unwrap_or(text.len()));
        let (name, rest) = (name.trim_end_matches("-book"), rest.trim());
        let is_mark = |word| super::page::MARKS.iter().any(|(mark, _)| *mark == word);
        strsim::damerau_levenshtein(name, "quorate") <= 1
            && (rest.starts_with(':')
                || rest.contains('=')
                || rest.split_whitespace().next().is_none_or(is_mark))
    }

    /// The words of the fence's line.
    fn words(&self) -> impl Iterator<Item = String> {
        let words = self.info.split(|c: char| !c.is_alphanumeric() && c != '-');
        words.filter(|word| !word.is_empty()).map(str::to_lowercase)
    }

    pub(super) fn language(&self) -> String {
        self.words().next().unwrap_or_default()
    }

    pub(super) fn is_shell(&self) -> bool {
        SHELLS.contains(&self.language().as_str())
    }

    /// Whether the first line, comments apart, starts with a prompt.
    pub(super) fn is_transcript(&self) -> bool {
        let mut lines = self.frame.body.iter();
        lines.find(|line| !is_remark(line)).is_some_and(|line| line.starts_with("$ "))
    }

    /// Whether a reader would take the block for commands.
    pub(super) fn looks_runnable(&self) -> bool {
        let is_shell = |word: String| SHELLS.iter().chain(&OTHER_SHELLS).any(|it| *it == word);
        let first = self.frame.body.iter().find(|line| !is_remark(line));
        // MyST and Docusaurus put tabs into a longer fence.
        let is_tab = self.info.starts_with('{') || self.info == "mdx-code-block";
        first.is_some_and(|line| line.trim_start().starts_with("$ "))
            || self.words().take(if is_tab { 8 } else { 2 }).any(is_shell)
            || (is_tab && self.frame.body.iter().any(|line| super::plain::is_fence(line)))
    }
}

/// Whether a line outside fences has a prompt, or starts a shell block of Hugo or Jekyll.
pub(super) fn starts_commands(line: &str) -> bool {
    static START: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r"^(?:\$ |\{[{<% -]+highlight\W+(?:bash|sh|shell|console)\b)")
            .expect("a constant")
    });
    START.is_match(margin(line).1)
}

/// Whether a line of a script is empty or a comment.
pub(super) fn is_remark(line: &str) -> bool {
    line.trim().is_empty() || line.trim_start().starts_with('#')
}
