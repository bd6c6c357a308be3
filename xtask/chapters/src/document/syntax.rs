//! Reads as much of the shell's syntax as it takes to find the end of a command, and its words.

use std::collections::{BTreeMap, VecDeque};

/// A program with its arguments. The words keep their quotes.
#[derive(Debug, Default)]
struct Call {
    words: Vec<String>,
    /// Whether a pipe or a redirection feeds it.
    has_input: bool,
}

/// A construct whose end is still to come.
#[derive(Debug)]
enum Open {
    /// `'`, in which a backslash is text.
    Literal,
    /// Other text within a word, up to this character.
    Quote(char),
    /// `$(`, with the word and the call that it interrupts.
    Substitution(String, Call),
    /// The elements of an array.
    List,
    /// Commands up to this word.
    Group(&'static str),
}

/// Commands that are joined by `|`.
#[derive(Debug)]
struct Pipeline {
    /// The position of each call. A loop or a group has none.
    elements: Vec<Option<usize>>,
    /// Whether a condition, a `!` or a `||` looks at its result.
    is_tested: bool,
}

/// What is not complete yet at one depth of groups and substitutions.
#[derive(Debug, Default)]
struct Level {
    elements: Vec<Option<usize>>,
    /// The number of pipelines before the current list of `&&` and `||`.
    list_start: usize,
    is_condition: bool,
    is_negated: bool,
}

/// Reads a command line by line.
#[derive(Debug, Default)]
pub(crate) struct Command {
    open: Vec<Open>,
    /// The last line of each here-document, and whether tabs may stand before it.
    documents: VecDeque<(String, bool)>,
    is_in_document: bool,
    has_backslash: bool,
    /// Whether the last token was one like `&&`.
    needs_more: bool,
    /// Whether the next word names the file of a redirection.
    is_target: bool,
    word: String,
    call: Call,
    calls: Vec<Call>,
    levels: BTreeMap<usize, Level>,
    pipelines: Vec<Pipeline>,
    has_job: bool,
}

/// What a command would have to say instead of opening a shell.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Login {
    User,
    Node,
}

impl Command {
    pub(crate) fn of(text: &str) -> Command {
        let mut command = Command::default();
        text.split('\n').for_each(|line| command.read(line));
        command
    }

    /// Whether a shell would ask for another line.
    pub(crate) fn is_open(&self) -> bool {
        self.has_backslash || self.needs_more || self.is_in_document || !self.open.is_empty()
    }

    pub(crate) fn read(&mut self, line: &str) {
        if self.is_in_document {
            let is_last = |(last, has_tabs): &(String, bool)| {
                last == if *has_tabs { line.trim_start_matches('\t') } else { line }
            };
            if self.documents.front().is_some_and(is_last) {
                self.documents.pop_front();
            }
            self.is_in_document = !self.documents.is_empty();
            return;
        }
        self.has_backslash = false;
        let mut rest = line;
        while let Some(first) = rest.chars().next() {
            rest = &rest[self.token(first, rest)..];
        }
        if !self.has_backslash && !matches!(self.open.last(), Some(Open::Literal | Open::Quote(_)))
        {
            self.end_word();
            self.needs_more |= self.call.words.first().is_some_and(|word| word == "function");
            let call = self.end_call();
            if !self.needs_more {
                self.join(call, b";");
            }
            self.is_in_document = !self.documents.is_empty();
        }
    }

    /// Reads the start of `rest`, and returns its length.
    fn token(&mut self, first: char, rest: &str) -> usize {
        let mut length = first.len_utf8();
        let second = rest[length..].chars().next();
        match (self.open.last(), first, second) {
            (Some(Open::Literal), '\'', _) => drop(self.open.pop()),
            (Some(Open::Literal), ..) => {}
            (_, '\\', None) => {
                self.has_backslash = true;
                return 1;
            }
            (_, '\\', Some(next)) => length += next.len_utf8(),
            (Some(Open::Quote(end)), ..) if *end == first => drop(self.open.pop()),
            (Some(Open::Quote('\'' | '`')), ..) => {}
            (_, '$', Some('(')) => {
                if rest.starts_with("$((") {
                    self.open.push(Open::Quote(')'));
                } else {
                    let (word, call) =
                        (std::mem::take(&mut self.word), std::mem::take(&mut self.call));
                    self.open.push(Open::Substitution(word + "$()", call));
                    return 2;
                }
                length = 2;
            }
            (_, '$', Some('{')) => self.open.push(Open::Quote('}')),
            (_, '"' | '`', _) => self.open.push(Open::Quote(first)),
            (_, '$', Some('[')) => self.open.push(Open::Quote(']')),
            (Some(Open::Quote(')') | Open::Group("]]")), '(', _) => {
                self.open.push(Open::Quote(')'))
            }
            (Some(Open::Quote('}' | ')')), '\'', _) => self.open.push(Open::Literal),
            (Some(Open::Quote(_)), ..) => {}
            (_, '(', Some('(')) => {
                self.end_word();
                self.open.push(Open::Quote(')'));
            }
            (_, '$', Some('\'')) => {
                self.open.push(Open::Quote('\''));
                length = 2;
            }
            (_, '\'', _) => self.open.push(Open::Literal),
            (_, '#', _) if self.word.is_empty() => return rest.len(),
            (_, '>', _) | (_, '&', Some('>')) => {
                if self.word.bytes().all(|byte| byte.is_ascii_digit()) {
                    self.word.clear();
                }
                self.end_word();
                self.is_target = true;
                return rest.len() - rest.trim_start_matches(['>', '&', '|']).len();
            }
            (_, ' ' | '\t' | ';' | '&' | '|' | '(' | ')' | '<', _) => return self.operator(rest),
            _ => {}
        }
        self.needs_more = false;
        self.word.push_str(&rest[..length]);
        length
    }

    fn operator(&mut self, rest: &str) -> usize {
        let is_array = self.word.ends_with('=');
        if rest.starts_with(')')
            && matches!(self.open.last(), Some(Open::Group("esac")))
            && self.word != "esac"
        {
            self.word.clear();
        }
        self.end_word();
        match rest.as_bytes() {
            [b' ' | b'\t', ..] => return 1,
            [b'<', ..] => return self.redirection(rest),
            [b'(', ..] => drop(self.end_call()),
            operator => {
                let call = self.end_call();
                self.join(call, operator);
            }
        }
        match rest.as_bytes() {
            [b'&', b'&', ..] | [b'|', b'|' | b'&', ..] | [b'(', b')', ..] => {
                self.needs_more = !(is_array && rest.starts_with('('));
                return 2;
            }
            [b'|', ..] => (self.needs_more, self.call.has_input) = (true, true),
            [b'(', ..] if is_array => self.open.push(Open::List),
            [b'(', ..] => self.open.push(Open::Group(")")),
            [b')', ..] => match self.open.pop() {
                Some(Open::Substitution(word, call)) => {
                    (self.word, self.call, self.needs_more) = (word, call, false);
                }
                Some(Open::Group(")") | Open::List) => {}
                // The bracket ends a pattern of `case`.
                other => self.open.extend(other),
            },
            _ => {}
        }
        1
    }

    fn redirection(&mut self, rest: &str) -> usize {
        self.call.has_input = true;
        let after = rest.trim_start_matches('<');
        if rest.len() - after.len() == 2 {
            let word = after.trim_prefix('-').trim_start();
            let mut is_quoted = false;
            let ends = |c| {
                is_quoted ^= c == '\'' || c == '"';
                !is_quoted && " \t;|&<>()".contains(c)
            };
            let last = word.split(ends).next().unwrap_or_default().replace(['\\', '\'', '"'], "");
            self.documents.push_back((last, after.starts_with('-')));
        }
        rest.len() - after.len()
    }

    fn end_word(&mut self) {
        let word = std::mem::take(&mut self.word);
        let is_first = self.call.words.is_empty();
        let is_end = matches!(self.open.last(), Some(Open::Group(end)) if *end == word);
        match word.as_str() {
            "" => {}
            _ if std::mem::take(&mut self.is_target)
                || matches!(self.open.last(), Some(Open::List)) => {}
            _ if is_end && (is_first || word == "]]") => {
                self.open.pop();
                self.call.words.clear();
            }
            "{" if is_first || self.call.words[0] == "function" => {
                self.open.push(Open::Group("}"));
                self.call.words.clear();
            }
            _ if !is_first => self.call.words.push(word),
            "else" | "time" => {}
            "!" => self.level().is_negated = true,
            "then" | "do" | "elif" => self.level().is_condition = word == "elif",
            "if" | "while" | "until" => {
                self.open.push(Open::Group(if word == "if" { "fi" } else { "done" }));
                self.level().is_condition = true;
            }
            other => {
                self.open.extend(match other {
                    "for" | "select" => Some(Open::Group("done")),
                    "case" => Some(Open::Group("esac")),
                    "[[" => Some(Open::Group("]]")),
                    _ => None,
                });
                self.call.words.push(word);
            }
        }
    }

    /// Returns the position of the call, if there was one.
    fn end_call(&mut self) -> Option<usize> {
        self.end_word();
        self.is_target = false;
        if self.call.words.is_empty() {
            return None;
        }
        self.calls.push(std::mem::take(&mut self.call));
        Some(self.calls.len() - 1)
    }

    /// The level at the current depth. Forgets the deeper ones, which have ended.
    fn level(&mut self) -> &mut Level {
        let depth = self.open.len();
        self.levels.retain(|other, _| *other <= depth);
        let list_start = self.levels.values().last().map_or(0, |outer| outer.list_start);
        self.levels.entry(depth).or_insert(Level { list_start, ..Level::default() })
    }

    /// Notes the operator after a call, or after a group.
    fn join(&mut self, call: Option<usize>, operator: &[u8]) {
        let is_or = operator.starts_with(b"||");
        self.level().elements.push(call);
        if operator.starts_with(b"|") && !is_or {
            return;
        }
        let elements = std::mem::take(&mut self.level().elements);
        let is_tested = self.levels.values().any(|it| it.is_condition || it.is_negated);
        self.level().is_negated = false;
        if elements.len() > 1 {
            self.pipelines.push(Pipeline { elements, is_tested });
        }
        if is_or {
            let start = self.level().list_start;
            self.pipelines[start..].iter_mut().for_each(|it| it.is_tested = true);
        } else if !operator.starts_with(b"&&") {
            self.has_job |= operator.starts_with(b"&");
            self.level().list_start = self.pipelines.len();
        }
    }

    /// The pipelines whose result nothing tests. Each element has its words, unless it is a loop
    /// or a group.
    pub(crate) fn untested_pipelines(&self) -> Vec<Vec<Option<&[String]>>> {
        let words = |call: &Option<usize>| call.map(|at| self.calls[at].words.as_slice());
        let untested = self.pipelines.iter().filter(|it| !it.is_tested);
        untested.map(|it| it.elements.iter().map(words).collect()).collect()
    }

    /// Whether a condition, a `!` or a `||` looks at a pipeline with this program.
    pub(crate) fn tests_pipeline_of(&self, name: &str) -> bool {
        let tested = self.pipelines.iter().filter(|it| it.is_tested);
        let mut calls = tested.flat_map(|it| it.elements.iter().flatten());
        calls.any(|at| program(&self.calls[*at].words).0 == name)
    }

    /// Whether the command starts a job with `&`.
    pub(crate) fn has_job(&self) -> bool {
        self.has_job
    }

    /// The words of each call.
    pub(crate) fn calls(&self) -> impl Iterator<Item = &[String]> {
        self.calls.iter().map(|call| call.words.as_slice())
    }

    /// Whether one of the calls starts one of these programs.
    pub(crate) fn runs_any(&self, programs: &[&str]) -> bool {
        self.calls().any(|words| programs.contains(&program(words).0))
    }

    /// The variables that the command sets, and does not pass to a program.
    pub(crate) fn assigned(&self) -> impl Iterator<Item = &str> {
        let alone = self.calls.iter().filter(|it| it.words.iter().all(|it| name(it).is_some()));
        alone.flat_map(|call| &call.words).filter_map(|word| name(word))
    }

    /// Whether the command sends a signal to a process that is no job of its own shell.
    pub(crate) fn signals(&self) -> bool {
        self.calls.iter().any(|Call { words, .. }| {
            words.iter().any(|word| matches!(word.as_str(), "kill" | "pkill" | "killall"))
                && !words
                    .iter()
                    .any(|word| word == "-0" || word.contains("$!") || word.starts_with('%'))
        })
    }

    /// Whether the command opens a shell for the commands after it. Without a terminal, that shell
    /// ends at once.
    pub(crate) fn login(&self) -> Option<Login> {
        self.calls.iter().filter(|call| !call.has_input).find_map(|call| login(&call.words))
    }
}

/// The name of the program that a call starts, and its arguments. Looks behind `sudo` and the like.
pub(crate) fn program(mut words: &[String]) -> (&str, &[String]) {
    while let Some((first, rest)) = words.split_first() {
        words = match first.as_str() {
            "sudo" | "doas" | "env" => flags(rest, "ugCDhpRTU").1,
            "exec" | "nohup" => rest,
            _ if name(first).is_some() => rest,
            _ => return (first.rsplit('/').next().unwrap_or(first), rest),
        };
    }
    ("", words)
}

/// The packages that a call installs with apt.
pub(crate) fn installed_packages(words: &[String]) -> impl Iterator<Item = &str> {
    let (name, arguments) = program(words);
    let is_apt = ["apt", "apt-get", "aptitude"].contains(&name);
    let names = arguments.iter().skip_while(move |word| !is_apt || *word != "install").skip(1);
    names.map(String::as_str).filter(|name| lab::package_name(name).is_ok())
}

/// The variable of a word like `A=1`.
fn name(word: &str) -> Option<&str> {
    let (name, _) = word.split_once('=')?;
    (!name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_'))
        .then_some(name)
}

fn login(mut words: &[String]) -> Option<Login> {
    let mut is_below_sudo = false;
    loop {
        let (program, rest) = words.split_first()?;
        words = rest;
        match program.rsplit('/').next()? {
            _ if name(program).is_some() || program == "exec" => {}
            "sudo" | "doas" => {
                let (letters, after) = flags(rest, "ugCDhpRTU");
                let is_shell = |word: &String| word == "--login" || word == "--shell";
                if after.is_empty() && (letters.contains(['i', 's']) || rest.iter().any(is_shell)) {
                    return Some(Login::User);
                }
                (words, is_below_sudo) = (after, true);
            }
            "su" | "runuser" | "newgrp" => {
                let (before, rest) = flags(rest, "sgGw");
                let (after, rest) = flags(rest.get(1..).unwrap_or_default(), "sgGw");
                let has_task = (before + &after).contains(['c', 'h', 'V'])
                    || words
                        .iter()
                        .any(|it| it.starts_with("--c") || it == "--help" || it == "--version");
                return (rest.is_empty() && !has_task).then_some(Login::User);
            }
            "bash" | "sh" | "zsh" if is_below_sudo => {
                let is_plain = |word: &String| matches!(word.as_str(), "-l" | "-i" | "--login");
                return rest.iter().all(is_plain).then_some(Login::User);
            }
            "ssh" => {
                const WITH_VALUE: &str = "BbcDEeFIiJLlmOoPpQRSWw";
                let (before, rest) = flags(rest, WITH_VALUE);
                let (after, rest) = flags(rest.get(1..)?, WITH_VALUE);
                let has_task = (before + &after).contains(['N', 'T', 'G', 'O', 'W']);
                return (rest.is_empty() && !has_task).then_some(Login::Node);
            }
            _ => return None,
        }
    }
}

/// The letters of the leading flags, and the words after them.
fn flags<'w>(mut words: &'w [String], with_value: &str) -> (String, &'w [String]) {
    let mut letters = String::new();
    while let Some(flag) = words.first().and_then(|word| word.strip_prefix('-')) {
        let mut takes_next = flag == "-user" || (flag == "-shell" && with_value.contains('s'));
        if !flag.starts_with('-') {
            let end = flag.find(|c| with_value.contains(c)).map(|at| at + 1);
            letters.push_str(&flag[..end.unwrap_or(flag.len())]);
            takes_next = end == Some(flag.len());
        }
        words = words.get(1 + usize::from(takes_next)..).unwrap_or_default();
    }
    (letters, words)
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn command_ends_with_its_last_line() {
        for text in [
            "a \\\n b",
            "a |\n# why\n b &&\n\n c ||\n d",
            "echo 'a\\'\"\n$(b \")\"\n)\" # it's",
            "echo $'a\\'\n' ${#b} $# a#b `c\n`",
            "cat <<A <<-'B C' |\nit's\nA\n\t(\n\tB C\nwc",
            "x=$(cat <<\\E\n)\nE\n)",
            "if a; then\n echo fi done\nelif b\nthen for i in if; do\n c; done; fi",
            "x=$(case $a in\n a|b) c;;\n (d) e;;\nesac)",
            "f()\n{ a }\n}",
            "function f {\n a=(\n b\n)\n}",
            "for ((i = 1 << 2; i; i--)); do\n echo $((1 << (i))) <<<a; done",
            "while [[ a\n && b ]]; do (c) done",
            "a=() b={c,d} find -exec e {} \\; 2>&1 <(f) &",
            "a && $()",
            "for((;;)); do\n{ a; }>b; done&>c",
            "function f\n{ a=(for if) b=${c//'\"'/} d=$[1<<2]; }",
            "case a in\n select) [[ a =~ ^(#|if) ]];; esac",
            "cat <<'E'OF\nEOF",
        ] {
            let mut command = Command::default();
            let open = Vec::from_iter(text.split('\n').map(|line| {
                command.read(line);
                command.is_open()
            }));
            assert_eq!(open.iter().position(|it| !it), Some(open.len() - 1), "{text}");
        }
    }

    #[test]
    fn pipeline_in_a_condition_is_tested() {
        for (text, expected) in [
            ("a | b |\n c", "a|b|c"),
            ("x=$(a | b); c | while d; do e; done | f", "a|b c|-|f"),
            ("if a | b; then c | d; elif e | f; then :; fi; g | h", "c|d g|h"),
            ("while a | b; do ! c | d; e | f; done", "e|f"),
            ("a | b; c | d && e || f | g", "a|b f|g"),
            ("{ a | b; } || c; x=$(d | e) || f", ""),
            ("for a in b; do c; done 2>&1 | d", "-|d"),
        ] {
            let command = Command::of(text);
            let first = |words: &Option<&[String]>| words.map_or("-".into(), |it| it[0].clone());
            let pipelines = command.untested_pipelines();
            let found = pipelines.iter().map(|it| Vec::from_iter(it.iter().map(first)).join("|"));
            assert_eq!(Vec::from_iter(found).join(" "), expected, "{text}");
        }
        assert!(Command::of("a & b").has_job() && !Command::of("a && b &>c 2>&1 |& d").has_job());
    }

    #[test]
    fn only_a_shell_without_a_command_is_a_login() {
        let user = "su|su - a|cd; sudo su -l a -s /bin/sh|sudo -iu a|sudo -s|sudo -u a bash|\
                    sudo --user a --login|A=1 /bin/su a 2>&1";
        let none = "su a -c id|su -c id|sudo -uinfo id|sudo -i id|sudo bash x|ssh a id|\
                    ssh -fNL 1 a|ssh -V|su a <x|echo su|sudo -l|a=(ssh b)";
        let node = "ssh a|ssh -i k a -p 2|sudo ssh -oA=N a";
        for (all, login) in [(user, Some(Login::User)), (none, None), (node, Some(Login::Node))] {
            for text in all.split('|') {
                assert_eq!(Command::of(text).login(), login, "{text}");
            }
        }
        assert_eq!(Command::of("echo id |\n su a").login(), None);
    }
}
