//! Plans the change of one setting in a file with one setting per line.
//!
//! Such files have no standard, so a [`Dialect`] says how the program reads them. New text takes
//! the style of the lines that are already there.

mod cache;
mod counts;
mod dialect;
mod document;
mod foreign;
mod includes;
mod line;
mod quoting;
mod symptoms;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};
use std::sync::Arc;

pub(crate) use self::cache::ParseCache;
pub(super) use self::dialect::{DIALECTS, Dialect, GENERAL};
use self::dialect::{Patterns, Sections, Winner};
use self::document::Document;
pub(super) use self::includes::neighbours;
use self::line::{
    Entry, Found, Line, Separator, blanks, disabled, is_comment, is_plain, settings, starts_block,
    unquote,
};
use self::quoting::Quoting;
pub(super) use self::symptoms::Symptoms;
use super::{CHANGED, REMOVED, append_section, insert_lines, splice};
use crate::kind::file_edit::{Edit, EditPlan};

/// Whether a line with this key would be read as a setting with this key.
pub(super) fn is_key(key: &str) -> bool {
    !key.is_empty()
        && !key.starts_with(['#', ';', '['])
        && !key.ends_with(':')
        && !key.contains(|c: char| c == '=' || c.is_control())
}

/// What a plan needs besides the file. By default, there is nothing.
pub(crate) trait Surroundings {
    /// The sorted paths that fit a pattern with wildcards in its last part.
    fn find(&self, _pattern: &Path) -> Vec<PathBuf> {
        Vec::new()
    }
    /// A file that cannot be read counts as empty.
    fn read(&self, _path: &Path) -> Vec<u8> {
        Vec::new()
    }
    /// Whether a resource manages this file.
    fn is_managed(&self, _path: &Path) -> bool {
        false
    }
    fn warn(&self, _text: &str) {}
}

impl Surroundings for () {}

/// One setting.
#[derive(Clone, Copy)]
pub(crate) struct Wanted<'a> {
    pub(crate) path: &'a Path,
    pub(crate) dialect: &'static Dialect,
    pub(crate) section: Option<&'a str>,
    pub(crate) key: &'a str,
    /// `None` if the setting must be absent.
    pub(crate) value: Option<&'a str>,
    pub(crate) parses: &'a ParseCache,
}

impl Wanted<'_> {
    /// Parses the file of the setting, as if it had this content.
    fn parse(&self, content: &[u8]) -> Arc<Document> {
        self.parses.document(self.path, content, self.dialect)
    }

    /// `None` if several lines with this key may add up.
    fn winner(&self) -> Option<Winner> {
        // A `.network` file can also repeat its sections.
        let adds_up = self.dialect.repeated.has(&self.dialect.folded(self.key))
            || Patterns("*.network *.netdev").has(&self.path.to_string_lossy());
        self.dialect.winner.filter(|_| !adds_up)
    }

    fn is_switch(&self) -> bool {
        self.value == Some("") && self.dialect.switches.has(&self.dialect.folded(self.key))
    }

    fn is_value_of(&self, (line, entry): Found<'_>) -> bool {
        let value = self.value.unwrap_or_default();
        if self.is_switch() {
            return entry.gap.is_empty();
        }
        let quote = unquote(entry.value).map(|(quote, _)| char::from(quote));
        let rest = line.text[entry.value_range().start..].trim_ascii_start();
        // A spelling without quotes may itself contain something that looks like a comment.
        let is_there = |text: String| {
            let is_whole = |rest: &[u8]| {
                rest.trim_ascii().is_empty() || (blanks(rest) > 0 && is_comment(rest))
            };
            entry.value == text.as_bytes()
                || (text.len() > entry.value.len()
                    && rest.strip_prefix(text.as_bytes()).is_some_and(is_whole))
        };
        let quotes = [None, quote.or(Some('\''))].into_iter();
        quotes.filter_map(|quote| self.dialect.quoting.spell(self.key, value, quote)).any(is_there)
    }
}

/// Like [`plan`], for a file of the general dialect without sections.
pub(crate) fn plan_plain(old: &[u8], key: &str, value: Option<&str>) -> EditPlan {
    let (path, parses) = (Path::new(""), &ParseCache::default());
    plan(old, Wanted { path, dialect: &GENERAL, section: None, key, value, parses }, &())
}

/// Sets or removes the setting, and makes sure that no other line overrules it.
pub(crate) fn plan(old: &[u8], wanted: Wanted<'_>, around: &dyn Surroundings) -> EditPlan {
    let edit = Editor::new(&wanted.parse(old), wanted, around).edit()?;
    // Elsewhere, a line is often removed so that another file can decide.
    if wanted.value.is_none() && wanted.dialect.quoting != Quoting::Ssh {
        return Ok(edit);
    }
    let content = edit.as_ref().map_or(old, |edit| &edit.content);
    let parsed = wanted.parse(content);
    let new = Editor::new(&parsed, wanted, around);
    let wanted = new.wanted;
    let key = wanted.key;
    let counting = new.counting();
    // Otherwise each run would edit the file again.
    if wanted.value.is_some() && !counting.iter().any(|found| wanted.is_value_of(*found)) {
        return Err(format!("`{key}` does not fit the syntax of this file; use a `line` resource"));
    }
    counting.into_iter().try_for_each(|found| new.file.check_single_line(found))?;
    let Some(rival) = includes::rival(&wanted, content, around) else { return Ok(edit) };
    // If the graph manages the other file too, the user may want that file to win.
    if let Some(content) = new.past_includes().filter(|_| !around.is_managed(&rival.path))
        && includes::rival(&wanted, &content, around).is_none()
    {
        return Ok(Some(Edit { content, step: edit.map_or("setting moved", |edit| edit.step) }));
    }
    let place = format!("line {} of {}", rival.number, rival.path.display());
    around.warn(&format!("{place} overrules `{key}`; remove that line, or set the value there"));
    Ok(edit)
}

/// The place of the value that counts, together with its separator.
pub(super) fn value_range(text: &[u8], wanted: Wanted<'_>) -> Option<std::ops::Range<usize>> {
    let parsed = wanted.parse(text);
    let editor = Editor::new(&parsed, wanted, &());
    let (line, entry) = *editor.counting().first()?;
    let value = entry.value_range();
    Some(line.range.start + value.start - entry.gap.len()..line.range.start + value.end)
}

/// Edits one file.
struct Editor<'a> {
    file: &'a Document,
    wanted: Wanted<'a>,
    /// Whether the user has written `export` before the key.
    is_exported: bool,
    /// Set if the sections are only headings. The lines with a lower number then count as one.
    end_of_headings: Option<usize>,
    around: &'a dyn Surroundings,
}

/// In php.ini, sections are only headings, up to the first `[PATH=…]` or `[HOST=…]`. Returns the
/// number of that line, unless the setting needs its own section.
fn end_of_headings(file: &Document, wanted: Wanted<'_>) -> Option<usize> {
    let Wanted { dialect, section, key, .. } = wanted;
    if dialect.quoting != Quoting::Php {
        return None;
    }
    let is_heading = |name: Option<&[u8]>| name.is_none_or(|name| !name.contains(&b'='));
    let has_key =
        || settings(file.candidates_for(&[key])).any(|(_, entry)| entry.has_key(key, dialect));
    let first_lines = Vec::from_iter(file.parts().into_iter().map(|part| &part[0]));

    let is_php_ini = first_lines.iter().any(|line| line.is_in(Some("PHP")));
    let fits_anywhere = section.is_none() || (is_heading(section.map(str::as_bytes)) && has_key());
    let end = first_lines.iter().find(|line| !is_heading(line.section()));
    (is_php_ini && fits_anywhere).then(|| end.map_or(usize::MAX, |line| line.number))
}

impl<'a> Editor<'a> {
    fn new(file: &'a Document, wanted: Wanted<'a>, around: &'a dyn Surroundings) -> Self {
        let exported = wanted.key.strip_prefix("export ");
        let exported = exported.filter(|_| wanted.dialect.quoting == Quoting::Shell);
        let wanted = Wanted { key: exported.unwrap_or(wanted.key), ..wanted };
        let end_of_headings = end_of_headings(file, wanted);
        Editor { file, wanted, is_exported: exported.is_some(), end_of_headings, around }
    }

    fn is_in_section(&self, line: &Line) -> bool {
        match self.end_of_headings {
            Some(end) => line.number < end,
            None => line.is_in(self.wanted.section),
        }
    }

    /// The lines of the wanted section.
    fn lines(&self) -> impl DoubleEndedIterator<Item = &Line> {
        self.file.parts().into_iter().filter(|part| self.is_in_section(&part[0])).flatten()
    }

    /// The lines of the wanted section that may have the key.
    fn candidates(&self) -> impl Iterator<Item = &Line> {
        self.file.candidates_for(&[self.wanted.key]).filter(|line| self.is_in_section(line))
    }

    fn found(&self) -> Vec<Found<'_>> {
        let Wanted { dialect, key, .. } = self.wanted;
        settings(self.candidates()).filter(|(_, entry)| entry.has_key(key, dialect)).collect()
    }

    /// The lines with the key that have an effect.
    fn counting(&self) -> Vec<Found<'_>> {
        let mut found = self.found();
        found.retain(|(_, entry)| !self.is_exported || entry.is_exported());
        let last = found.len().saturating_sub(1);
        let quoting = self.wanted.dialect.quoting;
        let is_in_branch =
            |(line, _): &Found<'_>| quoting == Quoting::Shell && blanks(&line.text) > 0;
        match self.wanted.winner() {
            _ if found.last().is_some_and(is_in_branch) => {}
            Some(Winner::First) => found.truncate(1),
            Some(Winner::Last) => drop(found.drain(..last)),
            // An empty value empties the list.
            None if quoting == Quoting::Systemd => {
                let reset = found.iter().rposition(|(_, entry)| entry.value.is_empty());
                found.drain(..reset.map_or(0, |at| last.min(at + 1)));
            }
            None => {}
        }
        found
    }

    fn edit(&self) -> EditPlan {
        self.wanted.section.map_or(Ok(()), |section| self.check_section(section))?;
        let Some(value) = self.wanted.value else { return self.remove() };
        let found = self.counting();
        found.iter().try_for_each(|found| self.file.check_single_line(*found))?;
        match found[..] {
            [] => self.add(value).map(Some),
            _ if found.iter().all(|found| self.wanted.is_value_of(*found)) => Ok(None),
            [only] => self.change(only, value).map(Some),
            [(first, _), (second, _), ..] => Err(format!(
                "`{}` is set in the lines {} and {}; remove one of them, or use `line` resources \
                 for a key that may be repeated",
                self.wanted.key, first.number, second.number
            )),
        }
    }

    fn check_section(&self, section: &str) -> Result<(), String> {
        let dialect = self.wanted.dialect;
        let problem = match dialect.sections {
            Sections::Never => "has no sections; remove `section`",
            Sections::Blocks if !starts_block(section.as_bytes(), dialect, self.file.style) => {
                "has only blocks such as `Match User ann`; correct `section`"
            }
            _ if dialect.quoting == Quoting::Systemd
                && section.starts_with(char::is_lowercase)
                && self.lines().next().is_none() =>
            {
                "has only sections with a capital letter; correct `section`"
            }
            _ => return self.file.check_no_block(section),
        };
        Err(format!("the format `{}` {problem}, or name another `format`", dialect.name))
    }

    fn remove(&self) -> EditPlan {
        let found = self.found();
        let is_shell = self.wanted.dialect.quoting == Quoting::Shell;
        if found.is_empty() && self.is_outside_of_sections() {
            self.section_with_key().iter().for_each(|text| self.around.warn(text));
        }
        for &(line, entry) in &found {
            self.file.check_single_line((line, entry))?;
            let is = |words, line: Option<&Line>| {
                line.is_some_and(|it| Patterns(words).has(String::from_utf8_lossy(&it.text).trim()))
            };
            let after = self.file.after(line);
            let before = &self.file.lines[..self.file.lines.len() - after.len() - 1];
            if is_shell
                && is("*then else *do *{", before.iter().rfind(|it| !it.is_remark()))
                && is("fi else elif* done }", after.iter().find(|it| !it.is_remark()))
            {
                return Err(format!(
                    "line {} is alone in its block; remove the block",
                    line.number
                ));
            }
            let rest = line.text[entry.value_range().end..].trim_ascii();
            if is_shell && !matches!(rest, [] | [b';'] | [b'#', ..]) {
                return Err(format!(
                    "line {} also has something else; split it first",
                    line.number
                ));
            }
        }
        Ok((!found.is_empty()).then(|| Edit { content: self.without(&found), step: REMOVED }))
    }

    fn without(&self, found: &[Found<'_>]) -> Vec<u8> {
        let bytes = &self.file.bytes;
        let mut rest = Vec::with_capacity(bytes.len());
        let mut copied = 0;
        for (line, _) in found {
            rest.extend(&bytes[copied..line.range.start]);
            copied = line.range.end;
        }
        rest.extend(&bytes[copied..]);
        rest
    }

    fn change(&self, (line, entry): Found<'_>, value: &str) -> Result<Edit, String> {
        let old = entry.value_range();
        let has_semicolon = self.file.has_semicolons() && line.text[old.end..].starts_with(b";");
        let value = value.strip_suffix(';').filter(|_| has_semicolon).unwrap_or(value);
        let value = self.spell(value, Some(entry))?;
        self.file.check_value(&value, &line.text[old.end..])?;
        let gap: &[u8] = match entry.gap {
            _ if self.wanted.is_switch() => b"",
            b"" => self.file.gap(),
            b" =" if entry.value.first().is_none_or(u8::is_ascii_whitespace) => b" = ",
            b":" => b": ",
            gap => gap,
        };
        let range = line.range.start + old.start - entry.gap.len()..line.range.start + old.end;
        Ok(splice(&self.file.bytes, range, &[gap, &value].concat(), CHANGED))
    }

    fn add(&self, value: &str) -> Result<Edit, String> {
        let Wanted { dialect, section, key, .. } = self.wanted;
        let file = self.file;
        let model = self.candidates().filter(|line| line.is_remark()).find_map(|line| {
            let entry = disabled(&line.text, dialect, file.style);
            Some((line, entry.filter(|entry| entry.has_key(key, dialect))?))
        });
        if section.is_none() && (model.is_none() || dialect.sections == Sections::Required) {
            self.check_without_section()?;
        }
        let new = self.new_line(value, model)?;
        let offset = match (model, self.lines().rfind(|line| !line.is_remark()), section) {
            (Some((line, _)), ..) => file.end_of_comment(line),
            (None, Some(line), _) => line.range.end,
            (None, None, None) if file.has_sections() => 0,
            (None, None, None) => file.bytes.len(),
            (None, None, Some(name)) => return Ok(self.add_section(name, &new)),
        };
        Ok(insert_lines(&file.bytes, offset, &[&new]))
    }

    /// `model` is a comment with the key.
    fn new_line(&self, value: &str, model: Option<Found<'_>>) -> Result<Vec<u8>, String> {
        let Wanted { dialect, key, .. } = self.wanted;
        let all = || settings(self.lines()).map(|(_, entry)| entry);
        let entry = model.map(|(_, entry)| entry);
        let indent: &[u8] = if dialect.quoting == Quoting::Shell {
            let is_usual = 2 * self.file.counts.exported > self.file.counts.settings;
            let is_exported =
                self.is_exported || entry.map_or(is_usual, |model| model.is_exported());
            if is_exported { b"export " } else { b"" }
        } else {
            let level = model.and_then(|(line, _)| self.file.level_of(line));
            level.or(all().next().map(|first| first.indent)).unwrap_or_default()
        };
        let knows_switches = dialect.is_general() || dialect.quoting == Quoting::MySql;
        let may_be_switch = value.is_empty() && knows_switches;
        if self.wanted.is_switch() || (may_be_switch && entry.is_some_and(|it| it.gap.is_empty())) {
            return Ok([indent, key.as_bytes()].concat());
        }
        let has_switches = || {
            (!dialect.is_general() || all().any(|it| it.gap.is_empty()))
                && !Patterns("*mode *password *file*").has(key)
        };
        if may_be_switch && entry.is_none() && self.file.style != Separator::Space && has_switches()
        {
            let next = "for a switch that stands alone, use a `line` resource";
            self.around.warn(&format!("`{key}` gets an empty value; {next}"));
        }
        let gap = entry.filter(|it| !it.value.is_empty()).map_or(self.file.gap(), |it| it.gap);
        let value = self.spell(value, entry)?;
        self.file.check_value(&value, b"")?;
        Ok([indent, key.as_bytes(), gap, &value].concat().trim_ascii_end().to_vec())
    }

    fn add_section(&self, name: &str, line: &[u8]) -> Edit {
        let Document { ref bytes, dialect, style, .. } = *self.file;
        if !starts_block(name.as_bytes(), dialect, style) {
            return append_section(bytes, format!("[{name}]").as_bytes(), line);
        }
        // The first value wins, so a host goes before the patterns that may cover it.
        let is_pattern = |line: &&Line| line.section().is_some_and(|it| it.contains(&b'*'));
        let is_host = Patterns("host*").has(name) && !name.ends_with(" *");
        let mut headers = self.file.parts().into_iter().map(|part| &part[0]);
        match headers.find(is_pattern).filter(|_| is_host) {
            Some(wide) => insert_lines(bytes, wide.range.start, &[name.as_bytes(), line, b""]),
            None => append_section(bytes, name.as_bytes(), line),
        }
    }

    /// Whether the resource has no section, although all settings of the file have one.
    fn is_outside_of_sections(&self) -> bool {
        self.wanted.section.is_none()
            && self.file.has_sections()
            && self.file.style != Separator::Space
            && settings(self.lines()).next().is_none()
    }

    /// Says which section has the key, also as a comment.
    fn section_with_key(&self) -> Option<String> {
        let Wanted { dialect, key, .. } = self.wanted;
        let has_key = |line: &&Line| {
            let comment = disabled(&line.text, dialect, self.file.style);
            line.entry().or(comment).is_some_and(|entry| entry.has_key(key, dialect))
        };
        let line = self.file.candidates_for(&[key]).find(has_key)?;
        let section = String::from_utf8_lossy(line.section()?);
        Some(format!("`{key}` belongs to a section; add `section: {section}`"))
    }

    /// Catches a forgotten `section`.
    fn check_without_section(&self) -> Result<(), String> {
        let Wanted { dialect, key, path, .. } = self.wanted;
        let is_outside = self.is_outside_of_sections();
        let is_pool = dialect.quoting == Quoting::Php && path.extension() == Some("conf".as_ref());
        let is_include = dialect.includes.iter().any(|(word, _)| *word == key);
        if let Some(problem) = self.section_with_key().filter(|_| is_outside) {
            return Err(problem);
        }
        if (dialect.sections == Sections::Required && !is_include) || (is_pool && is_outside) {
            return Err(format!("the format `{}` needs a section; add `section`", dialect.name));
        }
        let above = || format!("`{key}` goes above all sections; add `section` if it needs one");
        let warning = self.file.check_end(&self.wanted)?.or_else(|| is_outside.then(above));
        warning.iter().for_each(|text| self.around.warn(text));
        Ok(())
    }

    /// The text for `value`, with the quotes that the old setting or the rest of the file suggests.
    fn spell(&self, value: &str, old: Option<Entry<'_>>) -> Result<Vec<u8>, String> {
        let Wanted { dialect, key, .. } = self.wanted;
        let old = old.map_or(&b""[..], |entry| entry.value);
        let quote = match unquote(old) {
            _ if self.wanted.is_switch() => None,
            Some((quote, _)) => Some(quote),
            None if is_plain(value.as_bytes()) || !(old.is_empty() || is_plain(old)) => None,
            // Quotes would join several arguments into one.
            None if self.file.style == Separator::Space => None,
            None if dialect.quoting == Quoting::Systemd => None,
            None => self.file.counts.usual_quote(),
        };
        let text = dialect.quoting.spell(key, value, quote.map(char::from)).ok_or_else(|| {
            if value.trim().is_empty() {
                return format!("`{key}` needs a value; to remove it, write `state: absent`");
            }
            "the value needs quotes, but contains a quote or ends in a backslash; write `value` \
             with the quotes and escapes that the file needs"
                .to_owned()
        })?;
        if dialect.is_guess
            && !key.contains(char::is_lowercase)
            && self.wanted.section.is_none()
            && self.file.counts.unlike_shell == 0
            && Quoting::Shell.spell(key, &text, None).as_ref() != Some(&text)
        {
            self.around.warn("the value has no quotes; for a shell, add `format: shell`");
        }
        Ok(text.into())
    }

    /// The file with the setting before its first include, or after its last one.
    fn past_includes(&self) -> Option<Vec<u8>> {
        let Wanted { dialect, section, path, .. } = self.wanted;
        let found = self.counting();
        let text = found.first()?.0.text.as_slice();
        let rest = self.without(&found);
        let file = self.wanted.parse(&rest);
        let is_include =
            |(_, entry): &Found<'_>| !includes::included(entry, path, dialect).is_empty();
        let (include, _) = settings(&file.lines).find(is_include)?;
        let edit = match (self.wanted.winner()?, section) {
            (Winner::First, None) => insert_lines(&rest, include.range.start, &[text]),
            (Winner::First, Some(_)) => return None,
            (Winner::Last, None) => insert_lines(&rest, rest.len(), &[text]),
            (Winner::Last, Some(name)) => {
                append_section(&rest, format!("[{name}]").as_bytes(), text)
            }
        };
        Some(edit.content)
    }
}
