//! Finds the steps that a site generator includes into a page. A check does not run them, so it
//! counts them as not run. Also compares a listing with the file that it claims to show.

use std::sync::LazyLock;

use regex::Regex;

use crate::document::markup::{self, Part};
use crate::document::source::{self, Read};
use crate::document::{Block, Shown, Source};

/// Files with these endings hold steps or text. Any other one is a listing or a picture.
const ENDINGS: [&str; 7] = ["md", "mdx", "markdown", "txt", "sh", "bash", "sql"];
/// The path of an include may start at the page, or at a directory up to so many levels above it.
const DEPTH_MAX: usize = 4;

/// The file that a line includes, as mdBook, MkDocs, Jekyll, Hugo, MyST or MDX write it.
pub(super) fn target(line: &str) -> Option<&str> {
    static INCLUDE: LazyLock<Regex> = LazyLock::new(|| {
        let starts = [
            r"\{\{\s*#include\s",
            r"-+8<-+\s",
            r"\{%-?\s*include[\w-]*\s",
            r"\{!",
            r"\{\{[<%]\s*(?:include|readfile|readFile)[\w-]*\s(?:\s*\w+=)?",
            r"(?:```+|:::+)\{(?:literal)?include\}",
            r"import\s+\w+\s+from\s",
        ];
        Regex::new(&format!(r#"^(?:{})\s*["']?([^\s"':!}}%>]+)"#, starts.join("|")))
            .expect("a constant")
    });
    Some(INCLUDE.captures(markup::margin(line).1)?.get(1)?.as_str())
}

/// The first command of each block that a line of the page at `path` includes. If the file cannot
/// be found, the line itself stands for them.
pub(super) fn commands(path: &str, line: &str, read: Read<'_>) -> Vec<String> {
    let Some(target) = target(line) else { return Vec::new() };
    let ending = target.rsplit('/').next().and_then(|name| name.rsplit_once('.')).map(|it| it.1);
    let is_import = line.trim_start().starts_with("import");
    if !ending.map_or(!is_import, |ending| ENDINGS.contains(&ending)) {
        return Vec::new();
    }

    let candidate = |depth: usize| source::beside(path, &("../".repeat(depth) + target));
    let Some(text) = (0..=DEPTH_MAX).find_map(|depth| read(&candidate(depth)).ok()) else {
        return vec![line.trim().to_owned()];
    };
    let lines = Source::of(target, &text).lines;
    if matches!(ending, Some("sh" | "bash" | "sql")) {
        return vec![markup::first_command(&lines)];
    }

    let mut commands = Vec::new();
    let mut at = 0;
    while at < lines.len() {
        if let Some(code) = Part::fence(&lines, at) {
            if !code.is_data() {
                commands.push(markup::first_command(&code.frame.body));
            }
            at = code.span.1;
        } else if markup::starts_commands(&lines[at]) || self::target(&lines[at]).is_some() {
            commands.push(markup::first_command(&lines[at..=at]));
        }
        at += 1;
    }
    commands
}

/// Whether a listing lets the site generator include its file.
pub(crate) fn includes_file(source: &Source, block: &Block, shown: &Shown) -> bool {
    // Each generator starts its paths at another directory, so only the names can be compared.
    let is_same_name = |path: &str| path.rsplit('/').next() == shown.path.rsplit('/').next();
    let written = &source.lines[block.span.0..=block.span.1];
    written.iter().any(|line| target(line).is_some_and(is_same_name))
}

/// Fails unless a block of a page shows the file with this `text`, as a copy or by including it.
pub(crate) fn check_listing(
    source: &Source,
    block: &Block,
    shown: &Shown,
    text: &str,
) -> anyhow::Result<()> {
    if includes_file(source, block, shown) {
        return Ok(());
    }

    let (first, last) = shown.lines.unwrap_or((1, usize::MAX));
    let wanted = Vec::from_iter(text.lines().take(last).skip(first - 1).map(str::trim_end));
    let copy = Vec::from_iter(block.frame.body.iter().map(|line| line.trim_end()));
    let same = copy.iter().zip(&wanted).take_while(|(one, other)| one == other).count();
    anyhow::ensure!(
        copy == wanted,
        "the block differs from line {} of {}; copy the file into it, or include the file",
        first + same,
        shown.path
    );
    Ok(())
}
