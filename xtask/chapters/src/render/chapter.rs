//! Turns a chapter and its recorded output into the page that readers see.

use std::collections::BTreeMap;
use std::ops::Range;

use super::{ansi, checked, escape, lines, picture, player, tables, timeline, topology};
use crate::document::{Action, Block, Chapter, Console, Dialect, Mode, Picture, Rules, Shown};
use crate::judge::{Drift, stale};
use crate::project::provenance::Stamp;
use crate::record::check::CheckRecord;
use crate::record::real::{self, VARIES};
use crate::record::{BlockRecord, ChapterRecord, Files, StepRecord};
use lab::project::CHAPTER_HEADER;
use lab::{Event, EventKind, Power};

/// The `provenance` block shows this notice if `check` has not checked the current version of
/// the book.
const NOT_AGAIN: &str = "The outputs come from earlier runs. They were not checked against the \
     commit from which this book was built.\n\n";

/// The data that [`page`] needs to render a chapter, besides the chapter's own text.
pub(crate) struct Sources<'a> {
    /// The recorded output of the chapter's commands.
    pub record: &'a ChapterRecord,
    /// The current texts of the files that the chapter shows.
    pub files: &'a Files,
    /// The redaction rules, used to highlight placeholders.
    pub rules: &'a Rules,
    /// When and how the whole book was last verified. `None` if the book was never verified. Also
    /// `None` if the commit or the recorded output changed after the verification.
    pub(crate) stamp: Option<&'a Stamp>,
    /// What the last run has shown about each block.
    pub(crate) checked: Option<CheckRecord>,
    /// Whether blocks may lack a record. The page then says that they have not run yet.
    pub(crate) is_draft: bool,
    /// The lines of the recordings that the chapter plays again, by ID.
    pub(crate) replayed: BTreeMap<String, Vec<String>>,
}

#[cfg(test)]
impl<'a> Sources<'a> {
    /// The sources of a page that no run has checked.
    pub(crate) fn of(record: &'a ChapterRecord, files: &'a Files, rules: &'a Rules) -> Sources<'a> {
        let replayed = BTreeMap::new();
        Sources { record, files, rules, stamp: None, checked: None, is_draft: false, replayed }
    }
}

/// Renders a chapter for mdBook: the prose stays Markdown, and the code blocks become HTML. If the
/// chapter does not match its recorded output, the error lists all differences.
pub(crate) fn page(chapter: &Chapter, sources: &Sources<'_>) -> Result<String, Vec<Drift>> {
    let drifts = stale::of_chapter(chapter, sources.record, sources.files);
    if !drifts.is_empty() && !sources.is_draft {
        return Err(drifts);
    }
    let mut text = String::new();
    let mut blocks = chapter.blocks.iter().peekable();
    let mut line = 0;
    let labels =
        sources.checked.as_ref().map(|it| checked::labels(chapter, it)).unwrap_or_default();
    while line < chapter.source.lines.len() {
        if let Some(block) = blocks.next_if(|block| block.span.0 == line) {
            line = block.span.1 + 1;
            if !block.hide {
                text.push_str(&in_place(block, &html(chapter, block, sources)));
                continue;
            }
            // Hidden blocks share one collapsed section if only blank lines separate them.
            let mut steps = vec![block];
            while let Some(next) = blocks.next_if(|next| {
                let between = &chapter.source.lines[line..next.span.0];
                let is_sibling = next.frame.prefix == " ".repeat(block.frame.prefix.len());
                next.hide && is_sibling && between.iter().all(|line| line.trim().is_empty())
            }) {
                line = next.span.1 + 1;
                steps.push(next);
            }
            text.push_str(&in_place(block, &hidden(&steps, chapter.header.dialect)));
            continue;
        }
        let source = &chapter.source.lines[line];
        let mut is_kept = !(line == 0 && source.starts_with(CHAPTER_HEADER));
        // Only code without braces has its label here, and that has not run.
        if let Some(label) = labels.get(&line) {
            let edit = label.before(chapter, line);
            text.extend(edit.lines.iter().flat_map(|line| [line, "\n"]));
            is_kept = edit.remove == 0;
        }
        if is_kept {
            text.push_str(source);
            text.push('\n');
        }
        line += 1;
    }
    Ok(text)
}

/// Indents the HTML of a block that is in a list, so that the list goes on after it. The text of a
/// `<pre>` is put on one line, because indentation would show there.
fn in_place(block: &Block, html: &str) -> String {
    if block.frame.prefix.is_empty() {
        return html.to_owned();
    }
    let (mut text, mut is_in_pre) = (block.frame.prefix.clone(), false);
    for (number, line) in html.lines().enumerate() {
        text.push_str(&if number == 0 || is_in_pre {
            line.to_owned()
        } else {
            block.frame.indented(line)
        });
        is_in_pre = (is_in_pre || line.starts_with("<pre")) && !line.contains("</pre>");
        text.push_str(if is_in_pre { "&#10;" } else { "\n" });
    }
    text
}

/// Renders a `provenance` block: tables with the details of the book's last full verification.
fn provenance_html(stamp: Option<&Stamp>) -> String {
    let Some(stamp) = stamp else { return NOT_AGAIN.to_owned() };
    let row = |(name, value): (String, String)| {
        format!("<tr><td>{}</td><td>{value}</td></tr>", escape(&name))
    };
    let code = |text: &str| format!("<code>{}</code>", escape(text));
    let dirty = if stamp.dirty { " with local changes" } else { "" };
    let mut rows = vec![
        ("commit".to_owned(), format!("{}{dirty}", code(&stamp.commit))),
        ("began".to_owned(), escape(&stamp.started)),
        ("ended".to_owned(), escape(&stamp.ended)),
    ];
    // Only nodes with an agent have these two.
    if !stamp.image.is_empty() {
        rows.push(("image of the nodes".to_owned(), code(&stamp.image)));
        rows.push(("supported faults".to_owned(), escape(&stamp.faults.join(", "))));
    }
    rows.extend(stamp.versions.iter().map(|(name, version)| (name.clone(), escape(version))));
    let digests = stamp.digests.iter();
    rows.extend(digests.map(|(name, sum)| (format!("SHA-256 of {name}"), code(sum))));
    let none = ("blocks that are not run".to_owned(), "none".to_owned());
    rows.extend(stamp.not_run.is_empty().then_some(none));
    let not_run = stamp.not_run.iter();
    rows.extend(not_run.map(|(at, why)| (format!("not run: {at}"), escape(why))));
    let table = |head: &str, rows: Vec<String>| {
        format!(
            "<table class=\"provenance\"><thead>{head}</thead><tbody>{}</tbody></table>\n\n",
            rows.concat()
        )
    };
    let chapters = stamp.chapters.iter();
    let chapters = chapters.map(|(name, took)| row((name.clone(), format!("{took:.1} s"))));
    format!(
        "{}{}",
        table("<tr><th>item</th><th>value</th></tr>", rows.into_iter().map(row).collect()),
        table("<tr><th>chapter</th><th>duration</th></tr>", chapters.collect()),
    )
}

pub(crate) fn html(chapter: &Chapter, block: &Block, sources: &Sources<'_>) -> String {
    let is_own = |record: &&BlockRecord| {
        Some(&record.id) == block.id.as_ref() && record.fence == block.digest
    };
    let record = sources.record.blocks.iter().find(is_own);
    let steps = record.map(|record| record.steps.as_slice()).unwrap_or_default();
    // A page has no recorded output, so its pictures come from its last check.
    let drawn = sources.checked.as_ref().and_then(|record| record.pictures.get(&block.span.0));
    let lines = steps.first().map(|step| &step.lines).or(drawn).map_or(&[][..], Vec::as_slice);
    let dialect = chapter.header.dialect;
    match &block.action {
        Action::Console(console) if record.is_none() => {
            let place = format!("{} · not run yet", escape(&place(block, dialect)));
            typed("", &place, console, &commands(prompted(console).lines()))
        }
        action if record.is_none() && drawn.is_none() && action.has_output() => {
            "<div class=\"event\"><p>This picture is not drawn yet.</p></div>\n\n".to_owned()
        }
        Action::Console(console) => console_html(block, console, steps, dialect, sources),
        Action::Event { event, is_reset, .. } => {
            let text = block.frame.body.join("\n");
            let text = if text.trim().is_empty() { sentence(event, *is_reset) } else { text };
            format!("<div class=\"event\">\n\n{text}\n\n</div>\n\n")
        }
        Action::Picture(Picture { caption, .. }) => {
            figure("picture", block, &picture::svg(lines, caption), caption)
        }
        Action::File(shown) => file_html(block, shown, sources.files),
        Action::Topology { caption } => {
            figure("topology", block, &topology::svg(lines, caption), caption)
        }
        Action::Timeline { caption } => {
            figure("timeline", block, &timeline::svg(lines, caption), caption)
        }
        Action::Recording(clip) => player::html(block.id.as_deref(), lines, &clip.caption),
        Action::Replay { of, caption } => {
            let lines = sources.replayed.get(of).map(Vec::as_slice).unwrap_or_default();
            player::html(block.id.as_deref(), lines, caption)
        }
        Action::Made { made, caption } => tables::html(made, &block.label(), lines, caption),
        Action::Provenance => provenance_html(sources.stamp),
        Action::NotRun(reason) => {
            let body = &block.frame.body;
            let text = match block.language.as_str() {
                "console" => commands(body.iter().map(String::as_str)),
                _ => escape(&body.join("\n")),
            };
            pre("", &format!("not run: {}", escape(reason)), &block.language, &text)
        }
    }
}

fn figure(class: &str, block: &Block, svg: &str, caption: &str) -> String {
    format!(
        "<figure class=\"{class}\" id=\"{}\">{svg}<figcaption>{}</figcaption></figure>\n\n",
        escape(&block.label().replace(' ', "-")),
        escape(caption)
    )
}

/// Tells an event whose block has no text.
pub(crate) fn sentence(event: &Event, is_reset: bool) -> String {
    if is_reset {
        return "The next steps start on new machines.".to_owned();
    }
    let list = |nodes: &[String], otherwise: &str| {
        let names: Vec<String> = nodes.iter().map(|node| format!("`{node}`")).collect();
        match names.split_last() {
            None => otherwise.to_owned(),
            Some((only, [])) => only.clone(),
            Some((last, others)) => format!("{} and {last}", others.join(", ")),
        }
    };
    let (one, several) = match event.kind {
        EventKind::Power(Power::Kill) => ("loses power", "lose power"),
        EventKind::Power(Power::Stop) => ("shuts down", "shut down"),
        EventKind::Power(Power::Start) => ("starts again", "start again"),
        EventKind::Power(Power::Restart) => ("restarts", "restart"),
        EventKind::Power(Power::Pause) => ("freezes", "freeze"),
        EventKind::Power(Power::Unpause) => ("runs on", "run on"),
        EventKind::Isolate => ("is cut off from the network", "are cut off from the network"),
        EventKind::Heal => ("is connected again", "are connected again"),
        EventKind::Partition if event.is_one_way() => ("cannot send to", "cannot send to"),
        EventKind::Partition => ("is cut off from", "are cut off from"),
    };
    let verb = if event.nodes.len() == 1 { one } else { several };
    let others = match event.kind {
        EventKind::Partition => format!(" {}", list(&event.others, "the other machines")),
        _ => String::new(),
    };
    format!("{} {verb}{others}.", list(&event.nodes, "All machines"))
}

/// Names where a block runs.
pub(crate) fn place(block: &Block, dialect: Dialect) -> String {
    match block.place {
        crate::document::block::Place::Host if dialect.shows_real_values => {
            "your machine".to_owned()
        }
        _ => block.place_name(),
    }
}

/// The commands of a block, each with its prompt.
fn prompted(console: &Console) -> String {
    // A block that only stops a background command has an empty command.
    let typed = console.steps.iter().filter(|step| !step.command.is_empty());
    typed.map(|step| format!("$ {}\n", step.command.replace('\n', "\n> "))).collect()
}

/// Like [`pre`], for a block whose copy button copies the commands of `console`.
fn typed(id: &str, place: &str, console: &Console, text: &str) -> String {
    let commands: Vec<&str> = console.steps.iter().map(|step| step.command.as_str()).collect();
    let commands = escape(&commands.join("\n")).replace('\n', "&#10;");
    let html = pre(id, place, "console", text);
    if commands.is_empty() {
        return html;
    }
    html.replacen(
        "<pre class=\"recorded\"",
        &format!("<pre class=\"recorded\" data-commands=\"{commands}\""),
        1,
    )
}

/// Renders a code block with a heading that says where it ran.
pub(crate) fn pre(id: &str, place: &str, language: &str, text: &str) -> String {
    let id = if id.is_empty() { String::new() } else { format!(" id=\"{}\"", escape(id)) };
    // Terminal output keeps its own colours and gets no syntax highlighting.
    let class = match language {
        "console" | "text" | "" => "nohighlight".to_owned(),
        language => format!("language-{}", escape(language)),
    };
    // `<pre` must start its own line. Otherwise, Markdown would end the HTML block at the first
    // blank line.
    format!(
        "<div class=\"where\"{id}>{place}</div>\n\n\
         <pre class=\"recorded\"><code class=\"{class}\">{text}</code></pre>\n\n"
    )
}

/// Renders hidden blocks as a collapsed section.
fn hidden(blocks: &[&Block], dialect: Dialect) -> String {
    let steps = if blocks.len() == 1 { "step" } else { "steps" };
    let bodies: String = blocks.iter().map(|block| setup(block, dialect)).collect();
    format!(
        "<details class=\"setup\"><summary>{} setup {steps} hidden</summary>\n\n{bodies}\
         </details>\n\n",
        blocks.len()
    )
}

pub(crate) fn setup(block: &Block, dialect: Dialect) -> String {
    let place = escape(&place(block, dialect));
    let text = match &block.action {
        Action::Console(console) => {
            return typed("", &place, console, &commands(prompted(console).lines()));
        }
        Action::File(shown) => {
            format!("copy {} to {}", shown.path, shown.to.as_deref().unwrap_or_default())
        }
        Action::Event { words, .. } => words.clone(),
        _ => String::new(),
    };
    pre("", &place, "text", &commands(text.lines()))
}

/// Renders commands without their output. Long lines wrap.
fn commands<'a>(lines: impl Iterator<Item = &'a str>) -> String {
    let line = |line: &str| match line {
        "" => String::new(),
        line => format!("<span class=\"wraps\">{}</span>", escape(line)),
    };
    lines.map(line).collect::<Vec<_>>().join("\n")
}

fn console_html(
    block: &Block,
    console: &Console,
    steps: &[StepRecord],
    dialect: Dialect,
    sources: &Sources<'_>,
) -> String {
    let mut place = place(block, dialect);
    match &console.mode {
        Mode::Run => {}
        Mode::Start(_) => place.push_str(" · keeps running"),
        Mode::Stop { signal, .. } if signal == "INT" => place.push_str(" · after Ctrl-C"),
        Mode::Stop { signal, .. } => place.push_str(&format!(" · after a {signal} signal")),
    }
    if let (Some(limit), Mode::Run) = (console.eventually, &console.mode) {
        place.push_str(&format!(" · within {}", humantime::format_duration(limit)));
    }
    for exit in steps.iter().map(|step| step.exit).filter(|exit| *exit != 0) {
        place.push_str(&format!(" · exit code {exit}"));
    }
    let mut place = escape(&place);
    if let Some(known) = sources.checked.as_ref().and_then(|record| record.at(block.span.0)) {
        place.push_str(&checked::mark_html(known));
    }
    let text = Vec::from_iter(steps.iter().map(|step| step_html(step, dialect, sources.rules)));
    let text = text.concat();
    typed(&block.label(), &place, console, text.strip_suffix('\n').unwrap_or(&text))
}

fn step_html(step: &StepRecord, dialect: Dialect, rules: &Rules) -> String {
    let mut html = String::new();
    for (at, line) in step.command.lines().enumerate() {
        let prompt = if at == 0 { '$' } else { '>' };
        let line = escape(&format!("{prompt} {line}"));
        html.push_str(&format!("<span class=\"command wraps\">{line}</span>\n"));
    }
    let shown = if step.coloured.is_empty() { &step.lines } else { &step.coloured };
    let starts =
        shown.iter().scan(0, |next, line| Some(std::mem::replace(next, *next + line.len() + 1)));
    let starts: Vec<usize> = starts.collect();
    let varies = step.varies.iter().filter_map(|entry| {
        let (line, range) = real::place(entry)?;
        starts.get(line).map(|start| start + range.start..start + range.end)
    });
    let varies: Vec<Range<usize>> = varies.collect();
    let inline = |text: &str, offset: usize| {
        if !dialect.shows_real_values {
            ansi::html(text, &|text| marked(text, rules))
        } else if step.labels.iter().any(|line| starts.get(*line) == Some(&offset)) {
            format!("<span class=\"label\">{}</span>", underlined(text, offset, &varies))
        } else {
            underlined(text, offset, &varies)
        }
    };
    html.push_str(&lines::html(shown, lines::is_help(&step.command), &inline));
    html
}

/// Converts a piece of the output to HTML, and underlines the parts that can differ between runs.
/// `offset` and the sorted ranges in `varies` count from the start of the output.
fn underlined(text: &str, offset: usize, varies: &[Range<usize>]) -> String {
    let end = offset + text.len();
    let first = varies.partition_point(|range| range.end <= offset);
    let mut marked = String::new();
    let mut done = 0;
    for range in varies[first..].iter().take_while(|range| range.start < end) {
        let range = range.start.max(offset) - offset..range.end.min(end).saturating_sub(offset);
        if let Some((before, value)) = text.get(done..range.start).zip(text.get(range.clone())) {
            marked.push_str(&format!("{before}{}{value}{}", VARIES[0], VARIES[1]));
            done = range.end;
        }
    }
    marked.push_str(&text[done..]);
    let start = "<span class=\"varies\" title=\"differs from run to run\">";
    ansi::html(&marked, &escape).replace(VARIES[0], start).replace(VARIES[1], "</span>")
}

/// Converts a line to HTML. Each placeholder, such as `[ID1]`, gets a tooltip that explains it.
fn marked(line: &str, rules: &Rules) -> String {
    let mut html = String::new();
    let mut done = 0;
    for found in rules.placeholder().find_iter(line) {
        html.push_str(&escape(&line[done..found.start()]));
        html.push_str(&format!(
            "<span class=\"redacted\" title=\"differs from run to run; placeholders with the same \
             number stand for the same value\">{}</span>",
            found.as_str()
        ));
        done = found.end();
    }
    html.push_str(&escape(&line[done..]));
    html
}

fn file_html(block: &Block, shown: &Shown, files: &Files) -> String {
    let lines = files.get(&shown.path).map(|file| file.lines.as_slice()).unwrap_or_default();
    let (first, last) = shown.lines.unwrap_or((1, lines.len()));
    let part = lines.get(first - 1..last.min(lines.len())).unwrap_or_default();
    let mut place = escape(&shown.path);
    if shown.lines.is_some() {
        place.push_str(&format!(", lines {first} to {last} of {}", lines.len()));
    }
    if let Some(to) = &shown.to {
        place.push_str(&format!(" → {} {}", escape(&block.place_name()), escape(to)));
    }
    let text = pre("", &place, &block.language, &escape(&part.join("\n")));
    if part.len() == lines.len() {
        return text;
    }
    let whole = pre("", &escape(&shown.path), &block.language, &escape(&lines.join("\n")));
    format!(
        "{text}<details class=\"whole\"><summary>Show the whole file</summary>\n\n{whole}\
         </details>\n\n"
    )
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::document::tests::chapter;

    #[test]
    fn block_stays_inside_its_list_item() {
        for start in ["1. Run:\n\n   ", "1. "] {
            let text = format!("{start}```sh {{norun reason=x}}\n   a\n\n    b\n   ```\n");
            let block = &chapter(&text).unwrap().blocks[0];
            let html = in_place(block, &pre("", "h1", "sh", &block.frame.body.join("\n")));
            let page = format!("{}{html}2. Done.\n", &start[..start.len() - 3]);
            let mut shown = String::new();
            pulldown_cmark::html::push_html(&mut shown, pulldown_cmark::Parser::new(&page));
            assert_eq!((shown.matches("<ol").count(), shown.matches("<li>").count()), (1, 2));
            assert!(shown.contains(">a&#10;&#10; b</code>"), "{shown}");
        }
    }
}
