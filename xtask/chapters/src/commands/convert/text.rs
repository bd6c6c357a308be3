//! Rewrites the text of a chapter with braces. This is the only code that reads them.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use anyhow::{Context as _, ensure};
use regex::Regex;

use crate::document::directives::{comments, relative};
use crate::document::markup::{Part, is_fence};
use crate::document::notation::PLAIN_ONLY_SUFFIX;
use crate::document::source::{Read, beside};
use crate::document::syntax::Command;
use crate::document::{At, Source, braces, digest};
use crate::document::{attributes, notation};
use crate::project::examples;
use crate::record::ChapterRecord;
use lab::project::CHAPTER_HEADER;

/// The maximum nesting depth of `{{#include}}` lines.
const DEPTH_MAX: usize = 4;
/// The words that became the names of directives without a block.
const FIGURES: &str = "picture topology timeline recording provenance commands schema graph";

/// In version 1, all nodes had an agent, and each command had its own shell.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Version {
    One,
    Two,
}

/// A file with the text of its includes, as a chapter saw it.
pub(super) struct Old {
    path: String,
    source: Source,
    included: Vec<String>,
    line_end: &'static str,
}

/// A file in the new notation.
#[derive(Default)]
pub(super) struct Converted {
    pub(super) text: String,
    /// One for each block of the new text.
    pub(super) blocks: Vec<OldBlock>,
    /// How the old text has written the path of each file.
    pub(super) files: BTreeMap<String, String>,
    pub(super) included: Vec<String>,
}

pub(super) struct OldBlock {
    pub(super) at: At,
    /// As an old record has it. `None` for a block that only the new text has.
    pub(super) digest: Option<String>,
    pub(super) commands: Vec<String>,
}

/// The words in the braces of a block, as they are written.
struct Words(Vec<String>);

impl Words {
    fn of(code: &Part) -> Words {
        let inner = code.info.split_once('{').filter(|_| braces::has_old_key(code));
        let inner = inner.map_or("", |(_, inner)| inner.trim_suffix('}'));
        Words(attributes::as_written(inner).map(|word| word.as_str().to_owned()).collect())
    }

    fn position(&self, key: &str) -> Option<usize> {
        self.0.iter().position(|word| word.split('=').next() == Some(key))
    }

    fn has(&self, key: &str) -> bool {
        self.position(key).is_some()
    }

    /// Removes a word, and returns its value.
    fn take(&mut self, key: &str) -> Option<String> {
        let word = self.0.remove(self.position(key)?);
        Some(attributes::pair(&attributes::split(&word)?.pop()?).1.unwrap_or_default().to_owned())
    }

    /// A comment with these words and further lines.
    fn directive(&self, name: &str, body: &[String]) -> Vec<String> {
        let start = format!("{CHAPTER_HEADER} {name} {}", self.0.join(" ")).trim_end().to_owned();
        if body.is_empty() {
            return vec![start + " -->"];
        }
        [&[start], body, &["-->".to_owned()]].concat()
    }
}

impl Old {
    pub(super) fn load(path: &str, read: Read<'_>) -> anyhow::Result<Old> {
        let line_end = if read(path).is_ok_and(|it| it.contains("\r\n")) { "\r\n" } else { "\n" };
        let mut old = Old {
            path: path.to_owned(),
            source: Source::default(),
            included: Vec::new(),
            line_end,
        };
        old.append(path, 0, read)?;
        Ok(old)
    }

    /// A page runs no included steps, so they move into it. An include in other code stays.
    fn append(&mut self, path: &str, depth: usize, read: Read<'_>) -> anyhow::Result<()> {
        ensure!(depth <= DEPTH_MAX, "{path}: includes nest deeper than {DEPTH_MAX}");
        let text = read(path).with_context(|| format!("cannot read {path}"))?;
        let Source { lines, origins } = Source::of(path, &text);
        let other = Vec::from_iter(Part::fences(&lines).filter(|code| !is_block(code)));
        for (index, (line, at)) in lines.iter().zip(origins).enumerate() {
            let is_in_other = other.iter().any(|code| (code.span.0..code.span.1).contains(&index));
            let target = line.strip_circumfix("{{#include ", "}}");
            let target = target.map(|target| beside(path, target.trim()));
            match target.filter(|target| !is_in_other && read(target).is_ok()) {
                Some(target) => {
                    self.append(&target, depth + 1, read)?;
                    self.included.push(target);
                }
                None => {
                    self.source.lines.push(line.clone());
                    self.source.origins.push(at);
                }
            }
        }
        Ok(())
    }

    pub(super) fn has_braces(&self) -> bool {
        Part::fences(&self.source.lines).any(|code| braces::has_old_key(&code))
    }

    /// Whether it has directives in comments, which no chapter had.
    pub(super) fn has_directives(&self) -> bool {
        comments::own_comments(&self.source).iter().any(|(_, text)| notation::is_directive(text))
    }

    pub(super) fn header(&self) -> Option<toml::Table> {
        let first = self.source.lines.first()?.trim();
        let keys = first.strip_circumfix(CHAPTER_HEADER, "-->")?;
        crate::document::header::keys_of_page(keys, &self.source.at(0))
            .ok()
            .filter(|_| !notation::is_directive(keys))
    }

    /// The name of its record. A chapter that began with an example had the example's.
    pub(super) fn name(&self, page: &str) -> String {
        let own = || page.trim_end_matches(".md").replace('/', "-");
        examples::of_readme(&self.source.at(0).file).map_or_else(own, str::to_owned)
    }

    /// `language` is that of the book. Without any, only version 1 names the place of each block.
    pub(super) fn version(&self, language: Option<i64>) -> Version {
        let Some(header) = self.header() else { return Version::Two };
        let is_explicit = |code: Part| {
            let words = Words::of(&code);
            code.language() != "console" || ["node", "host", "norun"].iter().any(|it| words.has(it))
        };
        let has_names = header.get("nodes").is_some_and(toml::Value::is_array);
        let seems_first =
            self.has_braces() && !has_names && Part::fences(&self.source.lines).all(is_explicit);
        match header.get("language").and_then(toml::Value::as_integer).or(language) {
            Some(1) => Version::One,
            None if seems_first => Version::One,
            _ => Version::Two,
        }
    }

    /// `chapter` has its version and the start of its paths, if the file belongs to a book.
    pub(super) fn convert(
        &self,
        chapter: Option<(Version, &str)>,
        record: &ChapterRecord,
    ) -> anyhow::Result<Converted> {
        let lines = &self.source.lines;
        let header = self.header();
        let mut new = Converted { included: self.included.clone(), ..Converted::default() };
        let mut text: Vec<String> = Vec::new();
        let mut line = 0;
        if let (Some(keys), Some((version, start))) = (&header, chapter) {
            text.push(self.new_header(keys, version, start));
            line = 1;
        }

        while line < lines.len() {
            let Some(code) = Part::fence(lines, line) else {
                text.extend(
                    Some(lines[line].clone()).filter(|own| !own.ends_with(PLAIN_ONLY_SUFFIX)),
                );
                line += 1;
                continue;
            };
            let at = self.source.at(line);
            ensure!(code.is_closed, "{at}: the code block is not closed");
            let (open, close) = code.span;
            line = close + 1;

            // Only `console` blocks and blocks with braces ran in a chapter.
            let is_in_chapter = header.is_some() && chapter.is_some();
            let mut block = OldBlock { at, digest: None, commands: Vec::new() };
            let parts = if braces::has_old_key(&code) || (is_in_chapter && is_block(&code)) {
                let above = lines[..open].iter().rfind(|it| !it.trim().is_empty());
                let is_marked = above.is_some_and(|it| it.contains("quorate: run "));
                ensure!(!is_marked, "{}: move the options in braces into the directive", block.at);
                let words = Words::of(&code);
                let has_copy = words.has("file") && !code.frame.body.iter().any(|it| is_fence(it));
                let ends = [lines[open].clone(), lines[close].clone()];
                block.digest = Some(digest(if has_copy { &ends } else { &lines[open..=close] }));
                if text.pop_if(|above| above.trim() == CHAPTER_HEADER).is_some() {
                    let is_table = words.has("schema") || words.has("commands");
                    let below = lines.iter().skip(line + 1);
                    line +=
                        1 + below.take_while(|it| is_table && it.trim().starts_with('|')).count();
                }
                let is_recorded =
                    record.blocks.iter().any(|own| Some(&own.fence) == block.digest.as_ref());
                self.new_block(&code, words, chapter, is_recorded, &mut block, &mut new.files)
            } else if is_in_chapter && (code.is_shell() || code.needs_directive()) {
                [
                    Words(Vec::new()).directive("skip", &[]),
                    fenced(&code, &code.info, &code.frame.body),
                ]
                .concat()
            } else {
                text.extend_from_slice(&lines[open..=close]);
                continue;
            };

            // In version 1, the next command started in the home directory again.
            let is_first = chapter.is_some_and(|(version, _)| version == Version::One);
            let moves = block.commands.iter().any(|it| Command::of(it).runs_any(&["cd"]));
            let mut place = Words::of(&code);
            place.0.retain(|word| word.starts_with("node="));
            let back = if is_first && moves {
                place.directive("setup", &["cd".to_owned()])
            } else {
                Vec::new()
            };
            let added = (!back.is_empty()).then(|| OldBlock {
                at: block.at.clone(),
                digest: None,
                commands: Vec::new(),
            });
            new.blocks.extend([block].into_iter().chain(added));

            // Text directly below an event would become a part of it.
            let needs_gap = Words::of(&code).has("event")
                && lines.get(line).is_some_and(|it| !it.trim().is_empty());
            for (number, part) in parts.iter().chain(&back).enumerate() {
                text.push(if number == 0 {
                    format!("{}{part}", code.frame.prefix)
                } else {
                    code.frame.indented(part)
                });
            }
            text.extend(needs_gap.then(|| code.frame.indented("")));
        }
        new.text = text.iter().flat_map(|line| [line, self.line_end]).collect();
        Ok(new)
    }

    /// The first line, with paths that start at the page.
    fn new_header(&self, keys: &toml::Table, version: Version, start: &str) -> String {
        static LANGUAGE: LazyLock<Regex> = LazyLock::new(|| {
            Regex::new(r"\blanguage *= *\d *, *|(, *)?\blanguage *= *\d").expect("a constant")
        });
        let mut line = LANGUAGE.replace(&self.source.lines[0], "").into_owned();
        if version == Version::One && !keys.contains_key("agent") {
            let comma = if keys.keys().any(|key| key != "language") { "," } else { "" };
            line = line.replacen(
                CHAPTER_HEADER,
                &format!("{CHAPTER_HEADER} agent = \"auto\"{comma}"),
                1,
            );
        }

        let list = |key: &str| keys.get(key).and_then(toml::Value::as_array).into_iter().flatten();
        let packages =
            list("packages").filter(|it| it.as_str().is_some_and(|it| it.ends_with(".deb")));
        let up = relative(&self.path, start);
        for path in packages
            .chain(list("programs"))
            .chain(keys.get("directory"))
            .filter_map(toml::Value::as_str)
        {
            for quote in ['"', '\''] {
                line = line.replace(
                    &format!("{quote}{path}{quote}"),
                    &format!("{quote}{up}{path}{quote}"),
                );
            }
        }
        line
    }

    /// The lines that take the place of a block, without their indentation.
    fn new_block(
        &self,
        code: &Part,
        mut words: Words,
        chapter: Option<(Version, &str)>,
        is_recorded: bool,
        block: &mut OldBlock,
        files: &mut BTreeMap<String, String>,
    ) -> Vec<String> {
        let (language, body) = (code.info.split('{').next().unwrap_or_default(), &code.frame.body);
        let fence = |body: &[String]| fenced(code, language, body);
        if let Some(written) = words.take("file") {
            let path = chapter.map(|(_, start)| beside(start, &written));
            let own = path.as_ref().map_or(written.clone(), |path| relative(&self.path, path));
            files.extend(path.map(|path| (path, written)));
            let quote = if own.contains(' ') { "\"" } else { "" };
            let directive = words.directive(&format!("file={quote}{own}{quote}"), &[]);
            return if words.has("hide") { directive } else { [directive, fence(body)].concat() };
        }
        if let Some(event) = words.take("event") {
            return [Words(vec![event]).directive("event", &[]), body.clone()].concat();
        }
        if let Some(at) = FIGURES.split(' ').find_map(|name| words.position(name)) {
            let name = words.0.remove(at);
            return words.directive(&name, body);
        }
        if words.take("norun").is_some() {
            words.0.retain(|word| word.starts_with("reason=") || word.starts_with("id="));
            return [words.directive("skip", &[]), fence(body)].concat();
        }

        let stopped = words.take("stop");
        let (body, commands, mut exits) = match stopped {
            Some(_) => (body.clone(), Vec::new(), Vec::new()),
            None => transcript(body),
        };
        if let Some(last) = exits.last_mut().filter(|last| last.is_none()) {
            *last = words.take("exit");
        }
        if exits.iter().any(Option::is_some) {
            let codes = Vec::from_iter(exits.iter().map(|code| code.as_deref().unwrap_or("0")));
            words.take("exit");
            words.0.push(format!("exit={}", codes.join(",")));
        }
        // A chapter compared even an output that it did not show.
        let is_silent =
            body.len() == commands.iter().map(|it| it.split('\n').count()).sum::<usize>();
        if is_silent && is_recorded && !words.has("hide") && !words.has("match") && !words.has("bg")
        {
            words.0.push("match=exact".to_owned());
        }
        block.commands = commands;

        match stopped {
            Some(name) => {
                let directive = words.directive(&format!("stop {name}"), &[]);
                let output = match (body.is_empty(), words.has("hide")) {
                    (true, _) => Vec::new(),
                    (false, true) => Words(Vec::new()).directive("expect", &body),
                    (false, false) => {
                        [Words(Vec::new()).directive("output", &[]), fence(&body)].concat()
                    }
                };
                [directive, output].concat()
            }
            None if !body.iter().any(|line| line.contains("-->"))
                && words.take("hide").is_some() =>
            {
                words.directive("setup", &body)
            }
            None => [words.directive("run", &[]), fence(&body)].concat(),
        }
    }
}

/// Whether a chapter has acted on this fence.
fn is_block(code: &Part) -> bool {
    braces::has_old_key(code) || code.info.eq_ignore_ascii_case("console")
}

fn fenced(code: &Part, language: &str, body: &[String]) -> Vec<String> {
    let mark = &code.frame.mark;
    [&[format!("{mark}{}", language.trim_end())], body, std::slice::from_ref(mark)].concat()
}

/// The lines of a block without those like `? 2`, its commands, and the code that each one had.
fn transcript(body: &[String]) -> (Vec<String>, Vec<String>, Vec<Option<String>>) {
    let (mut lines, mut commands, mut exits) = (Vec::new(), Vec::new(), Vec::new());
    for step in body.chunk_by(|_, next| !next.starts_with("$ ")) {
        let more =
            step[1..].iter().map_while(|it| it.strip_prefix("> ").or((it == ">").then_some("")));
        let first = step[0].strip_prefix("$ ").unwrap_or(&step[0]).trim_end();
        commands.push(Vec::from_iter([first].into_iter().chain(more)).join("\n"));

        let code = step.last().and_then(|last| last.strip_prefix("? "));
        let code = code.filter(|code| code.parse::<i64>().is_ok());
        lines.extend_from_slice(&step[..step.len() - usize::from(code.is_some())]);
        exits.push(code.map(str::to_owned));
    }
    (lines, commands, exits)
}
