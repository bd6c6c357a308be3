//! Finds the pages that pass although they only show that their servers have started, or although
//! their readers would lack a package.

use std::sync::LazyLock;

use regex::Regex;

use super::servers::{is_client, steps};
use crate::document::directives;
use crate::document::syntax::{self, Command};
use crate::document::{Action, Block, Chapter, Mode, Problem, Role, Step};
use crate::record::StepPlace;

const ADVICE: &str =
    "test the result in a hidden block: `setup`, and then `expect` with its output";

/// These programs only tell that a server has started.
const STATUS_PROGRAMS: [&str; 6] = ["systemctl", "service", "journalctl", "ps", "pgrep", "pidof"];

/// One note for each set of nodes on which nothing is compared after the last server has started.
/// `daemons` holds the commands that have left a process behind.
pub(crate) fn notes(chapter: &Chapter, daemons: &[StepPlace]) -> Vec<Problem> {
    let mut notes = Vec::new();
    if chapter.header.machines.is_none() {
        return notes;
    }
    let own_file = chapter.source.at(0).file;

    let blocks = Vec::from_iter(chapter.blocks.iter().enumerate());
    for part in
        blocks.split(|(_, block)| matches!(block.action, Action::Event { is_reset: true, .. }))
    {
        let mut last_start = None;
        let mut last_comparison = None;
        for (index, block) in part {
            let Some(console) = block.console() else { continue };
            let mut last_use = None;
            for step in &console.steps {
                let place = (*index, step.line);
                if daemons.contains(&place) || starts_server(block, step) {
                    last_start = Some(place);
                }

                // The output of a whole block counts for the last command that may use a server.
                let is_use = !Command::of(&step.command).runs_any(&STATUS_PROGRAMS);
                if is_use && step.role != Role::Output {
                    last_use = Some(place);
                }
                if console.compares(step) && (is_use || step.role == Role::Output) {
                    last_comparison = last_comparison.max(last_use);
                }
            }
        }

        // What a server prints at its start does not show that it works.
        let is_own = |block: &Block| block.at.file == own_file;
        let last_own = part.iter().rfind(|(_, block)| is_own(block) && !steps(block).is_empty());
        match (last_start, last_own) {
            (_, None) => {}
            (Some((index, line)), Some((_, last))) if last_comparison <= last_start => {
                let start = chapter.source.at(line);
                notes.push(if is_own(&chapter.blocks[index]) {
                    let text = "nothing is compared after this server has started";
                    Problem::new(start, format!("{text}; {ADVICE}"))
                } else {
                    let text =
                        format!("nothing is compared after the server at {start} has started");
                    Problem::new(last.at.clone(), format!("{text}; {ADVICE}"))
                });
            }
            (None, Some((_, last))) if last_comparison.is_none() => {
                let text = format!("nothing is compared up to this last block; {ADVICE}");
                notes.push(Problem::new(last.at.clone(), text));
            }
            _ => {}
        }
    }
    notes
}

/// Names the packages that only the header installs. A text that never shows apt is taken to leave
/// the installation to its readers, and gets no note.
pub(crate) fn package_note(chapter: &Chapter) -> Option<Problem> {
    static APT: LazyLock<Regex> = LazyLock::new(|| {
        let call = r"\bapt(?:-get|itude)?(?: +-\S+)* +(?:install|update)\b";
        Regex::new(&format!(r"{call}((?:\\\n|.)*)")).expect("a constant")
    });
    let machines = chapter.header.machines.as_ref()?;

    // Such commands are usually skipped, or stand in a sentence, so the blocks do not have them.
    let mut lines = chapter.source.lines.clone();
    let whole = lines.join("\n");
    for block in chapter.blocks.iter().filter(|block| block.hide) {
        lines[block.span.0..=block.span.1].fill(String::new());
    }
    if !APT.is_match(&lines.join("\n")) {
        return None;
    }
    let is_separator = |c: char| !c.is_ascii_alphanumeric() && !"+-.".contains(c);
    let mut installed = Vec::new();
    for call in APT.captures_iter(&whole) {
        installed.extend(call.get(1)?.as_str().split(is_separator));
    }

    // Shared settings and earlier pages may bring packages that this page does not need.
    let (keys, at) = directives::keys_of(&chapter.source).ok()??;
    let own = keys.get("packages")?.as_array()?;
    let mut missing = Vec::new();
    for name in &machines.packages {
        let is_own = own.iter().any(|item| item.as_str() == Some(name));
        if is_own && !installed.contains(&name.as_str()) {
            missing.push(name.as_str());
        }
    }
    if missing.is_empty() {
        return None;
    }

    let names = missing.join(" ");
    let text = format!(
        "the text uses apt, but only the header installs `{names}`; show readers `apt install \
         {names}`, or put that into a hidden block if they do not need it"
    );
    Some(Problem::new(at, text))
}

/// Whether the text shows that a step starts a server, or gives it a new configuration.
fn starts_server(block: &Block, step: &Step) -> bool {
    let command = Command::of(&step.command);
    let is_background = block.console().is_some_and(|console| {
        matches!(console.mode, Mode::Start(_)) && console.steps.last() == Some(step)
    });
    if is_background || command.has_job() {
        return !is_client(step);
    }

    command.calls().any(|words| {
        let (program, arguments) = syntax::program(words);
        let has = |verbs: &[&str]| arguments.iter().any(|word| verbs.contains(&word.as_str()));
        let is_manager = ["systemctl", "service", "ssh"].contains(&program)
            || words.iter().any(|word| word.starts_with("/etc/init.d/"));
        let starts = has(&["start", "restart", "reload", "reload-or-restart"])
            || (has(&["enable"]) && has(&["--now"]));
        program == "systemd-run" || (is_manager && starts)
    })
}

#[cfg(test)]
mod tests {

    use super::*;

    /// The lines with a note, in a page in which `|` is a line break. The header is line 1.
    fn lines(text: &str, daemons: &[StepPlace]) -> Vec<usize> {
        let text = format!("<!-- quorate: nodes = 2 -->\n{}\n", text.replace('|', "\n"));
        let page =
            crate::document::directives::read("p.md", &text, &|_| Ok(String::new())).unwrap();
        notes(&page, daemons).iter().map(|note| note.at.line).collect()
    }

    #[test]
    fn package_that_only_the_header_installs_is_named() {
        let skipped = "<!-- quorate: skip 'a' -->|```console";
        for (text, expected) in [
            (format!("{skipped}|$ sudo apt install -y nginx|```"), Some("jq")),
            (format!("{skipped}|root@a:~# apt-get update|```"), Some("nginx jq")),
            (format!("{skipped}|$ apt-get -y install nginx-doc \\|  jq=1.7|```"), Some("nginx")),
            ("Run `apt install nginx`.|<!-- quorate: setup|apt install jq|-->".to_owned(), None),
            ("<!-- quorate: setup|apt install jq|-->".to_owned(), None),
            ("You need nginx.".to_owned(), None),
        ] {
            let text = format!("<!-- quorate: packages = ['nginx', 'jq'] -->|{text}|");
            let read = |path: &str| match path {
                directives::shared::FILE => Ok("packages = ['git']".to_owned()),
                _ => Err(std::io::ErrorKind::NotFound.into()),
            };
            let page = directives::read("p.md", &text.replace('|', "\n"), &read).unwrap();
            let note = package_note(&page);
            let names = note.as_ref().and_then(|note| note.message.split('`').nth(1));
            assert_eq!(names, expected, "{text}");
        }
    }

    #[test]
    fn page_must_compare_text_after_its_last_server() {
        let start = "```sh|sudo systemctl enable --now shop|```";
        let test = "```console|$ shop list|tea|```";
        for (text, expected) in [
            (start.to_owned(), &[3][..]),
            (format!("{test}|{start}"), &[7]),
            (format!("{start}|{test}"), &[]),
            (format!("{start}|```console|$ systemctl is-active shop|active|```"), &[3]),
            (format!("{start}|```sh|service shop status|```|<!-- quorate: expect|up|-->"), &[3]),
            (format!("{start}|{test}|```sh|service shop restart|```"), &[10]),
            (format!("{start}|```sh|shop list|```|<!-- quorate: expect [] -->"), &[3]),
            (format!("{start}|<!-- quorate: run node=all -->|```console|$ a|h1:|h2:|```"), &[3]),
            (format!("{start}|<!-- quorate: setup|shop list|-->|<!-- quorate: expect|a|-->"), &[]),
            (format!("{start}|<!-- quorate: skip 'a' -->|{test}"), &[3]),
            (format!("{start}|<!-- quorate: event reset -->|{start}|{test}"), &[3]),
            ("<!-- quorate: run bg=a -->|```console|$ shopd|ready|```".to_owned(), &[4]),
            (format!("{test}|```sh|shopd &|```"), &[7]),
            ("```sh|true|```".to_owned(), &[2]),
            (test.to_owned(), &[]),
        ] {
            assert_eq!(lines(&text, &[]), expected, "{text}");
        }
        assert_eq!(lines(&format!("{test}|```sh|nginx|```"), &[(1, 6)]), [7]);
    }
}
