//! Tells commands from configuration, logs and other text. The language of a fence is not enough,
//! because authors write `bash` for anything.

use std::sync::LazyLock;

use regex::Regex;

use super::own_programs::OwnPrograms;
use super::programs;
use super::prose::{self, has_word, regex};
use crate::document::syntax::{self, Command};
use crate::document::{Step, markup};

/// Whether each step of a block without prompts is a command. If the fence does not say so, each
/// must also start a known program. `introduction` is the paragraph before the block.
pub(super) fn are_commands(
    steps: &[Step],
    is_shell: bool,
    introduction: &str,
    own: &OwnPrograms,
) -> bool {
    if steps.iter().any(|step| is_other_text(&step.command)) {
        return false;
    }
    let is_known = |step: &Step| starts_known_program(&step.command, own);
    let asks_to_run = asks_to_run(introduction);
    if is_shell {
        let is_compound = |step: &Step| {
            step.command
                .split(' ')
                .next()
                .is_some_and(|word| programs::has("for while until if", word))
        };
        return asks_to_run
            || steps.iter().any(|step| is_known(step) || is_compound(step))
            || !presents_text(introduction);
    }

    // The first word of a setting may be the name of a program too.
    let speaks_of_file = has_word(&last_sentence(introduction), "file line lines entry");
    let is_sure = |step: &Step| {
        let has_shape = markup::looks_like_command(&step.command);
        if asks_to_run {
            has_shape || is_known(step)
        } else {
            is_known(step) && (has_shape || !speaks_of_file)
        }
    };
    steps.iter().all(is_sure) && (asks_to_run || !presents_text(introduction))
}

fn starts_known_program(text: &str, own: &OwnPrograms) -> bool {
    let command = Command::of(text);
    let Some(words) = command.calls().next() else { return false };
    words.first().is_some_and(|first| first == "sudo" || first.starts_with("./"))
        || programs::is_common(syntax::program(words).0)
        || programs::is_known(words)
        || own.are_called_by(text.lines().next().unwrap_or(text))
}

fn last_sentence(introduction: &str) -> String {
    prose::sentences(introduction).pop().unwrap_or_default()
}

fn asks_to_run(introduction: &str) -> bool {
    let words = "run running execute executing command commands type typing terminal";
    let sentence = prose::without_code(&last_sentence(introduction));
    has_word(&sentence, words) && !has_word(&sentence, "output file line lines")
}

/// Whether a paragraph presents the next block as the text of a file, or as output.
fn presents_text(introduction: &str) -> bool {
    static TEXT: LazyLock<Regex> = LazyLock::new(|| {
        let things = "lines?|contents?|entry|entries|settings?|directives?|section|output";
        let edits = "add|append|edit|uncomment|paste|insert|put";
        let forms = [
            format!(r"(?:following|this|these) (?:\w+ )?(?:{things})\b"),
            r"looks? (?:\w+ )?like|you (?:should|will) (?:see|get)\b".to_owned(),
            format!(r"(?:{edits})\b.*(?:\bfile\b|/\w+/|\.conf\b)"),
        ];
        regex(&format!(r"(?i)\b(?:{})", forms.join("|")))
    });
    let sentence = last_sentence(introduction);
    TEXT.is_match(&sentence) || prose::announces_output(&sentence)
}

/// Whether the first line of a step has a shape that no command has.
fn is_other_text(step: &str) -> bool {
    static COMMAND: LazyLock<Regex> = LazyLock::new(|| {
        let program = r#"(?:[a-z_]|\.{0,2}/|~/|"?\$[\w{(]|7z)[^\s:,]*(?:\s|$)"#;
        let capitalised = r"[A-Z]\w*(?: \S+)? --?[a-z]";
        regex(&format!(r"^(?:{program}|\w+\+?=|{capitalised}|\[\[? |[.:!{{] |\(|\{{$)"))
    });
    static OTHER: LazyLock<Regex> = LazyLock::new(|| {
        let forms = [
            // A setting, as in `port = 1`, `net.core.x=1` or `listen 80;`.
            r"^[\w.-]+\s+(?:=|=>|:|:=)\s",
            r"^\w+[./-][\w./-]*=",
            r"^[\w-]+\s[^;$|&\\]*;$",
            // The start of a section, as in `zone shop {`.
            r"^[^()$'|]*\s\{$",
            // The columns of a table, a listing, or a line of a log.
            r#"^[^'"]*\S(?: {3,}|\t+)[^\s\\][^'"]*(?: {2,}|\t+)[^\s\\]"#,
            r"^[-dl][-r][-w][-xs][-r]",
            r"^\S+ \d+ \d\d:\d\d:\d\d ",
            r"^\S+ \S+ \S+\[\d+\]:",
            r"^\w[\w.-]*(?:\(.*\))?> ",
            r"^/\S+ on /",
        ];
        regex(&forms.join("|"))
    });
    let line = step.lines().next().unwrap_or(step).trim();
    let line = line.split(" #").next().unwrap_or(line).trim_end();
    let command = Command::of(step);
    let is_known = command.calls().next().is_some_and(|words| {
        words.first().is_some_and(|first| first == "sudo")
            || programs::has("for while until if case function find echo printf awk sed", &words[0])
    });
    // Alone on its line, a path outside the directories of programs is a name.
    let is_path = line.starts_with('/')
        && !line.split_whitespace().next().is_some_and(|path| {
            ["bin/", "/libexec/", "/init.d/", "/usr/lib/", "/opt/", ".sh", ".py", ".pl"]
                .iter()
                .any(|sign| path.contains(sign))
        });
    !COMMAND.is_match(line) || is_path || (!is_known && OTHER.is_match(line))
}
