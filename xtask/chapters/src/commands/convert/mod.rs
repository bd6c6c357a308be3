//! Implements `convert`: rewrites the pages that have options in braces or retired words, and
//! migrates their records. It runs nothing, and a record that was outdated stays outdated.

mod text;
mod words;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::LazyLock;

use anyhow::Context as _;
use regex::Regex;

use self::text::{Converted, Old, Version};
use super::select;
use crate::document::directives::shared::RULES_FILE;
use crate::document::{Chapter, Problem, printable, problem};
use crate::project::{Project, documents, examples, inputs, records};
use crate::record::{self, ChapterRecord};
use crate::render::plain;

/// The text of each file, by its path.
type Texts = BTreeMap<String, String>;

const TABLE: &str = "[preprocessor.quorate]";

/// The arguments of `convert`.
#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// Convert these Markdown files and directories, or the books that they belong to
    #[arg(value_name = "PATH")]
    paths: Vec<PathBuf>,
}

/// Runs the command. `book` opens the book that a command line without paths means.
pub fn run(args: &Args, book: &dyn Fn() -> anyhow::Result<Project>) -> anyhow::Result<ExitCode> {
    let mut count = 0;
    if args.paths.is_empty() {
        count += of_book(&book()?.folder())?;
    }
    for path in &args.paths {
        let full = std::fs::canonicalize(path).unwrap_or_default();
        let has_it =
            |project: &Project| full == project.folder() || full.starts_with(project.sources());
        let mut books = full.ancestors().filter_map(|folder| Project::at(folder).ok());
        count += match books.find(has_it) {
            Some(project) => of_book(&project.folder())?,
            None => {
                let mut project = select::open_pages(std::slice::from_ref(path), None)?;
                project.allow_no_header();
                let with_braces = of_pages(&project)?;
                with_braces.max(words::convert(&project)?)
            }
        };
    }
    println!("converted {}", lab::ui::counted(count, "page"));
    Ok(ExitCode::SUCCESS)
}

/// Returns the number of files that have changed.
fn of_pages(project: &Project) -> anyhow::Result<usize> {
    let mut texts = Texts::new();
    for path in project.page_files() {
        let read = |path: &str| project.read(path);
        let old = Old::load(path, &read)?;
        if old.has_braces() {
            let new = old.convert(None, &ChapterRecord::default())?;
            texts.insert(path.to_owned(), new.text.clone());
            checked(project, (path, path), &new, &texts)?;
        }
    }
    texts.iter().try_for_each(|(path, text)| project.write(path, text))?;
    Ok(texts.len())
}

/// The file of each page, and its path in `SUMMARY.md`. Examples are pages too.
fn pages(project: &Project) -> anyhow::Result<Vec<(String, String)>> {
    let listed = documents::linked(&project.read(&project.page_path("SUMMARY.md"))?);
    let mut pages = Vec::from_iter(listed.into_iter().map(|it| (project.page_path(&it), it)));
    let examples = examples::names(project).unwrap_or_default().into_iter();
    let outside = examples.map(|name| examples::locate(project, &name));
    pages.extend(outside.filter(|(file, page)| file == page));
    Ok(pages)
}

/// Returns the number of chapters that have changed.
fn of_book(folder: &Path) -> anyhow::Result<usize> {
    let with_braces = chapters_with_braces(folder)?;
    Ok(with_braces.max(words::convert(&Project::at(folder)?)?))
}

/// Returns the number of chapters that have changed. Writes nothing unless all can be converted.
fn chapters_with_braces(folder: &Path) -> anyhow::Result<usize> {
    let project = Project::at(folder)?;
    let old_settings = project.read(&project.inside("book.toml")).unwrap_or_default();
    let table: toml::Table = old_settings.parse()?;
    let key = |name: &str| table.get("preprocessor")?.get("quorate")?.get(name);
    let language = key("language").and_then(toml::Value::as_integer);
    let has_only_pages = key("marks").and_then(toml::Value::as_bool) == Some(true);

    // The paths of version 1 start at the parent of the book, and its `host` blocks run there.
    let is_first = |(file, _): &(String, String)| {
        Old::load(file, &|path| project.read(path))
            .is_ok_and(|old| old.version(language) == Version::One && !old.has_directives())
    };
    let has_root = project.settings.root.is_some();
    let needs_root = !has_root && language != Some(2) && pages(&project)?.iter().any(is_first);
    let settings = new_settings(&old_settings, needs_root);
    let project = &Project::with_settings(folder, Some(&settings))?;

    let mut texts = Texts::from([(project.inside("book.toml"), settings)]);
    let mut chapters = Vec::new();
    for (file, page) in pages(project)? {
        let old = Old::load(&file, &|path| project.read(path))?;
        let path = records::path(project, &old.name(&page));
        let record = project.read(&path).map(|text| serde_json::from_str::<ChapterRecord>(&text));
        let record =
            record.unwrap_or(Ok(ChapterRecord::default())).with_context(|| path.clone())?;
        let is_page =
            record.schema == record::SCHEMA || (record.schema == 0 && old.has_directives());
        let was_chapter = old.header().is_some()
            && (record.schema > 0 || (language == Some(2) && !has_only_pages));
        if !old.has_braces() && (is_page || !was_chapter) {
            continue;
        }

        // In a page, only the blocks with braces change, and a record stays as it is.
        let record = if is_page { ChapterRecord::default() } else { record };
        let version = old.version(language);
        let start =
            if has_root || version == Version::One { String::new() } else { project.inside("") };
        let new = old.convert((!is_page).then_some((version, &start)), &record)?;
        texts.insert(file.clone(), new.text.clone());
        chapters.push((file, page, new, record, path));
    }
    if project.read(&project.inside(RULES_FILE)).is_err() {
        let rules = used_rules(chapters.iter().map(|(.., record, _)| record));
        texts
            .extend(Some((project.inside(RULES_FILE), rules)).filter(|(_, text)| !text.is_empty()));
    }

    let mut migrated = Vec::new();
    for (file, page, new, old, path) in &chapters {
        let chapter = checked(project, (file, page), new, &texts)?;
        // The files are still the old ones here, which matters if a chapter shows its own source.
        let record = (old.schema > 0).then(|| migrate(project, &chapter, new, old, &texts));
        migrated.extend(record.map(|record| (file, page, path, record)));
        for included in &new.included {
            eprintln!("{}", printable(&format!("note: {file} now has the text of {included}")));
        }
    }
    texts.retain(|_, text| !text.is_empty());
    texts.iter().try_for_each(|(path, text)| project.write(path, text))?;
    for (file, page, old_path, record) in migrated {
        std::fs::remove_file(project.root().join(old_path))?;
        project.write(&records::path(project, &record.chapter), &record::print(&record))?;
        let chapter = documents::load(project, file, page).map_err(problem::error)?;
        plain::write(project, &chapter, &plain::texts(project, &chapter)?)?;
    }
    Ok(chapters.len())
}

/// The text of `book.toml` without the keys that chose a notation.
fn new_settings(old: &str, needs_root: bool) -> String {
    static OLD_KEY: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r"(?m)^(?:language *= *[12]|marks *= *\w+)\b.*\n?").expect("a constant")
    });
    let root = if needs_root { "\nroot = \"..\"" } else { "" };
    match own_table(old) {
        Some((before, own, after)) => {
            format!("{before}{root}{}{after}", OLD_KEY.replace_all(own, ""))
        }
        None if needs_root => format!("{old}\n{TABLE}{root}\n").trim_start().to_owned(),
        None => old.to_owned(),
    }
}

/// Divides the text of `book.toml` before and after the keys of [`TABLE`].
fn own_table(settings: &str) -> Option<(&str, &str, &str)> {
    let (before, rest) = settings.split_at(settings.find(TABLE)? + TABLE.len());
    let (own, after) = rest.split_at(rest.find("\n[").unwrap_or(rest.len()));
    Some((before, own, after))
}

/// Those built-in rules of version 1 that these records depend on, as the text of a file.
fn used_rules<'r>(records: impl Iterator<Item = &'r ChapterRecord>) -> String {
    let blocks = records.filter(|record| record.schema == 2).flat_map(|record| &record.blocks);
    let used = Vec::from_iter(blocks.flat_map(|block| &block.rules));
    let is_used =
        |rule: &&str| used.iter().any(|name| rule.contains(&format!("name = \"{name}\"")));
    let rules = include_str!("rules-1.toml").split("\n\n").filter(is_used);
    Vec::from_iter(rules.map(|rule| format!("{}\n", rule.trim()))).join("\n")
}

/// Reads the new text of a page, and fails unless it has the commands of the old one.
fn checked(
    project: &Project,
    (file, page): (&str, &str),
    new: &Converted,
    texts: &Texts,
) -> anyhow::Result<Chapter> {
    let chapter = documents::parse(project, file, page, texts).map_err(problem::error);
    let chapter = chapter.with_context(|| format!("cannot convert {file}; in its new text"))?;
    let mut blocks = chapter.own_blocks();
    for old in new.blocks.iter().filter(|old| !old.commands.is_empty()) {
        let has_them = |block: &crate::document::Block| {
            let steps = block.console().into_iter().flat_map(|console| &console.steps);
            steps.map(|it| it.command.trim_end()).eq(old.commands.iter().map(|it| it.trim_end()))
        };
        if !blocks.any(has_them) {
            let text = "a line with `> ` follows a complete command; start it with `$ `";
            return Err(problem::error(vec![Problem::new(old.at.clone(), text)]));
        }
    }
    drop(blocks);
    Ok(chapter)
}

/// Gives each recorded block the digest of its new text, if its old text had the recorded one.
fn migrate(
    project: &Project,
    chapter: &Chapter,
    new: &Converted,
    old: &ChapterRecord,
    texts: &Texts,
) -> ChapterRecord {
    let (name, nodes) = (chapter.name.clone(), old.nodes.clone());
    let mut record =
        ChapterRecord { chapter: name, nodes, schema: record::SCHEMA, ..Default::default() };
    for (block, before) in chapter.own_blocks().zip(&new.blocks) {
        let is_current = before.digest.as_ref().is_none_or(|digest| old.fences.contains(digest));
        record.fences.extend(is_current.then(|| block.digest.clone()));
        let own = old.blocks.iter().find(|own| Some(&own.fence) == before.digest.as_ref());
        if let (Some(own), Some(key)) = (own, &block.key) {
            let (fence, id) = (block.digest.clone(), key.clone());
            record.blocks.push(record::BlockRecord { fence, id, ..own.clone() });
        }
    }

    for (path, now) in inputs::files(project, chapter) {
        let written = new.files.get(&path).unwrap_or(&path);
        let Some(then) = old.files.get(written) else { continue };
        let file = match texts.get(&path) {
            _ if then.digest != now.digest => then.clone(),
            Some(text) => record::FileRecord::of_bytes(text.as_bytes(), !now.lines.is_empty()),
            None => now,
        };
        record.files.insert(path, file);
    }
    record
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::judge::stale;

    /// Converts a copy of a stored book, after a shell command has changed it.
    fn converted(stored: &str, change: &str) -> (tempfile::TempDir, Project, Chapter) {
        let parent = tempfile::tempdir().unwrap();
        let stored = lab::paths::root().join("xtask/tests/books/stored").join(stored);
        let script = format!("cp -r '{}' sample; cd sample; {change}", stored.display());
        let mut copy = std::process::Command::new("sh");
        assert!(copy.args(["-ec", &script]).current_dir(&parent).status().unwrap().success());

        let folder = parent.path().join("sample");
        let refusal = documents::all(&Project::at(&folder).unwrap()).unwrap_err().to_string();
        assert!(refusal.contains("braces") && refusal.contains("convert"), "{refusal}");
        assert_eq!((of_book(&folder).unwrap(), of_book(&folder).unwrap()), (1, 0));
        let project = Project::at(&folder).unwrap();
        let chapter = documents::all(&project).unwrap().remove(0).chapter;
        (parent, project, chapter)
    }

    fn drifts(project: &Project, chapter: &Chapter) -> String {
        let record = records::read(project, &chapter.name).unwrap();
        let mut drifts = stale::of_chapter(chapter, &record, &inputs::files(project, chapter));
        drifts.extend(plain::drifts(project, chapter, &record));
        drifts.iter().map(crate::judge::Drift::report).collect()
    }

    #[test]
    fn stored_books_keep_their_records_and_show_real_values() {
        for (stored, shown) in [
            ("version-1", "error: cannot read nothing.yaml: No such file"),
            (
                "version-2",
                "2026\ntoken [TOKEN]\npid 65\n...\n```\n<!-- quorate: expect\npid [..]\n-->",
            ),
        ] {
            let (_parent, project, chapter) = converted(stored, "");
            assert_eq!(drifts(&project, &chapter), "");
            assert!(chapter.source.text().contains(shown), "{}", chapter.source.text());
        }
    }

    #[test]
    fn book_with_retired_words_keeps_its_record() {
        let parent = tempfile::tempdir().unwrap();
        let stored = lab::paths::root().join("xtask/tests/books/stored/version-3");
        let mut copy = std::process::Command::new("cp");
        assert!(copy.arg("-r").arg(stored).arg(parent.path()).status().unwrap().success());

        let folder = parent.path().join("version-3");
        let read = || {
            let project = Project::at(&folder).unwrap();
            let chapter = documents::all(&project).unwrap().remove(0).chapter;
            assert_eq!(drifts(&project, &chapter), "");
            crate::document::doubts::of(&chapter).len()
        };
        assert_eq!(read(), 1);
        assert_eq!((of_book(&folder).unwrap(), of_book(&folder).unwrap()), (1, 0));
        assert_eq!(read(), 0);
    }

    #[test]
    fn outdated_record_stays_outdated() {
        for (change, expected) in [
            ("sed -i 's/check hello/check other/' src/hello.md", "hello-check  has no record"),
            ("sed -i 's|to=/root|to=/srv|' src/hello.md", "was added or edited"),
            ("echo >>hello.yaml", "differs from its record"),
        ] {
            let (_parent, project, chapter) = converted("version-1", change);
            assert!(drifts(&project, &chapter).contains(expected), "{change}");
        }
    }

    #[test]
    fn braces_among_marks_are_converted_and_other_blocks_stay() {
        let (_parent, project, chapter) = converted("version-2", "");
        let text = chapter.source.text() + "```sh\na\n```\n";
        project.write("src/stored.md", &format!("{text}```sh {{norun}}\nb\n```\n")).unwrap();
        assert_eq!(of_book(&project.folder()).unwrap(), 1);
        let expected = text + "<!-- quorate: skip -->\n```sh\nb\n```\n";
        assert_eq!(project.read("src/stored.md").unwrap(), expected);
    }

    #[test]
    fn exit_codes_includes_and_unrun_scripts_keep_their_meaning() {
        let steps = "```console\n$ a\n? 2\n$ b\n```\n```sh\nc\n```\n";
        let change = format!(
            "printf '{steps}' >more.md; echo '{{{{#include ../more.md}}}}' >>src/stored.md"
        );
        let (_parent, _, chapter) = converted("version-2", &change);
        let end = "<!-- quorate: run exit=2,0 -->\n```console\n$ a\n$ b\n```\n\
                   <!-- quorate: skip -->\n```sh\nc\n```\n";
        assert!(chapter.source.text().ends_with(end), "{}", chapter.source.text());
    }
}
