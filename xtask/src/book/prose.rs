//! Checks that the commands and flags in a chapter's prose exist.
//!
//! Only text in backticks is checked: commands of `quorate` and `cargo xtask`, their subcommands,
//! and flags. A page that mentions a flag must also mention a command that has this flag. The
//! flag's name alone is ambiguous, because several commands can have flags with the same name.

use pulldown_cmark::{Event, Parser};

use super::verbs::{HELP, Named, Verbs, unknown};
use chapters::document::Chapter;
use chapters::document::block::Action;
use chapters::document::problem::{At, Problem};
use lab::project::AGENT;

/// The command that starts the toolkit, which is this program (xtask).
const TOOLKIT: &str = "cargo xtask";

/// The subcommands and flags of `cargo xtask` (the toolkit) and of `quorate` (the agent).
#[derive(Clone, Debug)]
pub(crate) struct Programs {
    toolkit: Verbs,
    agent: Verbs,
}

impl Programs {
    /// Combines the subcommands and flags of `cargo xtask` and of `quorate`.
    pub(crate) fn new(toolkit: Verbs, agent: Verbs) -> Programs {
        Programs { toolkit, agent }
    }

    fn each(&self) -> [(&'static str, &Verbs); 2] {
        [(TOOLKIT, &self.toolkit), (AGENT, &self.agent)]
    }

    /// Lists each subcommand in these command lines, together with its parent commands.
    fn named<'a>(&self, commands: impl Iterator<Item = &'a str>) -> Vec<Named<'_>> {
        let parts = commands.flat_map(|command| command.split(['|', '&', ';', '(', '\n']));
        let verbs = |part: &str| {
            // The program name is not always the first word. It can follow variable assignments, or
            // a wrapper such as `cluster exec`.
            let part = format!(" {part}");
            let after = |name: &str| {
                let rest = part.split_once(&format!(" {name}")).map(|(_, rest)| rest.to_owned());
                rest.filter(|rest| starts(rest))
            };
            let each = self.each().into_iter();
            let found = each.filter_map(|(name, program)| Some(program.named(name, &after(name)?)));
            found.flatten().collect::<Vec<_>>()
        };
        parts.flat_map(verbs).collect()
    }

    /// Checks one inline code span that may contain a command or a flag. Returns an error message
    /// if the command or flag is wrong. The parameter `named` lists the subcommands that the page
    /// mentions.
    fn judge(&self, code: &str, named: &[Named<'_>]) -> Option<String> {
        for (name, program) in self.each() {
            let Some(rest) = code.strip_prefix(name).filter(|rest| starts(rest)) else { continue };
            let words: Vec<&str> = rest.split_whitespace().collect();
            // The command after `--` runs in a node. Check it too, because it may be a `quorate`
            // command.
            let inner = words.iter().position(|word| *word == "--");
            let inner = inner.and_then(|at| self.judge(&words.get(at + 1..)?.join(" "), named));
            return program.wrong(&words).or(inner);
        }
        if let Some(whole) = self.shortened(code).or_else(|| alone(code, named)) {
            return Some(format!("`{code}` is not a full command; write `{whole}`"));
        }
        let flag = code.split([' ', '=']).next().filter(|word| word.starts_with("--"))?;
        if flag.len() < 3
            || flag == HELP
            || named.iter().any(|one| one.verbs.flags.contains_key(flag))
        {
            return None;
        }
        if self.each().iter().any(|(_, program)| program.anywhere(flag)) {
            // The flag exists, but only for commands that the page does not mention. Report an
            // error, because the page may be outdated. For example, suppose that a command's flag
            // `--old` was renamed to `--new`, but the page still says `--old`. If an unrelated
            // command also has a flag `--old`, accepting that flag would hide the mistake.
            return Some(format!(
                "the text names {flag}, but no command on this page has this flag; write it with \
                 its command"
            ));
        }
        let known: Vec<&str> =
            self.each().into_iter().flat_map(|(_, program)| program.all_flags()).collect();
        Some(unknown("flag", flag, &known))
    }

    /// Detects a command that lacks the program name, such as `cluster size 3`. Returns the full
    /// form for the error message, here `quorate cluster size 3`.
    ///
    /// This module recognises a command by its program name. A command without the program name
    /// would escape the check, and could become outdated unnoticed. So chapters must always include
    /// the program name.
    fn shortened(&self, code: &str) -> Option<String> {
        let mut words = code.split_whitespace();
        let (verb, next) = (words.next()?, words.next()?);
        self.each().into_iter().rev().find_map(|(name, program)| {
            let above = program.above(verb, next)?.into_iter();
            let words = std::iter::once(name).chain(above).chain([code]);
            Some(words.collect::<Vec<_>>().join(" "))
        })
    }
}

/// Detects a subcommand whose parent commands were left out. For example, suppose that a page
/// mentions `size` alone, and also mentions `quorate cluster size`. The function then returns
/// `quorate cluster size` for the error message.
fn alone(code: &str, named: &[Named<'_>]) -> Option<String> {
    let verb = |one: &&Named<'_>| {
        let above = one.command.strip_suffix(code).unwrap_or_default();
        above.ends_with(' ') && above != "cargo "
    };
    named.iter().find(verb).map(|one| one.command.clone())
}

/// Whether `rest`, the text after a program name, is empty or starts with a space. For example,
/// this is true for `quorate run`, but false for `quorate.service`.
fn starts(rest: &str) -> bool {
    rest.is_empty() || rest.starts_with(' ')
}

/// Reports unknown commands and flags in a chapter's prose.
pub(crate) fn check(chapter: &Chapter, programs: &Programs) -> Vec<Problem> {
    let codes = codes(chapter);
    let blocks = chapter.blocks.iter();
    let consoles = blocks.filter_map(|block| match &block.action {
        Action::Console(console) => Some(console),
        _ => None,
    });
    let typed = consoles.flat_map(|console| &console.steps).map(|step| step.command.as_str());
    let named = programs.named(codes.iter().map(|(_, code)| code.as_str()).chain(typed));
    let wrong = |(at, code): &(At, String)| {
        let what = programs.judge(code, &named)?;
        Some(Problem::new(at.clone(), what))
    };
    codes.iter().filter_map(wrong).collect()
}

/// All inline code spans in the chapter's prose, each with its file and line.
fn codes(chapter: &Chapter) -> Vec<(At, String)> {
    let text = chapter.prose().join("\n");
    spans(&text).map(|(line, code)| (chapter.source.at(line), code)).collect()
}

/// All inline code spans of a text, each with the index of its line.
fn spans(text: &str) -> impl Iterator<Item = (usize, String)> {
    Parser::new(text).into_offset_iter().filter_map(|(event, range)| {
        let Event::Code(code) = event else { return None };
        Some((text[..range.start].matches('\n').count(), code.to_string()))
    })
}

/// Reports unknown commands in a document outside the book. Only whole commands count there,
/// because a flag alone may be that of another program.
pub(crate) fn check_document(path: &str, text: &str, programs: &Programs) -> Vec<Problem> {
    let wrong = |(line, code): (usize, String)| {
        [TOOLKIT, AGENT].iter().find(|name| code.strip_prefix(**name).is_some_and(starts))?;
        Some(Problem::new(At { file: path.into(), line: line + 1 }, programs.judge(&code, &[])?))
    };
    spans(text).filter_map(wrong).collect()
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use chapters::project::{Project, documents};

    fn chapter(text: &str) -> Result<Chapter, Vec<Problem>> {
        let text = format!("<!-- quorate: nodes = 3 -->\n{text}");
        chapters::document::directives::read("c.md", &text, &|_| {
            Err(std::io::ErrorKind::NotFound.into())
        })
    }

    const COMPLETIONS: &str = r#"
            ",$1")
                cmd="quorate"
                ;;
            quorate,cluster)
                cmd="quorate__subcmd__cluster"
                ;;
            quorate,run)
                cmd="quorate__subcmd__run"
                ;;
            quorate__subcmd__cluster,size)
                cmd="quorate__subcmd__cluster__subcmd__size"
                ;;
        quorate__subcmd__cluster__subcmd__size)
            opts="-h --no-wait --help [N]"
            ;;
            quorate__subcmd__run,yaml)
                cmd="quorate__subcmd__run__subcmd__yaml"
                ;;
        quorate__subcmd__run)
            opts="-h --hostname --help yaml empty"
                --hostname)
                    ;;
            ;;
    "#;

    fn programs() -> Programs {
        let toolkit = clap::Command::new("xtask").subcommand(
            clap::Command::new("cluster")
                .arg(clap::Arg::new("name").long("name").global(true))
                .subcommand(clap::Command::new("up").arg(clap::Arg::new("n").long("nodes")))
                .subcommand(clap::Command::new("gc").arg(clap::Arg::new("w").long("no-wait"))),
        );
        Programs::new(Verbs::of_command(&toolkit), Verbs::of_completions(AGENT, COMPLETIONS))
    }

    #[test]
    fn unknown_commands_and_flags_in_text_are_reported() {
        let text = "# T\n\nSay `cargo xtask cluster up --nodes 3 --name x`, or\n`cargo xtask \
            cluster upp`, `--nodes`, `--node`,\n`quorate run --hostname h1 yaml FILE`, `quorate \
            cluster sizes`,\n`quorate cluster size 3 --no-wait`, `quorate run --hostnam h1`, \
            `quorate`, `quorate-x y`.\n`cargo xtask cluster up -- quorate runn`\n`cluster size \
            3`, `run FILE`,\n`quorate run --hostname h1 yamll FILE`\n";
        let chapter = chapter(text).expect("a chapter");
        let seen: Vec<String> =
            check(&chapter, &programs()).iter().map(ToString::to_string).collect();
        let parts = [
            ":5: the text names upp, but there is no such subcommand; did you mean up?",
            ":5: the text names --node, but there is no such flag; did you mean --nodes?",
            ":6: the text names sizes, but there is no such subcommand; did you mean size?",
            ":7: the text names --hostnam, but there is no such flag of `run`; did you mean \
             --hostname?",
            ":8: the text names runn, but there is no such subcommand; did you mean run?",
            "`cluster size 3` is not a full command; write `quorate cluster size 3`",
            ":10: the text names yamll, but there is no such subcommand; did you mean yaml?",
        ];
        assert_eq!(seen.len(), parts.len(), "{seen:#?}");
        for (text, part) in seen.iter().zip(parts) {
            assert!(text.ends_with(part), "{text} is not {part}");
        }
    }

    #[test]
    fn nested_subcommand_needs_its_program_name() {
        let text = "`cargo xtask cluster up`: `up --nodes 3`, `up`, `gc`, `cluster gc`\n";
        let chapter = chapter(text).expect("a chapter");
        let seen: Vec<String> =
            check(&chapter, &programs()).iter().map(ToString::to_string).collect();
        let wanted = [
            ("up --nodes 3", "cargo xtask cluster up --nodes 3"),
            ("up", "cargo xtask cluster up"),
            ("cluster gc", "cargo xtask cluster gc"),
        ];
        assert_eq!(seen.len(), wanted.len(), "{seen:#?}");
        for (seen, (short, whole)) in seen.iter().zip(wanted) {
            assert!(seen.ends_with(&format!("`{short}` is not a full command; write `{whole}`")));
        }
    }

    #[test]
    fn ambiguous_flag_needs_its_command_on_the_page() {
        let seen = |text: &str| -> Vec<String> {
            let chapter = chapter(&format!("# T\n\n{text}\n")).expect("a chapter");
            check(&chapter, &programs()).iter().map(ToString::to_string).collect()
        };
        let fence = |command: &str| format!("`--no-wait` is of\n\n```console\n$ {command}\n```");
        for text in [
            "`quorate cluster size 3`: `--no-wait` does not wait",
            "`cargo xtask cluster gc` has `--no-wait=x`, and `size` is a word",
            &fence("x | quorate cluster size 3"),
            "`quorate run`, `cargo xtask cluster up`: `--nodes`, `--hostname` and `--help`",
            &fence("QUORATE_X=1 quorate cluster size 3"),
        ] {
            assert_eq!(seen(text), Vec::<String>::new(), "{text}");
        }
        // Each test page below mentions `--no-wait`, but shows no command that accepts this flag.
        // The check must report each page, even though some other command has the flag.
        let ends =
            "--no-wait, but no command on this page has this flag; write it with its command";
        for text in
            ["`--no-wait` is of `quorate run`", "`--no-wait`", &fence("quorate cluster status")]
        {
            let seen = seen(text);
            assert!(seen.len() == 1 && seen[0].ends_with(ends), "{text}: {seen:?}");
        }
    }

    /// Returns a copy of `program` with one subcommand or flag renamed: `word` gets the suffix
    /// `-x`. The parameter `above` lists the parent commands of `word`.
    fn renamed(program: &Verbs, above: &[&str], word: &str) -> Verbs {
        let mut program = program.clone();
        let mut here = &mut program;
        for verb in above {
            here = here.below.get_mut(*verb).expect("a verb");
        }
        let (verb, flag) = (here.below.remove(word), here.flags.remove(word));
        assert!(verb.is_some() || flag.is_some(), "{word}");
        here.below.extend(verb.map(|verb| (format!("{word}-x"), verb)));
        here.flags.extend(flag.map(|value| (format!("{word}-x"), value)));
        program
    }

    /// Renames each subcommand and flag mentioned in the book, one at a time. Asserts that the
    /// prose check then reports the old name. Returns the number of renames.
    fn each_renamed(name: &str, program: &Verbs, with: &dyn Fn(Verbs) -> Programs) -> usize {
        let pages = documents::all(&Project::own().unwrap()).expect("the book is read");
        let codes = pages.iter().flat_map(|page| codes(&page.chapter));
        let mut count = 0;
        for (at, code) in codes {
            let Some(rest) = code.strip_prefix(name).filter(|rest| starts(rest)) else { continue };
            let (mut here, mut above) = (program, Vec::new());
            for word in rest.split_whitespace().take_while(|word| *word != "--") {
                let next = here.below.get(word);
                if next.is_none() && !here.flags.contains_key(word) || word == HELP {
                    continue;
                }
                let message = with(renamed(program, &above, word)).judge(&code, &[]);
                assert!(
                    message.is_some_and(|message| message.contains(word)),
                    "{at}: `{code}`, {word}"
                );
                count += 1;
                if let Some(next) = next {
                    above.push(word);
                    here = next;
                }
            }
        }
        count
    }

    #[test]
    fn renamed_toolkit_command_is_found_in_prose() {
        let toolkit = Verbs::of_command(&crate::Cli::command());
        let with = |toolkit| Programs::new(toolkit, Verbs::default());
        let count = each_renamed(TOOLKIT, &toolkit, &with);
        assert!(count >= 20, "{count} words");
    }

    #[test]
    #[ignore = "needs the agent of another package"]
    fn renamed_agent_command_is_found_in_prose() {
        let agent = crate::book::agent_verbs().expect("an agent");
        let toolkit = crate::book::toolkit_verbs(&crate::Cli::command()).expect("a toolkit");
        let programs = Programs::new(toolkit, agent.clone());
        let pages = documents::all(&Project::own().unwrap()).expect("the book is read");
        let wrong: Vec<Problem> =
            pages.iter().flat_map(|page| check(&page.chapter, &programs)).collect();
        assert!(wrong.is_empty(), "{wrong:#?}");
        let with = |agent| Programs::new(Verbs::default(), agent);
        let count = each_renamed(AGENT, &agent, &with);
        assert!(count >= 30, "{count} words");
    }

    #[test]
    fn only_whole_commands_count_outside_the_book() {
        let found = check_document("a.md", "`--locked`\n`quorate runn`", &programs());
        let expected =
            "a.md:2: the text names runn, but there is no such subcommand; did you mean run?";
        assert_eq!(Vec::from_iter(found.iter().map(ToString::to_string)), [expected]);
    }
}
