//! Renders the Markdown around the blocks. The tour does without mdBook, which would add minutes
//! to its first start, and cannot read the pages of other generators.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};
use regex::Regex;

use crate::document::directives::comments::after_front_matter;
use crate::document::markup::Part;
use crate::document::notation::PLAIN_ONLY_SUFFIX;
use crate::document::{Chapter, source};

/// The indentation of the text in a tab or an admonition of MkDocs.
const BOX_INDENT: &str = "    ";

/// The text of the first heading.
pub(crate) fn title(lines: &[String]) -> Option<String> {
    let markdown = lines[after_front_matter(lines)..].join("\n");
    let mut events = Parser::new_ext(&markdown, Options::ENABLE_HEADING_ATTRIBUTES);
    events.find(|event| matches!(event, Event::Start(Tag::Heading { .. })))?;

    let mut title = String::new();
    for event in events.take_while(|event| !matches!(event, Event::End(TagEnd::Heading(_)))) {
        if let Event::Text(text) | Event::Code(text) = event {
            title.push_str(&text);
        }
    }
    Some(title)
}

/// The title of each page's part in a `SUMMARY.md`, by the path of the page.
pub(crate) fn parts(summary: &str) -> BTreeMap<String, String> {
    let mut parts = BTreeMap::new();
    // A heading in the first line is the title of the summary itself.
    for part in summary.trim_start().split("\n# ").skip(1) {
        let title = part.lines().next().unwrap_or_default().trim();
        for link in source::links(part) {
            parts.insert(link.trim_start_matches("./").to_owned(), title.to_owned());
        }
    }
    parts
}

/// Replaces each block with an empty element that has its position, and drops the marks.
pub(crate) fn with_places(chapter: &Chapter) -> String {
    let (lines, blocks) = (&chapter.source.lines[..chapter.own_lines()], &chapter.blocks);
    let starts = BTreeMap::from_iter(blocks.iter().enumerate().map(|(at, it)| (it.span.0, at)));
    let mut kept = Vec::new();
    let mut at = after_front_matter(lines);
    while at < lines.len() {
        let mut last = at;
        if let Some(index) = starts.get(&at) {
            let frame = &blocks[*index].frame;
            kept.push(format!("{}<div data-block=\"{index}\"></div>", frame.prefix));
            kept.push(frame.indented(""));
            let block = &blocks[*index];
            let has_own_look = block.console().is_some() && !chapter.redraws(block);
            last = if has_own_look { block.span.1 } else { block.extent.1 };
        } else if let Some(code) = Part::fence(lines, at) {
            last = code.span.1;
            kept.extend_from_slice(&lines[at..=last]);
        } else if let Some((comment, true)) = Part::comment(lines, at) {
            // Indented code begins in the last line of its mark.
            let block = starts.range(at..=comment.span.1).next();
            last = block.map_or(comment.span.1, |(start, _)| start - 1);
            kept.push(comment.frame.prefix);
        } else if !lines[at].ends_with(PLAIN_ONLY_SUFFIX) {
            kept.push(lines[at].clone());
        }
        at = last + 1;
    }
    without_boxes(&kept)
}

/// Turns the tabs and admonitions of MkDocs into a title and plain text. By its indentation, that
/// text would be code.
fn without_boxes(lines: &[String]) -> String {
    static START: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r#"^(?:!!!|\?\?\?\+?|===) +(?:[^"]*"([^"]+)"|(\w+))"#).expect("a constant")
    });
    let mut text = String::new();
    let mut depth = 0;
    let mut end_of_code = 0;
    for (at, line) in lines.iter().enumerate() {
        if at >= end_of_code && !line.trim().is_empty() {
            let spaces = line.len() - line.trim_start_matches(' ').len();
            depth = depth.min(spaces / BOX_INDENT.len());
            end_of_code = Part::fence(lines, at).map_or(0, |code| code.span.1 + 1);
        }
        let line = line.strip_prefix(&BOX_INDENT.repeat(depth)).unwrap_or(line);
        match START.captures(line).and_then(|found| found.get(1).or(found.get(2))) {
            Some(title) if at >= end_of_code => {
                text.push_str(&format!("\n**{}**\n\n", title.as_str()));
                depth += 1;
            }
            _ => text.extend([line, "\n"]),
        }
    }
    text
}

/// Converts Markdown to HTML. `image` returns the address that stands for that of an image.
pub(crate) fn html(markdown: &str, image: &dyn Fn(&str) -> Option<String>) -> String {
    static PLACE: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r#"^\s*<div data-block="[0-9]+"></div>\s*$"#).expect("a constant")
    });
    let options = Options::ENABLE_TABLES
        | Options::ENABLE_STRIKETHROUGH
        | Options::ENABLE_FOOTNOTES
        | Options::ENABLE_GFM
        | Options::ENABLE_HEADING_ATTRIBUTES;
    let events = Parser::new_ext(markdown, options).map(|mut event| {
        match &mut event {
            Event::Start(Tag::Image { dest_url, .. }) => {
                *dest_url = image(dest_url).unwrap_or_default().into();
            }
            // The place of an indented block looks like code.
            Event::Text(text) if PLACE.is_match(text) => return Event::Html(text.clone()),
            _ => {}
        }
        event
    });
    let mut html = String::new();
    pulldown_cmark::html::push_html(&mut html, events);
    html
}

#[cfg(test)]
mod tests {

    use super::*;

    fn rendered(body: &str) -> String {
        let text = format!("---\ntitle: x\n---\n<!-- quorate: nodes = 1 -->\n{body}");
        let page =
            crate::document::directives::read("a.md", &text, &|_| Ok(String::new())).unwrap();
        html(&with_places(&page), &|_| None).replace('\n', "")
    }

    #[test]
    fn pages_belong_to_the_part_above_them() {
        let found = parts("# Summary\n\n[A](a.md)\n\n# Start\n\n- [B](./b.md)\n");
        assert_eq!(Vec::from_iter(found), [("b.md".to_owned(), "Start".to_owned())]);
    }

    #[test]
    fn block_keeps_its_place_in_lists_tabs_and_indentation() {
        for (body, wanted) in [
            (
                "1. A\n\n   ```sh\n   ls\n   ```\n2. B\n",
                "<ol><li><p>A</p>@</li><li><p>B</p></li></ol>",
            ),
            (
                "=== \"Linux\"\n\n    A\n\n    ```sh\n    ls\n    ```\nB\n",
                "<p><strong>Linux</strong></p><p>A</p>@<p>B</p>",
            ),
            ("<!-- quorate: run -->\n    ls\n\nB\n", "<pre><code>@</code></pre><p>B</p>"),
        ] {
            assert_eq!(rendered(body), wanted.replace('@', "<div data-block=\"0\"></div>"));
        }
    }

    #[test]
    fn alert_becomes_a_box() {
        let wanted = "<blockquote class=\"markdown-alert-warning\"><p>A</p></blockquote>";
        assert_eq!(rendered("> [!WARNING]\n> A\n"), wanted);
    }

    #[test]
    fn code_that_does_not_run_stays_as_it_is() {
        let wanted = "<pre><code class=\"language-text\">&lt;!-- a --&gt;=== RUN    b</code></pre>";
        assert_eq!(rendered("```text\n<!-- a -->\n=== RUN\n    b\n```\n"), wanted);
    }
}
