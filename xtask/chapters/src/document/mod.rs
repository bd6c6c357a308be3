//! Reads the code blocks of a chapter, and reports every mistake with its line number.

pub(crate) mod attributes;
pub mod block;
pub(crate) mod colour;
pub(crate) mod databases;
pub(crate) mod dialect;
pub(crate) mod doubts;
pub(crate) mod edit;
mod figures;
pub mod header;
pub(crate) mod marks;
pub(crate) mod markup;
pub(crate) mod own_programs;
pub(crate) mod pattern;
pub(crate) mod plain;
pub mod problem;
pub(crate) mod redact;
pub(crate) mod sequence;
pub(crate) mod settings;
pub mod source;
pub(crate) mod syntax;
#[cfg(test)]
pub(crate) mod tests;
mod unseen;
pub(crate) mod values;

use std::collections::BTreeMap;
use std::time::Duration;

use pulldown_cmark::{CodeBlockKind, Event, Parser, Tag};
use sha2::{Digest, Sha256};

use self::attributes::Attribute;
pub use self::block::{Action, Block, Chapter, Console, Mode, Place, Step};
use self::block::{Capture, Fence, InPage, Saving, Stderr};
pub(crate) use self::block::{Finding, Frame, Layout, Role, Shown};
use self::dialect::PathStart;
pub(crate) use self::dialect::{Dialect, Lifetime};
pub(crate) use self::edit::Edit;
pub use self::figures::{Clip, Made, Picture};
pub(crate) use self::header::{Header, Language, Making, Need};
use self::own_programs::OwnPrograms;
pub(crate) use self::pattern::{Match, Op, Pattern};
pub(crate) use self::problem::{At, Problem, printable};
pub(crate) use self::redact::Rules;
pub(crate) use self::source::Source;
use lab::project::CHAPTER_HEADER;

/// Time between two attempts of an `eventually` block.
const EVERY: Duration = Duration::from_millis(200);

/// The width and the height of the terminal for `tty` without a size.
const TERMINAL: (u16, u16) = (80, 24);

/// Reads a chapter. `defaults` holds the keys of the header that `book.toml` sets.
pub fn chapter(
    name: &str,
    source: Source,
    defaults: &toml::Table,
) -> Result<Chapter, Vec<Problem>> {
    let source = plain::set_aside(source).map_err(|problem| vec![problem])?;
    let first = source.lines.first().map_or("", String::as_str);
    let mut header = header::parse(first, &source.at(0), defaults)?;
    let text = source.text();
    let starts = line_starts(&text);
    let (mut blocks, mut fences) = (Vec::new(), Vec::new());
    let (mut problems, mut spans) = (Vec::new(), Vec::new());
    for (event, range) in Parser::new(&text).into_offset_iter() {
        let open = line_of(&starts, range.start);
        if let Event::Html(html) | Event::InlineHtml(html) = &event
            && html.trim_start().starts_with(CHAPTER_HEADER)
            && open > 0
        {
            let text = "a chapter header must be on the first line, and marks work only in pages";
            problems.push(Problem::new(source.at(open), text));
        }
        let Event::Start(Tag::CodeBlock(CodeBlockKind::Fenced(info))) = event else { continue };
        let close = line_of(&starts, range.end.saturating_sub(1).max(range.start));
        fences.push(Fence { at: source.at(open), digest: digest(&source.lines[open..=close]) });
        spans.push((open, close));
        match block(&source, &header, &info, open, close) {
            Ok(block) => blocks.extend(block),
            Err(more) => problems.extend(more),
        }
    }
    let skipped = unseen::skipped(&source, &blocks, &OwnPrograms::of(&header, &blocks));
    if header.making == Making::Nothing && !skipped.is_empty() {
        problems.extend(unseen::near_header(&source));
    }
    if !is_ordinary_page(&header) {
        problems.extend(unseen::problems(&source, &spans));
        let is_prose = |line: &usize| {
            !source.lines[*line].starts_with("    ")
                && !spans.iter().any(|(open, close)| (open..=close).contains(&line))
        };
        let prose = (0..source.lines.len()).filter(is_prose);
        problems.extend(prose.filter_map(|line| markup::foreign_mark(&source, line)));
    }
    // mdBook gets the other pages as they are, and expands their includes.
    let is_left_alone = is_ordinary_page(&header) && blocks.is_empty();
    if !header.dialect.is_explicit && !is_left_alone {
        problems.extend(unseen::includes(&source, &blocks));
    }
    problems.extend(sequence::resolve(&header, &mut blocks));
    for block in &blocks {
        if let Action::Recording(clip) = &block.action {
            problems.extend(clip.blocks(&blocks, block).err());
        }
    }
    let cuts = |block: &Block| {
        matches!(&block.action, Action::Event { event, .. }
            if !matches!(event.kind, lab::EventKind::Power(_)))
    };
    if blocks.iter().any(cuts) && !header.needs.contains(&Need::Partition) {
        header.needs.push(Need::Partition);
    }
    let name = name.to_owned();
    if problems.is_empty() {
        Ok(Chapter { name, header, source, blocks, fences, skipped })
    } else {
        problems.sort_by(|a, b| a.at.cmp(&b.at));
        Err(problems)
    }
}

/// Whether a page has no header in a book of version 2. Such a book may have been written without
/// this tool, so its `console` blocks are only text.
fn is_ordinary_page(header: &Header) -> bool {
    !header.dialect.is_explicit && header.making == Making::Nothing
}

/// Reports block IDs that occur more than once in the book. Each ID must identify the recorded
/// output of a single block.
pub(crate) fn duplicate_ids(chapters: &[Chapter]) -> Vec<Problem> {
    let mut seen: BTreeMap<&str, &At> = BTreeMap::new();
    let mut problems = Vec::new();
    for block in chapters.iter().flat_map(|chapter| &chapter.blocks) {
        let Some(id) = block.id.as_deref() else { continue };
        if let Some(before) = seen.insert(id, &block.at) {
            let text = format!("duplicate id `{id}`, first at {before}");
            problems.push(Problem::new(block.at.clone(), text));
        }
    }
    problems
}

fn line_starts(text: &str) -> Vec<usize> {
    std::iter::once(0).chain(text.match_indices('\n').map(|(at, _)| at + 1)).collect()
}

fn line_of(starts: &[usize], offset: usize) -> usize {
    starts.partition_point(|start| *start <= offset).saturating_sub(1)
}

/// Parses one code block. Returns `None` if the block has no attributes.
fn block(
    source: &Source,
    header: &Header,
    info: &str,
    open: usize,
    close: usize,
) -> Result<Option<Block>, Vec<Problem>> {
    let at = source.at(open);
    let language = info.split([' ', '{']).next().unwrap_or_default().to_owned();
    let is_console = info.trim().eq_ignore_ascii_case("console");
    if is_ordinary_page(header) && !attributes::has_known_word(info) {
        return Ok(None);
    }
    let attributes = match attributes::parse(info, &at)? {
        Some(attributes) => attributes,
        None if is_ordinary_page(header) || !unseen::is_for_toolkit(info) => return Ok(None),
        None if !header.dialect.is_explicit && is_console => Vec::new(),
        None => {
            let text = "a console block needs `{node=h1 id=name}`, or `{norun reason=\"...\"}`";
            return Err(vec![Problem::new(at, text)]);
        }
    };
    let one = |message: &str| Err(vec![Problem::new(at.clone(), message)]);
    let (prefix, mark, _) = unseen::fence(&source.lines[open]).unwrap_or_default();
    if !prefix.chars().all(|c| c.is_ascii_digit() || " -*+.)".contains(c)) {
        return one("a block with attributes cannot be in a quotation, or be indented with tabs");
    }
    if close <= open || !source.lines[close].trim_start_matches(' ').starts_with(mark) {
        return one("the code block is not closed");
    }
    if source.at(close).file != at.file {
        return one("the code block ends in another file");
    }
    let unindented = |line: &String| {
        let spaces = line.len() - line.trim_start_matches(' ').len();
        line[spaces.min(prefix.len())..].to_owned()
    };
    let body = source.lines[open + 1..close].iter().map(unindented).collect();
    let frame = Frame { prefix: prefix.to_owned(), mark: mark.to_owned(), body };
    Reader {
        source,
        header,
        at: &at,
        attributes,
        open,
        close,
        frame,
        in_page: None,
        problems: Vec::new(),
    }
    .read(language)
    .map(Some)
}

/// Parses a code block and collects every mistake in it.
struct Reader<'a> {
    source: &'a Source,
    header: &'a Header,
    at: &'a At,
    attributes: Vec<Attribute>,
    open: usize,
    close: usize,
    frame: Frame,
    /// The commands and settings of a block in a page, which has its own syntax for them.
    in_page: Option<(Vec<Step>, InPage)>,
    problems: Vec<Problem>,
}

impl Reader<'_> {
    fn read(mut self, language: String) -> Result<Block, Vec<Problem>> {
        let hide = self.flag("hide");
        let id = self.id();
        let mut place = self.place();
        let dialect = self.header.dialect;
        for key in ["event", "picture", "mode", "owner"] {
            if !dialect.has_events && self.take(key).is_some() {
                self.wrong(&format!("attribute `{key}` needs `language = 2` in the header"));
            }
        }
        if !dialect.is_explicit && place == Place::Nowhere {
            place = self.default_place();
        }
        let action = if self.has("file") {
            self.file(&place)
        } else if self.has("event") {
            self.event(&place, id.is_some())
        } else if self.flag("picture") {
            self.picture()
        } else if self.flag("topology") {
            Action::Topology { caption: self.text("caption").unwrap_or_default() }
        } else if self.flag("timeline") {
            Action::Timeline { caption: self.text("caption").unwrap_or_default() }
        } else if self.flag("recording") {
            self.recording(&place)
        } else if self.flag("provenance") {
            Action::Provenance
        } else if let Some(made) = self.made() {
            Action::Made { made, caption: self.text("caption").unwrap_or_default() }
        } else if self.flag("norun") {
            self.not_run()
        } else {
            self.console(&place)
        };
        let before = self.source.plain.get(&self.open).and_then(|(_, lines)| lines.last());
        let is_in_comment = before.is_some_and(|line| line.trim() == CHAPTER_HEADER);
        if is_in_comment && !hide && !self.body().is_empty() && matches!(action, Action::Console(_))
        {
            self.wrong("commands in a comment need `hide`");
        }
        let runs = action.has_output();
        // In version 2, `accept` adds the ID.
        if !hide && runs && id.is_none() && dialect.is_explicit {
            self.wrong("the block has no id; give it `id=some-name`");
        }
        let stops = matches!(&action, Action::Console(Console { mode: Mode::Stop { .. }, .. }));
        let is_recording = matches!(action, Action::Recording(_));
        if place == Place::Nowhere && runs && (dialect.is_explicit || !stops) && !is_recording {
            self.wrong("the block has neither `host` nor `node=`");
        }
        let asks_agent = matches!(
            action,
            Action::Topology { .. }
                | Action::Timeline { .. }
                | Action::Made { .. }
                | Action::Recording(_)
        );
        if self.header.machines.is_some() && (place == Place::Host || asks_agent) {
            self.wrong(
                "this block works only under `cargo xtask book`, with `agent` in the header",
            );
        }
        if matches!(action, Action::Provenance) && !self.body().is_empty() {
            self.wrong("the body of a `provenance` block must be empty: the build writes it");
        }
        if let (Place::Host, Action::Console(console)) = (&place, &action) {
            let foreign = console.steps.iter().any(|s| !s.command.starts_with("cargo xtask "));
            if foreign || console.mode != Mode::Run {
                self.wrong(
                    "a host block may run only `cargo xtask ...`, and cannot use `bg` or `stop`",
                );
            }
            if console.stderr != Stderr::Join || console.terminal.is_some() {
                self.wrong("`stderr` and `tty` work only for commands in nodes");
            }
        }
        for left in std::mem::take(&mut self.attributes) {
            self.wrong(&format!("attribute `{}` has no meaning in this block", left.key));
        }
        if !self.problems.is_empty() {
            return Err(self.problems);
        }
        let digest = digest(&self.source.lines[self.open..=self.close]);
        let span = (self.open, self.close);
        let (at, frame) = (self.at.clone(), self.frame);
        let shown_at = (!hide).then_some(self.open);
        Ok(Block { at, span, shown_at, frame, language, id, digest, hide, place, action })
    }

    fn wrong(&mut self, message: &str) {
        self.problems.push(Problem::new(self.at.clone(), message));
    }

    fn has(&self, key: &str) -> bool {
        self.attributes.iter().any(|attribute| attribute.key == key)
    }

    fn take(&mut self, key: &str) -> Option<Attribute> {
        let index = self.attributes.iter().position(|attribute| attribute.key == key)?;
        Some(self.attributes.remove(index))
    }

    fn flag(&mut self, key: &str) -> bool {
        let found = self.take(key);
        if found.as_ref().is_some_and(|attribute| attribute.value.is_some()) {
            self.wrong(&format!("attribute `{key}` takes no value"));
        }
        found.is_some()
    }

    fn text(&mut self, key: &str) -> Option<String> {
        let found = self.take(key)?;
        if found.value.as_deref().unwrap_or_default().is_empty() {
            self.wrong(&format!("attribute `{key}` needs a value"));
        }
        found.value
    }

    fn duration(&mut self, key: &str) -> Option<Duration> {
        let text = self.text(key)?;
        match header::parse_duration(&text) {
            Ok(duration) => Some(duration),
            Err(error) => {
                self.wrong(&format!("attribute `{key}`: {error}"));
                None
            }
        }
    }

    fn choice<T: Copy>(&mut self, key: &str, words: &[(&str, T)], default: T) -> T {
        let Some(text) = self.text(key) else { return default };
        if let Some((_, value)) = words.iter().find(|(word, _)| *word == text) {
            return *value;
        }
        let known: Vec<&str> = words.iter().map(|(word, _)| *word).collect();
        let what = format!("value of `{key}`");
        self.problems.push(Problem::unknown(self.at.clone(), &what, &text, &known));
        default
    }

    fn id(&mut self) -> Option<String> {
        let id = self.text("id")?;
        let good = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
        if !id.chars().all(good) {
            self.wrong(&format!("id `{id}`: only a-z, 0-9 and - are allowed"));
        }
        Some(id)
    }

    fn place(&mut self) -> Place {
        let host = self.flag("host");
        match self.text("node") {
            Some(_) if host => {
                self.wrong("the block has both `host` and `node=`");
                Place::Host
            }
            Some(all) if all == "all" => Place::All,
            Some(list) => Place::Nodes(list.split(',').map(str::to_owned).collect()),
            None if host => Place::Host,
            None => Place::Nowhere,
        }
    }

    /// Where a block of version 2 runs if it does not say so. A block with `stop` gets the node of
    /// its background command later.
    fn default_place(&self) -> Place {
        let runs_nowhere =
            ["event", "norun", "provenance", "recording", "stop"].iter().any(|key| self.has(key))
                || (self.has("file") && !self.has("to"));
        if runs_nowhere || self.header.making == Making::Page {
            Place::Nowhere
        } else if self.has("picture") {
            Place::All
        } else {
            Place::Nodes(self.header.names.iter().take(1).cloned().collect())
        }
    }

    fn event(&mut self, place: &Place, has_id: bool) -> Action {
        if *place != Place::Nowhere || has_id {
            self.wrong("an event names its nodes itself, and has no `node`, `host` or `id`");
        }
        let words = self.text("event").unwrap_or_default();
        let mut parts = attributes::split(&words).unwrap_or_default();
        let is_reset = parts.first().is_some_and(|first| first == "reset");
        if is_reset {
            if parts.len() > 1 {
                self.wrong("`reset` replaces all nodes, so it takes no names");
            }
            if self.header.needs_toolkit() {
                self.wrong("`reset` works only for nodes without an agent");
            }
            parts = vec!["restart".to_owned(), "all".to_owned()];
        }
        match lab::Event::parse(&parts) {
            Ok(event) => Action::Event { event, words, is_reset },
            Err(why) => {
                self.wrong(&format!(
                    "attribute `event`: {why}; write it like event=\"kill web\", with kill, stop, \
                     start, restart, pause, unpause, isolate, partition, heal or reset"
                ));
                Action::NotRun(String::new())
            }
        }
    }

    fn picture(&mut self) -> Action {
        let caption = self.text("caption").unwrap_or_default();
        let (picture, mistakes) = Picture::parse(self.body(), caption, &self.header.names);
        for (line, why) in mistakes {
            self.problems.push(Problem::new(self.source.at(self.open + 1 + line), why));
        }
        Action::Picture(picture)
    }

    fn recording(&mut self, place: &Place) -> Action {
        if *place != Place::Nowhere || !self.body().is_empty() {
            self.wrong("a recording shows all nodes, and has no `node`, no `host` and no body");
        }
        let caption = self.text("caption").unwrap_or_default();
        if let Some(of) = self.text("of") {
            return Action::Replay { of, caption };
        }
        Action::Recording(Clip { from: self.text("from"), to: self.text("to"), caption })
    }

    fn body(&self) -> &[String] {
        &self.frame.body
    }

    fn file(&mut self, place: &Place) -> Action {
        let Dialect { has_marks, paths, .. } = self.header.dialect;
        let has_no_path = |word: &Attribute| word.key == "file" && word.value.is_none();
        let is_inline = has_marks && self.attributes.iter().any(has_no_path);
        let path = if is_inline {
            self.take("file");
            format!("at line {}", self.open + 1)
        } else {
            self.text("file").unwrap_or_default()
        };
        if !self.body().is_empty() && !has_marks {
            self.wrong("the block is not closed before the next one");
        }
        let (start, may_go_up) = match paths {
            PathStart::Project => ("the repository's root, without `..`", false),
            PathStart::Book => ("the book's directory", true),
            PathStart::Page => ("the page", true),
        };
        if path.starts_with('/') || (!may_go_up && path.split('/').any(|part| part == "..")) {
            self.wrong(&format!("`file` must be relative to {start}"));
        }
        let lines = self.text("lines").and_then(|text| {
            let found = range(&text);
            if found.is_none() {
                self.wrong("`lines` must be FIRST..LAST, counted from 1");
            }
            found
        });
        let to = self.text("to");
        if to.as_ref().is_some_and(|to| !to.starts_with('/')) {
            self.wrong("`to` must be an absolute path in the node");
        }
        if to.is_some() && *place == Place::Nowhere {
            self.wrong("`to` needs `node=`");
        }
        // Without `to`, these two remain, and are reported as meaningless.
        let mode = to.as_ref().and_then(|_| self.text("mode"));
        let is_mode = |mode: &String| {
            (3..=4).contains(&mode.len()) && mode.chars().all(|digit| digit.is_digit(8))
        };
        if mode.as_ref().is_some_and(|mode| !is_mode(mode)) {
            self.wrong("`mode` must be three or four octal digits, like 755");
        }
        let owner = to.as_ref().and_then(|_| self.text("owner"));
        Action::File(Shown { path, is_inline, to, lines, mode, owner, saving: self.saving() })
    }

    /// The words `append` and `replace` of a page.
    fn saving(&mut self) -> Saving {
        match (self.flag("append"), self.take("replace").map(|word| word.value)) {
            (false, None) => Saving::Whole,
            (true, None) => Saving::Append,
            (false, Some(None)) => Saving::ReplaceSettings,
            (false, Some(Some(regex))) => {
                if let Err(error) = regex::Regex::new(&regex) {
                    self.wrong(&format!("`replace`: {error}"));
                }
                Saving::ReplaceMatch(regex)
            }
            (true, Some(_)) => {
                self.wrong("a block cannot have both `append` and `replace`");
                Saving::Whole
            }
        }
    }

    /// Reads the attributes `commands`, `schema` and `graph`, which ask for a table of commands, a
    /// table of fields and a picture of a graph. The agent generates their content.
    fn made(&mut self) -> Option<Made> {
        if self.flag("commands") {
            return Some(Made::Commands);
        }
        match (self.text("schema"), self.text("graph")) {
            (Some(_), Some(_)) => {
                self.wrong("a block cannot have both `schema` and `graph`");
                None
            }
            (Some(part), None) => Some(Made::Fields(part)),
            (None, Some(file)) => Some(Made::Graph(file)),
            (None, None) => None,
        }
    }

    fn not_run(&mut self) -> Action {
        match self.text("reason") {
            Some(reason) => Action::NotRun(reason),
            None => {
                self.wrong("`norun` needs `reason=\"...\"`");
                Action::NotRun(String::new())
            }
        }
    }

    fn console(&mut self, place: &Place) -> Action {
        let mode = match (self.text("bg"), self.text("stop")) {
            (Some(_), Some(_)) => {
                self.wrong("a block cannot have both `bg` and `stop`");
                Mode::Run
            }
            (Some(name), None) => Mode::Start(name),
            (None, Some(name)) => {
                let words = [("INT", "INT"), ("TERM", "TERM")];
                let signal = self.choice("signal", &words, "INT").to_owned();
                Mode::Stop { name, signal }
            }
            (None, None) => Mode::Run,
        };
        let exit = self.exit();
        let eventually = self.duration("eventually");
        let every = self.duration("every").unwrap_or(EVERY);
        let timeout = self.duration("timeout").unwrap_or(self.header.command_timeout);
        let how = self.how();
        let streams = [("join", Stderr::Join), ("split", Stderr::Split), ("drop", Stderr::Drop)];
        let stderr = self.choice("stderr", &streams, Stderr::Join);
        if eventually.is_some() && exit == Some(None) {
            self.wrong("`eventually` with `exit=any` would match at once; remove one of them");
        }
        let wait = self.duration("wait");
        if wait.is_some() && (exit == Some(None) || mode != Mode::Run) {
            self.wrong("`wait` cannot be combined with `exit=any`, `bg` or `stop`");
        }
        let capture = self.capture();
        let terminal = self.terminal();
        if terminal.is_some() && mode != Mode::Run {
            self.wrong("`tty` cannot be combined with `bg` or `stop`");
        }
        if stderr != Stderr::Join && (terminal.is_some() || mode != Mode::Run) {
            self.wrong("`stderr` cannot be combined with `bg`, `stop` or `tty`");
        }
        let exit = exit.unwrap_or(Some(0));
        let (steps, page) = match self.in_page.take() {
            Some((mut steps, page)) => {
                steps.last_mut().into_iter().for_each(|last| last.exit = exit);
                (steps, Some(Box::new(page)))
            }
            None => (self.steps(&mode, exit), None),
        };
        let is_half = |step: &&Step| {
            page.is_none()
                && step.exit == Some(0)
                && syntax::Command::of(&step.command).runs_in_part()
        };
        for step in steps.iter().filter(is_half).filter(|_| *place != Place::Host) {
            let text = "the command is not complete; start each of its further lines with `> `";
            self.problems.push(Problem::new(self.source.at(step.line), text));
        }
        if self.header.dialect.shares_shell() {
            if steps.len() > 1 && mode != Mode::Run && page.is_none() {
                self.wrong("`bg` needs exactly one command; join several with `&&`");
            }
        } else if steps.len() != 1 && (eventually.is_some() || mode != Mode::Run) {
            self.wrong("`eventually`, `bg` and `stop` need exactly one command");
        }
        let nodes = match place {
            Place::Nodes(nodes) => nodes.as_slice(),
            Place::All => &self.header.names,
            Place::Host | Place::Nowhere => &[],
        };
        let has_labels = nodes.len() > 1 && self.header.dialect.shows_real_values;
        let labels = nodes.iter().filter(|_| has_labels).map(|node| format!("{node}:")).collect();
        Action::Console(Console {
            steps,
            mode,
            eventually,
            wait,
            follows_event: false,
            every,
            timeout,
            how,
            stderr,
            capture,
            terminal,
            labels,
            is_lenient: self.flag("lenient"),
            http: self.http(),
            page,
        })
    }

    /// The attribute `http`: a list of status codes.
    fn http(&mut self) -> Vec<u16> {
        let Some(text) = self.text("http") else { return Vec::new() };
        let status = |word: &str| word.parse().ok().filter(|code| (400..600).contains(code));
        let codes: Option<Vec<u16>> = text.split(',').map(status).collect();
        if codes.is_none() {
            self.wrong("`http` needs status codes from 400 to 599, like http=401,404");
        }
        codes.unwrap_or_default()
    }

    /// The attribute `match`.
    fn how(&mut self) -> Match {
        let ways = [
            ("exact", Match::Exact),
            ("subset", Match::Subset),
            ("unordered", Match::Unordered),
            ("json", Match::Json),
        ];
        self.choice("match", &ways, Match::Exact)
    }

    /// The attribute `tty`: width and height of a terminal.
    fn terminal(&mut self) -> Option<(u16, u16)> {
        let Some(text) = self.take("tty")?.value else { return Some(TERMINAL) };
        let number = |text: &str| text.parse().ok().filter(|n| (20..=300).contains(n));
        let size = text.split_once('x').and_then(|(w, h)| Some((number(w)?, number(h)?)));
        if size.is_none() {
            self.wrong("`tty` must be WIDTHxHEIGHT, each from 20 to 300");
        }
        size
    }

    /// The attribute `capture`: a name, a colon, and a regular expression with one group.
    fn capture(&mut self) -> Option<Capture> {
        let text = self.text("capture")?;
        let (name, regex) = text.split_once(':').unwrap_or((&text, ""));
        let good = |c: char| c.is_ascii_uppercase() || c.is_ascii_digit() || c == '_';
        if name.is_empty() || !name.chars().all(good) {
            self.wrong("`capture` must be NAME:REGEX; NAME may contain only A-Z, 0-9 and _");
            return None;
        }
        match regex::Regex::new(regex) {
            Ok(regex) if regex.captures_len() == 2 => {
                Some(Capture { name: name.to_owned(), regex })
            }
            Ok(_) => {
                self.wrong("`capture` needs exactly one group in its expression");
                None
            }
            Err(error) => {
                self.wrong(&format!("`capture`: {error}"));
                None
            }
        }
    }

    /// Parses the attribute `exit`. Returns `None` if the block has no such attribute, and
    /// `Some(None)` for `exit=any`.
    fn exit(&mut self) -> Option<Option<i64>> {
        let text = self.text("exit")?;
        if text == "any" {
            return Some(None);
        }
        let number = text.parse().ok();
        if number.is_none() {
            self.wrong(&format!("`exit={text}` is neither a number nor `any`"));
        }
        Some(number)
    }

    /// Splits the block's body into commands. Each line that begins with `$ ` starts a new command.
    /// `exit` is the expected exit code of the last command.
    fn steps(&mut self, mode: &Mode, exit: Option<i64>) -> Vec<Step> {
        let mut steps: Vec<Step> = Vec::new();
        let body = self.body().to_vec();
        if matches!(mode, Mode::Stop { .. }) {
            steps.push(Step { expected: body, exit, ..Step::new(String::new(), self.open) });
            self.patterns(&steps);
            return steps;
        }
        for (offset, text) in body.iter().enumerate() {
            let line = self.open + 1 + offset;
            if let Some(command) = text.strip_prefix("$ ") {
                steps.push(Step::new(command.trim_end().to_owned(), line));
            } else if let Some(step) = steps.last_mut() {
                // Editors remove the space from an empty line of a here-document.
                let is_bare = text == ">" && self.header.dialect.shares_shell();
                match text.strip_prefix("> ").or(is_bare.then_some("")) {
                    Some(more) if step.expected.is_empty() => {
                        step.command.push('\n');
                        step.command.push_str(more);
                        step.first = line + 1;
                    }
                    _ => step.expected.push(text.clone()),
                }
            } else {
                self.wrong("the first line of a console block must start with `$ `");
                return steps;
            }
        }
        match steps.last_mut() {
            Some(last) => last.exit = exit,
            None => self.wrong("the block has no command"),
        }
        for step in &mut steps {
            let code = step.expected.last().and_then(|line| line.strip_prefix("? "));
            if let Some(code) = code.and_then(|code| code.parse().ok()) {
                step.exit = Some(code);
                step.expected.pop();
            }
        }
        self.patterns(&steps);
        steps
    }

    fn patterns(&mut self, steps: &[Step]) {
        for step in steps {
            if let Err((line, why)) = Pattern::parse(&step.expected) {
                self.problems.push(Problem::new(self.source.at(step.first + line), why));
            }
        }
    }
}

fn range(text: &str) -> Option<(usize, usize)> {
    let (first, last) = text.split_once("..")?;
    let (first, last) = (first.parse().ok()?, last.parse().ok()?);
    (first >= 1 && first <= last).then_some((first, last))
}

/// The SHA-256 of these lines in hex. A newline is appended to each line before hashing.
pub(crate) fn digest(lines: &[String]) -> String {
    sum(lines.iter().flat_map(|line| [line.as_str(), "\n"]).collect::<String>().as_bytes())
}

/// SHA-256 in hex, as `sha256sum` prints it.
pub(crate) fn sum(bytes: &[u8]) -> String {
    hex::encode(Sha256::digest(bytes))
}
