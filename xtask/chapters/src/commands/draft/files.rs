//! Finds the file into which a page tells its reader to save a block.

use std::sync::LazyLock;

use regex::Regex;

use super::programs;
use super::prose::{self, has_word, regex};
use super::scan::{Code, Page};
use crate::document::directives::editors::{self, Opened};
use crate::document::markup::{NamedPrompt, Part, is_blank_or_comment};
use crate::document::syntax::Command;

/// Readers add their lines to these files, and never replace them.
const TABLES: &str = "/etc/hosts /etc/fstab /etc/exports /etc/crontab";
/// The endings by which a name without a directory is that of a file, and not of a host.
const ENDINGS: &str = "c cfg cnf conf env go hcl html info ini j2 js json ldif lua php properties \
    py rb repo rs service sh sql timer toml txt xml yaml yml";

/// What a page says about the file of a block.
#[derive(Debug, Default)]
pub(super) struct Destination {
    /// The paths that it names. The block belongs to one of them, if it is a file at all.
    pub(super) paths: Vec<String>,
    /// `None` unless it says how the block gets into the file. Empty for the whole file.
    how: Option<&'static str>,
    /// Whether the block has a prompt that names the node.
    pub(super) has_host: bool,
}

impl Destination {
    /// The directive, if the page leaves no choice.
    pub(super) fn directive(&self) -> Option<String> {
        let [path] = &self.paths[..] else { return None };
        Some(format!("file to={path}{}", self.how?))
    }
}

/// For a block without commands. `previous` is the block before it. `is_at_home` says that no
/// command has changed the directory.
pub(super) fn of(
    page: &Page<'_>,
    code: &Code,
    previous: Option<&Code>,
    is_at_home: bool,
) -> Destination {
    let text = prose::last_paragraph(&code.prose);
    let previous = previous.filter(|_| code.heading.is_none());
    let opened = previous.and_then(opened_by);
    let labelled = label(&code.part);

    let mut names = named_in(&text);
    names.extend(labelled.clone());
    names.extend(opened.clone());
    // `shop.conf` beside `/etc/shop.conf` is the same file.
    let all = names.clone();
    names.retain(|name| !all.iter().any(|other| other.ends_with(&format!("/{name}"))));
    names.sort();
    names.dedup();

    let mut how = None;
    if let [name] = &names[..] {
        let body = &code.part.frame.body;
        let is_created = creates(&text, name)
            || (opened.is_some() && previous.is_some_and(|editor| creates_any(&editor.prose)))
            || (opened.is_some() && is_whole(&text, body));
        // An instruction may be about something else than a path in an earlier sentence.
        let base = short_name(name);
        let is_subject = |sentence: &String| {
            sentence.contains(base)
                && has_word(&prose::without_code(sentence), &format!("open {EDITS}"))
        };
        let is_meant = opened.is_some()
            || labelled.is_some()
            || prose::sentences(&text).iter().any(is_subject);
        if is_created || is_meant {
            how = saving(&text, name, body, is_created);
        }

        // A name without a directory is in the reader's own, if the page creates or uses it there.
        if !name.starts_with(['/', '~']) {
            let mut steps = page.codes.iter().flat_map(Code::steps);
            let is_used = steps.any(|step| {
                step.command.split([' ', '=']).any(|word| word.trim_start_matches("./") == name)
            });
            if labelled.is_some() && !has_word(&text, EDITS) && !has_gap(body) {
                how = Some("");
            }
            how = how.filter(|_| is_at_home && (is_created || is_used || opened.is_some()));
        }
    }
    Destination { paths: names.iter().map(|name| absolute(name)).collect(), how, has_host: false }
}

/// For a block that shows an editor's command, and below it the text of the file.
pub(super) fn below_editor(code: &Code) -> Option<Destination> {
    let sections = editors::divide(&code.part);
    let mut files = sections.iter().filter(|section| section.file.is_some());
    let (Some(section), None) = (files.next(), files.next()) else { return None };
    let Opened { path, host } = section.file.as_ref()?;
    let body = &section.part.frame.body;

    // Without prompts, the lines below the editor may be further commands.
    let first = code.part.frame.body.iter().find(|line| !line.trim().is_empty())?;
    let has_prompts = code.part.is_transcript() || NamedPrompt::of(first).is_some();
    let is_script = code.part.is_shell() && !first.starts_with("# ");
    let has_command = body
        .iter()
        .any(|line| crate::document::markup::looks_like_command(line.trim_start_matches("# ")));
    if body.is_empty() || !is_plain(path) || (!has_prompts && (is_script || has_command)) {
        return None;
    }

    let text = prose::last_paragraph(&code.prose);
    let how = saving(&text, path, body, creates_any(&text) || is_whole(&text, body));
    Some(Destination { paths: vec![path.clone()], how, has_host: host.is_some() })
}

/// With one of these words, a block may be only a part of its file.
const EDITS: &str = "add adding added append change changing edit editing insert modify modifying \
    set uncomment update";

/// The word of the directive `file`, if the text says how the block gets into the file.
fn saving(text: &str, path: &str, body: &[String], is_created: bool) -> Option<&'static str> {
    const POSITIONS: &str = "above after before beginning between block blocks existing inside \
        option options parameter section stanza start top under within";
    const CHANGES: &str = "change changing modify modifying uncomment uncommenting";
    if has_gap(body) {
        return None;
    }
    let is_table = programs::has(TABLES, path);
    if is_created && !is_table {
        return Some("");
    }

    // Only the sentence that leads to the block says what to do with it.
    let sentences = prose::sentences(text);
    let is_filler =
        |sentence: &&String| sentence.split(' ').count() <= 3 && !has_word(sentence, EDITS);
    let sentence = sentences.iter().rfind(|sentence| !is_filler(sentence));
    let sentence = prose::without_code(sentence.map_or("", String::as_str));
    let adds = has_word(&sentence, "add adding append appending");
    let changes = has_word(&sentence, CHANGES);
    if has_word(&sentence, POSITIONS) || has_word(&sentence, "remove replace update") {
        return None;
    }

    let lines = Vec::from_iter(body.iter().filter(|line| !is_blank_or_comment(line)));
    // Lines at the end of a nested file would stand outside the part that they belong to.
    let is_nested = [".json", ".xml", ".yaml", ".yml", ".lua", ".php", "nginx.conf"]
        .iter()
        .any(|ending| path.ends_with(ending))
        || lines.first().is_some_and(|line| line.starts_with([' ', '\t']));
    if is_nested || lines.is_empty() {
        None
    } else if adds && !changes {
        Some(" append")
    } else if changes && !is_table && are_settings(&lines) {
        Some(" replace")
    } else {
        None
    }
}

/// Whether each line sets another key, so that it can take the place of that key's line.
fn are_settings(lines: &[&String]) -> bool {
    static SETTING: LazyLock<Regex> =
        LazyLock::new(|| regex(r"^([A-Za-z][\w./-]*)(?:\s*[=:]\s*|\s+)[^{}]+$"));
    let mut keys = Vec::new();
    for line in lines {
        match SETTING.captures(line).map(|found| found[1].to_owned()) {
            Some(key) if !keys.contains(&key) => keys.push(key),
            _ => return false,
        }
    }
    true
}

/// Whether a block leaves out lines.
fn has_gap(body: &[String]) -> bool {
    body.iter().any(|line| {
        let line = line.trim().trim_matches(['#', '[', ']', '(', ')', '<', '>', ' ']);
        matches!(line, "..." | "...." | "…" | "snip")
    })
}

/// Whether a text tells its reader to create the file with this name.
fn creates(text: &str, name: &str) -> bool {
    static BEFORE: LazyLock<Regex> = LazyLock::new(|| {
        let kind = r"(?:(?:an?|the|new|this|following|[\w-]+) ){0,4}?";
        let file = r"(?:file|script|unit|playbook),? (?:(?:called|named|at|in|as) )?";
        let in_file = "(?:as|to|in|into) (?:(?:an?|the) file )?(?:(?:called|named) )?";
        let forms = [
            "creat(?:e|ing) (?:(?:an?|the|new) ){0,2}".to_owned(),
            format!("creat(?:e|ing) {kind}{file}"),
            format!(r"sav(?:e|ing) (?:\w+ ){{0,4}}?{in_file}"),
        ];
        regex(&format!(r"(?i)\b(?:{})$", forms.join("|")))
    });
    let text = text.replace(['`', '*'], "").replace("{file}", "");
    let base = short_name(name);
    let is_object = [name, base]
        .iter()
        .any(|name| text.match_indices(*name).any(|(at, _)| BEFORE.is_match(&text[..at])));
    is_object || (text.contains(base) && has_all_contents(&text))
}

/// Whether the last sentence of a text speaks of creating a file.
fn creates_any(text: &str) -> bool {
    static CREATE: LazyLock<Regex> = LazyLock::new(|| {
        regex(r"(?i)\bcreat(?:e|ing) (?:\S+ ){0,4}?(?:file|script|unit|playbook)\b")
    });
    prose::sentences(text).last().is_some_and(|sentence| CREATE.is_match(sentence))
}

fn has_all_contents(text: &str) -> bool {
    static CONTENTS: LazyLock<Regex> = LazyLock::new(|| {
        regex(r"(?i)\b(?:with|have|has) (?:the following|this|these) contents?\b")
    });
    CONTENTS.is_match(text)
}

fn is_whole(text: &str, body: &[String]) -> bool {
    has_all_contents(text) || body.first().is_some_and(|line| line.starts_with("#!/"))
}

/// The files that a paragraph names.
fn named_in(text: &str) -> Vec<String> {
    static NAME: LazyLock<Regex> =
        LazyLock::new(|| regex(r#"(?:^|[\s`*"(])(~?/[^\s`,;:)"]+)|`(\w[\w./-]*)`"#));
    let mut names = Vec::new();
    for found in NAME.captures_iter(text) {
        let Some(whole) = found.get(1).or(found.get(2)) else { continue };
        let name = whole.as_str().trim_end_matches('.').trim_end_matches("**");
        let after = text[whole.end()..].trim_start_matches(['`', '*', ' ']);
        let is_directory = name.ends_with('/')
            || name.ends_with(".d")
            || after.starts_with("directory")
            || after.starts_with("folder");
        let is_file = if found.get(1).is_some() {
            // Elsewhere, a path without an ending is mostly a directory, a device or a program.
            name.starts_with("/etc/") || has_ending(name)
        } else {
            has_ending(name)
        };
        if is_file && !is_directory {
            names.push(name.to_owned());
        }
    }
    // A pattern or a placeholder names no single file, and leaves open which one is meant.
    if names.iter().all(|name| is_plain(name)) { names } else { Vec::new() }
}

/// The name by which a sentence may refer to a file: `shop.conf`, but not the word `hosts`.
fn short_name(path: &str) -> &str {
    path.rsplit('/').next().filter(|name| name.contains('.')).unwrap_or(path)
}

fn has_ending(name: &str) -> bool {
    name.rsplit_once('.').is_some_and(|(_, ending)| programs::has(ENDINGS, ending))
}

fn is_plain(path: &str) -> bool {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "/._-@+".contains(c);
    path.trim_start_matches('~').chars().all(is_plain) && !path.contains("path/to")
}

fn absolute(name: &str) -> String {
    if name.starts_with('/') {
        return name.to_owned();
    }
    format!("/root/{}", name.trim_start_matches("~/").trim_start_matches("./"))
}

/// The file that the title of a block names, or its first line, as in `# redis.conf`.
pub(super) fn label(part: &Part) -> Option<String> {
    let comment = part.frame.body.first().and_then(|line| line.strip_prefix("# "));
    let name = part.title().or(comment)?.trim();
    let is_file = has_ending(name) || name.starts_with("/etc/");
    (is_file && is_plain(name)).then(|| name.to_owned())
}

/// Whether a block starts with a comment such as `# /etc/redis.conf on db` or `# File: a.conf`.
pub(super) fn begins_with_path(part: &Part) -> bool {
    let first = part.frame.body.iter().find(|line| !line.trim().is_empty());
    let Some(comment) = first.and_then(|line| line.trim().strip_prefix('#')) else { return false };
    let is_filler = |word: &&str| {
        word.ends_with(':') && !word.contains(['/', '.']) || has_word(word, "in file")
    };
    let word = comment.split_whitespace().find(|word| !is_filler(word)).unwrap_or_default();
    let word = word.trim_matches(['`', ':', ',']);
    word.starts_with(['/', '~']) || has_ending(word)
}

/// The file that the last command of a block opens in an editor.
fn opened_by(code: &Code) -> Option<String> {
    let step = code.steps().pop().filter(|step| step.expected.is_empty())?;
    let command = Command::of(&step.command);
    command.calls().last().and_then(editors::edited_file).filter(|path| is_plain(path)).cloned()
}
