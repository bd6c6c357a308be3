//! Represents the subcommands and flags of a program as a tree. The tree for `cargo xtask` is built
//! from its clap definition. The trees of other programs are built from their completion scripts.

use std::collections::{BTreeMap, BTreeSet};

use chapters::document::problem;

/// The arguments of a program or of one of its subcommands.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Verbs {
    /// The subcommands by name.
    pub(crate) below: BTreeMap<String, Verbs>,
    /// The flags, and whether each takes a value.
    pub(crate) flags: BTreeMap<String, bool>,
}

/// A subcommand that a chapter mentions.
#[derive(Clone, Debug)]
pub(crate) struct Named<'a> {
    /// The command as a user types it, such as `quorate cluster size`.
    pub(crate) command: String,
    /// The flags and subcommands that this command accepts.
    pub(crate) verbs: &'a Verbs,
}

/// Every command accepts this flag, so a chapter may mention `--help` on its own.
pub(crate) const HELP: &str = "--help";

/// The flags that were found in the completion script. The field `flags` maps each subcommand to
/// its flags. The field `valued` lists the flags that take a value, each as `(subcommand, flag)`.
#[derive(Default)]
struct Options<'a> {
    flags: BTreeMap<&'a str, BTreeSet<&'a str>>,
    valued: BTreeSet<(&'a str, &'a str)>,
}

impl Verbs {
    /// Builds the tree from the clap definition of `cargo xtask`.
    pub(crate) fn of_command(command: &clap::Command) -> Verbs {
        let mut verbs = Verbs::default();
        verbs.add(command, &BTreeMap::new());
        verbs
    }

    fn add(&mut self, command: &clap::Command, above: &BTreeMap<String, bool>) {
        let mut global = above.clone();
        self.flags.insert(HELP.to_owned(), false);
        self.flags.extend(above.clone());
        for argument in command.get_arguments() {
            let names = argument.get_long_and_visible_aliases().unwrap_or_default();
            let value = argument.get_action().takes_values();
            let names: Vec<(String, bool)> =
                names.into_iter().map(|name| (format!("--{name}"), value)).collect();
            if argument.is_global_set() {
                global.extend(names.iter().cloned());
            }
            self.flags.extend(names);
        }
        for verb in command.get_subcommands() {
            for name in verb.get_name_and_visible_aliases() {
                self.below.entry(name.to_owned()).or_default().add(verb, &global);
            }
        }
    }

    /// Builds the tree from the completion script of `program` for bash. That script has a `case`
    /// branch for each subcommand. The branch lists the subcommand's flags.
    pub(crate) fn of_completions(program: &str, text: &str) -> Verbs {
        let mut steps: Vec<(&str, &str, &str)> = Vec::new();
        let mut options = Options::default();
        let (mut label, mut state, mut at) = ("", "", None);
        for line in text.lines().map(str::trim) {
            if let Some(found) = line.strip_suffix(')') {
                if found.starts_with("--") {
                    options.valued.insert((state, found));
                }
                label = found;
                at = found.split_once(',');
            } else if let Some(next) = quoted(line, "cmd=") {
                steps.extend(at.map(|(from, word)| (from, word, next)));
            } else if let Some(list) = quoted(line, "opts=") {
                state = label;
                let flags = list.split(' ').filter(|word| word.starts_with("--"));
                options.flags.entry(state).or_default().extend(flags);
            }
        }
        let mut verbs = Verbs::default();
        verbs.walk(program, &steps, &options, 0);
        verbs
    }

    fn walk(
        &mut self,
        state: &str,
        steps: &[(&str, &str, &str)],
        options: &Options<'_>,
        depth: usize,
    ) {
        let flags = options.flags.get(state).into_iter().flatten();
        let value = |flag: &str| options.valued.contains(&(state, flag));
        self.flags = flags.map(|flag| ((*flag).to_owned(), value(flag))).collect();
        self.flags.insert(HELP.to_owned(), false);
        // Limit the depth, so that the recursion always ends.
        if depth > 4 {
            return;
        }
        for (from, word, next) in steps {
            if *from == state && *word != "help" {
                let below = self.below.entry((*word).to_owned()).or_default();
                below.walk(next, steps, options, depth + 1);
            }
        }
    }

    /// Whether this command has no subcommands.
    pub(crate) fn is_empty(&self) -> bool {
        self.below.is_empty()
    }

    /// Whether any command has this flag.
    pub(crate) fn anywhere(&self, flag: &str) -> bool {
        self.flags.contains_key(flag) || self.below.values().any(|verbs| verbs.anywhere(flag))
    }

    /// Looks up the subcommand named by `words`. Returns every command on the path from the program
    /// down to that subcommand. For `cluster size`, the result is `quorate`, `quorate cluster` and
    /// `quorate cluster size`.
    pub(crate) fn named(&self, program: &str, words: &str) -> Vec<Named<'_>> {
        let mut path = vec![Named { command: program.to_owned(), verbs: self }];
        for word in words.split_whitespace() {
            let next = path.last().and_then(|here| {
                let verbs = here.verbs.below.get(word)?;
                Some(Named { command: format!("{} {word}", here.command), verbs })
            });
            path.extend(next);
        }
        path
    }

    /// Every flag of every command.
    pub(crate) fn all_flags(&self) -> BTreeSet<&str> {
        let below = self.below.values().flat_map(Verbs::all_flags);
        self.flags.keys().map(String::as_str).chain(below).collect()
    }

    /// Searches at any depth for a subcommand named `verb`, and returns its parent commands. `next`
    /// is the word that follows `verb` on the command line. A subcommand matches only if it accepts
    /// that word as a flag or as a child command. For example, if `verb` is `snapshot` and `next`
    /// is `restore`, the search finds `cluster snapshot restore` and returns `["cluster"]`.
    pub(crate) fn above(&self, verb: &str, next: &str) -> Option<Vec<&str>> {
        let takes = |one: &Verbs| one.below.contains_key(next) || one.flags.contains_key(next);
        if self.below.get(verb).is_some_and(takes) {
            return Some(Vec::new());
        }
        self.below.iter().find_map(|(name, below)| {
            let rest = below.above(verb, next)?;
            Some(std::iter::once(name.as_str()).chain(rest).collect())
        })
    }

    /// Checks the arguments of a command line, and describes the first mistake. The parameter
    /// `words` does not include the program's name.
    pub(crate) fn wrong(&self, words: &[&str]) -> Option<String> {
        let (mut here, mut named) = (self, Vec::new());
        let (mut deepest, mut value) = (true, false);
        for word in words {
            if *word == "--" {
                return None;
            }
            if word.starts_with("--") {
                let flag = word.split('=').next().unwrap_or(word);
                let Some(takes) = here.flags.get(flag) else {
                    let known: Vec<&str> = here.flags.keys().map(String::as_str).collect();
                    return Some(unknown(&format!("flag of `{}`", named.join(" ")), flag, &known));
                };
                value = *takes && !word.contains('=');
                continue;
            }
            let after_flag = std::mem::take(&mut value);
            if let Some(next) = here.below.get(*word) {
                (here, deepest) = (next, true);
                named.push(*word);
                continue;
            }
            if after_flag || word.starts_with('-') {
                continue;
            }
            let plain = word.chars().all(|c| c.is_ascii_lowercase() || c == '-');
            if deepest && plain && !here.below.is_empty() {
                let known: Vec<&str> = here.below.keys().map(String::as_str).collect();
                return Some(unknown("subcommand", word, &known));
            }
            deepest = false;
        }
        None
    }
}

fn quoted<'a>(line: &'a str, name: &str) -> Option<&'a str> {
    line.strip_prefix(name)?.strip_circumfix('"', '"')
}

/// The message for a word that is not in `known`.
pub(crate) fn unknown(what: &str, word: &str, known: &[&str]) -> String {
    match problem::nearest(word, known) {
        Some(near) => {
            format!("the text names {word}, but there is no such {what}; did you mean {near}?")
        }
        None => format!("the text names {word}, but there is no such {what}"),
    }
}
