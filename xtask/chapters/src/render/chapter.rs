//! Draws the blocks of a chapter from its recorded output.

use std::collections::BTreeMap;
use std::ops::Range;

use super::{ansi, checked, escape, figure, lines, player, tables, timeline, topology};
use crate::document::{Action, Block, Console, Figure, Mode, Place, Role, Shown, node_values};
use crate::project::provenance::Stamp;
use crate::record::check::CheckRecord;
use crate::record::real::{self, VARYING_VALUE_MARKERS};
use crate::record::{ChapterRecord, Files, StepRecord};
use lab::{Event, EventKind, Power};

/// The `provenance` block shows this notice if `check` has not checked the current version of
/// the book.
const NOT_AGAIN: &str = "The outputs come from earlier runs. They were not checked against the \
     commit from which this book was built.\n\n";

/// What it takes to render a chapter, besides the chapter's own text.
pub(crate) struct Sources<'a> {
    /// The recorded output of the chapter's commands.
    pub record: &'a ChapterRecord,
    /// The current texts of the files that the chapter shows.
    pub files: &'a Files,
    /// When and how the whole book was last verified. `None` if the book was never verified. Also
    /// `None` if the commit or the recorded output changed after the verification.
    pub(crate) stamp: Option<&'a Stamp>,
    /// What the last run has shown about each block.
    pub(crate) checked: Option<CheckRecord>,
    /// The lines of the recordings that the chapter plays again, by ID.
    pub(crate) replayed: BTreeMap<String, Vec<String>>,
}

#[cfg(test)]
impl<'a> Sources<'a> {
    /// The sources of a page that no run has checked.
    pub(crate) fn of(record: &'a ChapterRecord, files: &'a Files) -> Sources<'a> {
        let replayed = BTreeMap::new();
        Sources { record, files, stamp: None, checked: None, replayed }
    }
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

pub(crate) fn html(block: &Block, sources: &Sources<'_>) -> String {
    let record = sources.record.of_block(block).filter(|record| record.fence == block.digest);
    let steps = record.map(|record| record.steps.as_slice()).unwrap_or_default();
    // Without a record, a figure comes from the last check.
    let drawn = sources.checked.as_ref().and_then(|record| record.pictures.get(&block.span.0));
    let lines = steps.first().map(|step| &step.lines).or(drawn).map_or(&[][..], Vec::as_slice);
    match &block.action {
        Action::Console(console) if record.is_none() => {
            let place = format!("{} · not run yet", escape(&place(block)));
            typed("", &place, console, &commands(prompted(console).lines()))
        }
        action if record.is_none() && drawn.is_none() && action.has_output() => {
            "<div class=\"event\"><p>This diagram is not drawn yet.</p></div>\n\n".to_owned()
        }
        Action::Console(console) => console_html(block, console, steps, sources),
        Action::Event { event, is_reset, .. } => {
            let text = block.frame.body.join("\n");
            let text = if text.trim().is_empty() { sentence(event, *is_reset) } else { text };
            format!("<div class=\"event\">\n\n{text}\n\n</div>\n\n")
        }
        Action::Figure(Figure { caption, .. }) => {
            figure("picture", block, &figure::svg(lines, caption), caption)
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
        Action::Made { made, caption } => tables::html(made, &block.anchor(), lines, caption),
        Action::Provenance => provenance_html(sources.stamp),
        Action::NotRun(_) => String::new(),
    }
}

fn figure(class: &str, block: &Block, svg: &str, caption: &str) -> String {
    format!(
        "<figure class=\"{class}\" id=\"{}\">{svg}<figcaption>{}</figcaption></figure>\n\n",
        escape(&block.anchor()),
        escape(caption)
    )
}

/// Tells an event whose block has no text.
pub(crate) fn sentence(event: &Event, is_reset: bool) -> String {
    if is_reset {
        return "The next steps start on new machines.".to_owned();
    }
    let list = |nodes: &[String], otherwise: &str| {
        let name = |node: &String| match node_values::is_value(node) {
            true => node_values::in_sentence(node),
            false => format!("`{node}`"),
        };
        let names: Vec<String> = nodes.iter().map(name).collect();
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
        EventKind::Delay(_) | EventKind::Loss(_) => ("has", "have"),
        EventKind::Partition if event.is_one_way() => ("cannot send to", "cannot send to"),
        EventKind::Partition => ("is cut off from", "are cut off from"),
    };
    let verb = if event.nodes.len() == 1 { one } else { several };
    let others = list(&event.others, "the other machines");
    let rest = match event.kind {
        EventKind::Partition => format!(" {others}"),
        EventKind::Delay(milliseconds) => format!(" a delay of {milliseconds} ms to {others}"),
        EventKind::Loss(percent) => format!(" {percent}% packet loss from {others}"),
        _ => String::new(),
    };
    let mut sentence = format!("{} {verb}{rest}.", list(&event.nodes, "All machines"));
    sentence[..1].make_ascii_uppercase();
    sentence
}

/// Names where a block runs.
pub(crate) fn place(block: &Block) -> String {
    if block.place == Place::Host { "your machine".to_owned() } else { block.place_name() }
}

/// The commands of a block. A block that only stops a background command has none.
pub(crate) fn typed_commands(console: &Console) -> impl Iterator<Item = &str> {
    let typed = console.steps.iter().filter(|step| step.role != Role::Output);
    typed.map(|step| step.command.as_str()).filter(|command| !command.is_empty())
}

/// The commands of a block, each with its prompt.
fn prompted(console: &Console) -> String {
    typed_commands(console).map(|text| format!("$ {}\n", text.replace('\n', "\n> "))).collect()
}

/// Like [`pre`], for a block whose copy button copies the commands of `console`.
fn typed(id: &str, place: &str, console: &Console, text: &str) -> String {
    let commands: Vec<&str> = typed_commands(console).collect();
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
pub(super) fn hidden(blocks: &[&Block]) -> String {
    let steps = if blocks.len() == 1 { "step" } else { "steps" };
    let bodies: String = blocks.iter().map(|block| setup(block)).collect();
    format!(
        "<details class=\"setup\"><summary>{} setup {steps} hidden</summary>\n\n{bodies}\
         </details>\n\n",
        blocks.len()
    )
}

pub(crate) fn setup(block: &Block) -> String {
    let place = escape(&place(block));
    let text = match &block.action {
        Action::Console(console) => {
            return typed("", &place, console, &commands(prompted(console).lines()));
        }
        Action::File(shown) => {
            format!("copy {} to {}", shown.path, shown.to.as_deref().unwrap_or_default())
        }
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
    sources: &Sources<'_>,
) -> String {
    // The output of a comment `expect` is not for readers.
    let count = console.steps.iter().filter(|step| step.role != Role::Output).count();
    let steps = &steps[..count.min(steps.len())];
    let mut place = place(block);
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
    if let Some(known) = sources.checked.as_ref().and_then(|record| record.at(block.shown_at?)) {
        place.push_str(&checked::mark_html(known));
    }
    let text = Vec::from_iter(steps.iter().map(step_html));
    let text = text.concat();
    typed(&block.anchor(), &place, console, text.trim_suffix('\n'))
}

fn step_html(step: &StepRecord) -> String {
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
        if step.labels.iter().any(|line| starts.get(*line) == Some(&offset)) {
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
            marked.push_str(&format!(
                "{before}{}{value}{}",
                VARYING_VALUE_MARKERS[0], VARYING_VALUE_MARKERS[1]
            ));
            done = range.end;
        }
    }
    marked.push_str(&text[done..]);
    let start = "<span class=\"varies\" title=\"differs from run to run\">";
    ansi::html(&marked, &escape)
        .replace(VARYING_VALUE_MARKERS[0], start)
        .replace(VARYING_VALUE_MARKERS[1], "</span>")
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
