//! Reads a block that shows a command like `vim FILE`, and below it the text of that file.

use std::path::Path;

use crate::document::markup::{NamedPrompt, Part, after_dollar, is_blank_or_comment};
use crate::document::syntax::{self, Command};

const EDITORS: [&str; 8] = ["vi", "vim", "nvim", "nano", "emacs", "editor", "sudoedit", "$EDITOR"];

/// Some lines of a block: the text of one file, or else commands with their output.
pub(crate) struct Section {
    pub(crate) part: Part,
    pub(crate) file: Option<Opened>,
}

/// A file that a command opens in an editor.
pub(crate) struct Opened {
    /// An absolute path. A relative one is taken to start at the home of root.
    pub(crate) path: String,
    /// The machine that the prompt names.
    pub(crate) host: Option<String>,
}

/// The file that a call opens in an editor.
pub(crate) fn edited_file(words: &[String]) -> Option<&String> {
    let (name, arguments) = syntax::program(words);
    arguments.last().filter(|path| EDITORS.contains(&name) && !path.starts_with('-'))
}

/// Divides a block at its editors. The text of a file ends at the next prompt. `# ` counts as one
/// only in the first line, because a file may have comments.
pub(crate) fn divide(code: &Part) -> Vec<Section> {
    let code = code.unindented();
    let mut sections: Vec<Section> = Vec::new();
    for (line, text) in (code.span.0 + 1..).zip(&code.frame.body) {
        let named = NamedPrompt::of(text);
        let typed = named.map(|prompt| prompt.command).or(after_dollar(text));
        let bare = sections.is_empty().then(|| text.trim_start_matches("# "));
        let file = typed.or(bare).and_then(|command| opened(command, named));

        let is_editor = file.is_some();
        let has_command = typed.is_some_and(|command| !command.trim().is_empty());
        if is_editor || (has_command && sections.last().is_none_or(|last| last.file.is_some())) {
            let mut part = code.clone();
            part.frame.body.clear();
            part.span.0 = if is_editor { line } else { line - 1 };
            sections.push(Section { part, file });
        }

        let Some(Section { part, file }) = sections.last_mut() else {
            if is_blank_or_comment(text) {
                continue;
            }
            return Vec::new();
        };
        part.span.1 = line;
        let is_leading_gap = part.frame.body.is_empty() && text.trim().is_empty();
        if file.is_none() || !(is_editor || typed.is_some() || is_leading_gap) {
            part.frame.body.push(text.clone());
        }
    }

    for section in &mut sections {
        while section.part.frame.body.pop_if(|line| line.trim().is_empty()).is_some() {}
    }
    if let Some(last) = sections.last_mut() {
        last.part.span.1 = code.span.1;
    }
    sections
}

fn opened(command: &str, prompt: Option<NamedPrompt<'_>>) -> Option<Opened> {
    let command = Command::of(command);
    let [words] = Vec::from_iter(command.calls())[..] else { return None };
    let path = edited_file(words)?.trim_matches(['"', '\'']);
    let path = Path::new("/root").join(path.trim_start_matches("~/").trim_start_matches("./"));
    Some(Opened { path: path.display().to_string(), host: prompt.map(|it| it.host.to_owned()) })
}
