//! Implements `draft`: proposes the comments that make a page run. It runs nothing.

mod machines;
mod marks;
mod programs;
mod scan;
#[cfg(test)]
mod tests;

use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::LazyLock;

use anyhow::Context as _;
use lab::paths::Exit;
use regex::Regex;
use similar::TextDiff;

use crate::chapter::source::Source;
use crate::library::Library;
use crate::problem::printable;
use crate::records::bless::{self, Edit};

/// The arguments of `draft`.
#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// A Markdown file outside a book
    pub page: PathBuf,
    /// Write the comments into the page
    #[arg(long)]
    write: bool,
}

/// Runs the command.
pub fn run(library: &Library, args: &Args) -> anyhow::Result<ExitCode> {
    let Some(path) = library.page_files().next().filter(|_| !args.page.is_dir()) else {
        return Err(Exit::error(Exit::USAGE, "`draft` takes one page"));
    };
    let old = library.read(path).with_context(|| format!("cannot read {path}"))?;
    let new = drafted(path, &old);
    if new == old {
        eprintln!("{}: there is no comment to add", printable(path));
        return Ok(ExitCode::SUCCESS);
    }
    let diff = TextDiff::from_lines(&old, &new).unified_diff().header(path, path).to_string();
    diff.lines().for_each(|line| println!("{}", printable(line)));
    if args.write {
        library.write(path, &new)?;
        eprintln!("these comments are guesses; read them, and then run `write` or `check`");
    } else {
        eprintln!("these comments are guesses; --write adds them to the page");
    }
    Ok(ExitCode::SUCCESS)
}

/// The text of a page with the comments that it lacks.
fn drafted(path: &str, text: &str) -> String {
    let source = Source::of(path, text);
    let page = scan::page(&source);
    let (open, close) = if path.ends_with(".mdx") { ("{/*", "*/}") } else { ("<!--", "-->") };
    let machines = machines::of(&page);
    let marks = marks::of(&page, &machines);
    let mut edits: Vec<Edit> = Vec::new();
    for (code, mark) in page.codes.iter().zip(&marks) {
        let (Some(mark), line) = (mark, code.first_line) else { continue };
        // In the first line of a list item, the comment takes over the item's sign.
        let prefix = code.mark_prefix();
        let own = code.part.frame.indented(&source.lines[line][prefix.len()..]);
        let own = if code.is_fenced { own } else { source.lines[line].clone() };
        let mut lines = vec![format!("{prefix}{open} quorate: {mark} {close}"), own];
        if !code.is_fenced {
            lines.insert(1, prefix.trim_end().to_owned());
        }
        edits.push(Edit { at: source.at(line), remove: 1, lines });
    }
    if page.header.is_none() && !page.codes.is_empty() {
        let keys = marks::header(&page, &machines, &marks);
        let mut lines = vec![format!("{open} quorate: {} {close}", keys.join(", "))];
        if lines[0].len() > 100 {
            lines = [vec![format!("{open} quorate:")], keys, vec![close.to_owned()]].concat();
        }
        match edits.first_mut().filter(|first| first.at == source.at(page.start)) {
            Some(first) => drop(first.lines.splice(..0, lines)),
            None => edits.push(Edit { at: source.at(page.start), remove: 0, lines }),
        }
    }
    let (mark, text) = text.split_at(text.len() - text.trim_start_matches('\u{feff}').len());
    format!("{mark}{}", bless::apply(text, &Vec::from_iter(&edits)))
}

/// The words in `text` that a reader must replace, such as `<node1-ip>` or `YOUR_TOKEN`.
pub(crate) fn placeholders(text: &str) -> impl Iterator<Item = &str> {
    static PLACEHOLDER: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r"<[A-Za-z](?:[\w .-]{0,40}\w)?>|\b(?i:your)_\w+").expect("a constant")
    });
    let found = PLACEHOLDER.find_iter(text).filter(|it| !text[..it.start()].ends_with('<'));
    let is_tag =
        |word: &&str| text.contains(&format!("</{}", word[1..].split(' ').next().unwrap_or("")));
    found.map(|it| it.as_str()).filter(move |word| !is_tag(word))
}
