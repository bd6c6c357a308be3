//! Recognises the prompts of clients.

use std::sync::LazyLock;

use regex::Regex;

use super::scan::Code;
use crate::document::markup::{client_prompt, is_blank_or_comment};

/// All prompts of a client, the names of its programs, and its usual command.
const KNOWN: [[&str; 3]; 9] = [
    [r">>> |\.\.\. ", "python python3", "python3"],
    [r"\w+[-=(]\*?[#>] ", "psql", "sudo -iu postgres psql"],
    [r"mysql> |MariaDB \[\S+\]> | +-> ", "mysql mariadb", "mariadb"],
    [r"sqlite> | +\.\.\.> ", "sqlite3", "sqlite3"],
    [r"(redis|[\w.]+:\d+)(\[\d+\])?(\(TX\))?> ", "redis-cli valkey-cli", "redis-cli"],
    [r"nix-repl> ", "nix", "nix repl"],
    [r"irb\S*[>*] ", "irb", "irb"],
    [r"(ghci|Prelude)[>|] ", "ghci", "ghci"],
    [r"\(gdb\) ", "gdb", "gdb"],
];

/// The lines that a block types into a client.
#[derive(Clone, Debug)]
pub(super) struct Session {
    /// The value of the word `prompt`.
    pub(super) prompt: String,
    /// Whether the block starts at that prompt, and not with a command of the shell.
    pub(super) is_implied: bool,
    programs: String,
    /// Only a well-known client has one.
    usual_command: Option<&'static str>,
}

impl Session {
    /// The session in these lines. `has_commands` says that they start with a prompt of the shell.
    pub(super) fn of(lines: &[String], has_commands: bool) -> Option<Session> {
        static PROMPTS: LazyLock<[Regex; KNOWN.len()]> = LazyLock::new(|| {
            KNOWN.map(|[prompt, ..]| Regex::new(&format!("^(?:{prompt})")).expect("a constant"))
        });
        let searched = if has_commands { lines.len() } else { 1 };
        let mut lines = lines.iter().filter(|line| !is_blank_or_comment(line)).take(searched);
        let shown = lines.find_map(|line| client_prompt(line))?;

        let name = shown.trim_start_matches('(').split(['>', ')', '(', '[', ':', ' ']).next()?;
        let own = format!("{} ", regex::escape(shown).replace(r"\-", "-"));
        let known = PROMPTS.iter().position(|prompt| prompt.is_match(&format!("{shown} ")));
        let known = known.map(|at| KNOWN[at]);
        let [prompt, programs, _] = known.unwrap_or([own.as_str(), name, name]);
        Some(Session {
            prompt: prompt.to_owned(),
            is_implied: !has_commands,
            programs: programs.to_owned(),
            usual_command: known.map(|[.., command]| command),
        })
    }

    /// The last command in the text before a block that seems to start this client.
    pub(super) fn command_in(&self, code: &Code) -> Option<String> {
        let pieces = Vec::from_iter(code.prose.split('`'));
        let mut quoted = pieces.iter().skip(1).step_by(2).rev();
        let found =
            quoted.find(|text| self.is_started_by(text) && !text.contains(['>', '\'', '\n']));
        found.map(|text| (*text).to_owned())
    }

    pub(super) fn is_started_by(&self, command: &str) -> bool {
        let words = Vec::from_iter(command.split(' ').map(str::to_owned));
        let program = crate::document::syntax::program(&words).0;
        self.programs.split(' ').any(|name| name == program || name == command.replace(' ', "-"))
            && (program != "nix" || command.contains("repl"))
    }

    pub(super) fn usual_command(&self) -> Option<String> {
        self.usual_command.map(str::to_owned)
    }
}
