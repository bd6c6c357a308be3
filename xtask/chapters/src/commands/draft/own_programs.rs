//! Knows the programs that a text is about, so that a draft takes their calls for commands.

use std::collections::BTreeSet;

use crate::document::Header;
use crate::document::syntax::{self, Command};

/// Sentences and other languages start with these commands too.
const COMMON_WORDS: &str = "alias case date env exit export false file find for function help \
    id let local read return select set source test true type until wait which yes";
/// After the name of a program, these words start a sentence or a setting.
const NO_ARGUMENTS: [&str; 7] = ["=", ":=", "{", "is", "has", "was", "will"];

/// The names of some programs.
#[derive(Clone, Debug, Default)]
pub(crate) struct OwnPrograms {
    /// The project's packages and files.
    installed: BTreeSet<String>,
    /// What its shell blocks start.
    used: BTreeSet<String>,
}

impl OwnPrograms {
    pub(crate) fn add_header(&mut self, header: &Header) {
        let Some(machines) = &header.machines else { return };
        for path in &machines.programs {
            self.installed.extend(path.rsplit('/').next().map(str::to_owned));
        }
        for path in machines.packages.iter().chain(&machines.package_files).chain(&machines.image) {
            let file = path.rsplit('/').next().unwrap_or(path).trim_end_matches(".deb");
            self.add_package(file.split(['_', ':', '@']).next().unwrap_or(file));
        }
    }

    pub(crate) fn add_package(&mut self, name: &str) {
        let endings = ["-bin", "-cli", "-client", "-server", "-tools", "-utils"];
        let stem = endings.iter().find_map(|ending| name.strip_suffix(ending));
        self.installed.insert(stem.unwrap_or(name).to_owned());
    }

    /// Adds the programs that a command starts, or names by a path such as `/usr/bin/shop`.
    pub(crate) fn add_command(&mut self, command: &str) {
        for words in Command::of(command).calls() {
            let files = words.iter().filter_map(|word| Some(word.rsplit_once("bin/")?.1));
            for name in files.chain([syntax::program(words).0]) {
                let is_common = COMMON_WORDS.split(' ').any(|word| word == name);
                if name.len() > 1 && name.starts_with(char::is_lowercase) && !is_common {
                    self.used.insert(name.to_owned());
                }
            }
        }
    }

    /// Whether a line starts one of the programs.
    pub(crate) fn are_called_by(&self, line: &str) -> bool {
        calls(line, &|name| self.is_installed(name) || self.used.contains(name))
    }

    fn is_installed(&self, program: &str) -> bool {
        self.installed.iter().any(|package| belongs_to(program, package))
    }
}

/// Whether a program is named after a package, like `shop`, `shopd` and `shop-admin`.
pub(crate) fn belongs_to(program: &str, package: &str) -> bool {
    let Some(rest) = program.strip_prefix(package) else { return false };
    let is_word = |word: &str| word.chars().all(|c| c.is_ascii_lowercase() || c == '-');
    matches!(rest, "" | "d" | "ctl" | ".exe") || rest.strip_prefix(['-', '_']).is_some_and(is_word)
}

fn calls(line: &str, is_known: &dyn Fn(&str) -> bool) -> bool {
    let line = line.trim();
    let bare = ["$ ", "% ", "> "].iter().find_map(|prompt| line.strip_prefix(prompt));
    let mut command = Command::of(bare.unwrap_or(line).trim_end_matches('\\'));
    if command.is_open() {
        // The arguments go on in the next line.
        command = Command::of(bare.unwrap_or(line).split(['"', '\'']).next().unwrap_or(line));
    }

    let is_version = |word: &str| {
        word.trim_start_matches('v').starts_with(char::is_numeric)
            && (1..=2).contains(&word.matches('.').count())
    };
    command.calls().map(syntax::program).any(|(name, arguments)| {
        let first = arguments.first().map_or("", String::as_str);
        is_known(name) && !NO_ARGUMENTS.contains(&first) && !is_version(first)
    })
}
