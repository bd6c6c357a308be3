//! Renders what the agent has generated: tables of fields and of commands, and graphs.

use std::fmt::Write as _;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::{escape, lines};
use crate::document::Made;
use crate::record::help::{self, Command};
use lab::project::AGENT;

/// Converts the result of [`crate::record::generated::lines`] to HTML.
pub(crate) fn html(made: &Made, id: &str, lines: &[String], caption: &str) -> String {
    let (id, caption) = (escape(id), escape(caption));
    match made {
        Made::Fields(_) => {
            let rows: String = lines.iter().map(|line| row(line)).collect();
            format!(
                "<table class=\"fields\" id=\"{id}\"><thead><tr><th>field</th><th>value</th>\
                 <th>meaning</th></tr></thead><tbody>{rows}</tbody></table>\n\n"
            )
        }
        // Embed the SVG as an `<img>`, because the styles of an inline SVG would apply to the
        // whole page.
        Made::Graph(_) => format!(
            "<figure class=\"graph\" id=\"{id}\"><img alt=\"{caption}\" \
             src=\"data:image/svg+xml;base64,{}\"><figcaption>{caption}</figcaption></figure>\
             \n\n",
            STANDARD.encode(lines.join("\n"))
        ),
        Made::Commands => page(&id, lines),
    }
}

fn row(line: &str) -> String {
    let cells: String = line
        .splitn(3, '\t')
        .enumerate()
        .map(|(at, cell)| match at {
            0 => format!("<td><code>{}</code></td>", escape(cell)),
            _ => format!("<td>{}</td>", marked(cell)),
        })
        .collect();
    format!("<tr>{cells}</tr>")
}

/// Formats words between backquotes as code.
pub(super) fn marked(text: &str) -> String {
    let pieces = text.split('`').enumerate();
    pieces
        .map(|(at, piece)| match at % 2 {
            0 => escape(piece),
            _ => format!("<code>{}</code>", escape(piece)),
        })
        .collect()
}

/// The table for plain Markdown. `as_text` escapes a summary.
pub(crate) fn table(record: &[String], as_text: fn(&str) -> String) -> Vec<String> {
    let mut rows = vec![format!("|`{AGENT} …`|summary|"), "|---|---|".to_owned()];
    for command in help::read(record) {
        if let Some((_, words)) = command.name.split_once(' ') {
            rows.push(format!("|`{words}`|{}|", as_text(command.summary)));
        }
    }
    rows
}

/// The table with links, and then each help. The headings are Markdown, so that mdBook gives them
/// anchors, and its search finds each command by itself.
pub(crate) fn page(id: &str, record: &[String]) -> String {
    let (mut rows, mut sections) = (String::new(), String::new());
    for command in help::read(record) {
        let Command { name, summary, help } = command;
        let depth = name.matches(' ').count();
        // Writing to a string cannot fail.
        if depth > 0 {
            let link = format!("<a href=\"#{}\"><code>{name}</code></a>", command.anchor());
            let _ok = write!(rows, "<tr><td>{link}</td><td>{}</td></tr>", marked(summary));
        }

        // The search ignores the levels below the third.
        let level = if depth > 1 { "###" } else { "##" };
        let help = lines::html(help, true, &|text, _| escape(text));
        let _ok = write!(
            sections,
            "{level} `{name}`\n\n\
             <pre class=\"recorded\"><code class=\"nohighlight\">{}</code></pre>\n\n",
            help.trim_suffix('\n')
        );
    }
    format!(
        "<table class=\"commands\" id=\"{id}\"><thead><tr><th>command</th><th>summary</th></tr>\
         </thead><tbody>{rows}</tbody></table>\n\n{sections}"
    )
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::record::generated;
    use crate::record::help::tests::recorded;

    #[test]
    fn generated_text_is_escaped_and_graph_must_be_svg() {
        let html = html(&Made::Fields("rule".into()), "a", &["<x>\ttext\t`<y>` & z".into()], "");
        let row = "<td><code>&lt;x&gt;</code></td><td>text</td><td><code>&lt;y&gt;</code> &amp; z";
        assert!(html.contains(row), "{html}");
        let graph = Made::Graph("site.yaml".into());
        assert_eq!(graph.command(), "quorate graph site.yaml --format svg");
        assert_eq!(Made::Graph("running".into()).command(), "quorate graph --format svg");
        assert!(generated::lines(&graph, vec!["error: no".into()]).is_err());
        let html = super::html(&graph, "g", &["<svg/>".into()], "\"two\"");
        assert!(html.contains("base64,PHN2Zy8+") && html.contains("&quot;two&quot;"), "{html}");
    }

    #[test]
    fn plain_table_has_a_row_for_each_subcommand() {
        let wanted = [
            "|`quorate …`|summary|",
            "|---|---|",
            "|`host`|Manage `hosts`, and say so in a second line|",
            "|`host add`|Add one|",
            "|`new`|Write a \\<site>|",
        ];
        assert_eq!(table(&recorded(), |text| text.replace('<', "\\<")), wanted);
    }

    #[test]
    fn page_links_each_row_to_a_heading_with_the_help() {
        let page = page("all", &recorded());
        let headings = Vec::from_iter(page.lines().filter(|line| line.starts_with('#')));
        let wanted =
            ["## `quorate`", "## `quorate host`", "### `quorate host add`", "## `quorate new`"];
        assert_eq!(headings, wanted);
        for part in [
            "<a href=\"#quorate-host-add\"><code>quorate host add</code></a></td><td>Add one</td>",
            "<td>Write a &lt;site&gt;</td>",
            "Usage: quorate host add &lt;URL&gt;</span></code></pre>",
        ] {
            assert!(page.contains(part), "{part} is not in {page}");
        }
    }
}
