//! Names the key to change after a command has failed.

use crate::document::markup::client_prompt;
use crate::document::{Chapter, Console, Role, values};
use crate::record::StepRecord;
use lab::surroundings::Hint;

/// What programs print if they cannot look up a name. They share no exit code for that.
const LOOKUP_FAILURES: [&str; 5] = [
    "Could not resolve",
    "Temporary failure resolving",
    "Temporary failure in name resolution",
    "Name or service not known",
    "bad address",
];
/// What `ip`, `nft` and `iptables` print without network rights.
const NETWORK_REFUSALS: [&str; 3] = [
    "RTNETLINK answers: Operation not permitted",
    "initialization failed: Operation not permitted",
    "(you must be root)",
];

/// What programs print when they ask for input, and have no terminal.
const QUESTIONS: [&str; 7] = [
    "assword:",
    "assword for ",
    "read password",
    "pass phrase",
    "terminal is required",
    "not a terminal",
    "Inappropriate ioctl",
];

/// How to expect the exit code in `got`. `is_last` says whether this is the last command of its
/// block.
fn how_to_expect(console: &Console, got: &StepRecord, is_last: bool) -> String {
    let code = got.exit;
    let last = console.steps.iter().rfind(|step| step.role != Role::Output);
    let declared = last.map_or(Some(0), |last| last.exit);
    let has_exit = declared != Some(0);
    let is_transcript = console.page.announced_failure.is_some();

    let step = if is_transcript && code != 0 && declared.is_none_or(|declared| declared == code) {
        "show the command's error below it, or add `|| true`; `exit` allows only one silent failure"
            .to_owned()
    } else if has_exit && code == 0 {
        "remove `exit` from the block".to_owned()
    } else if has_exit && (is_last || is_transcript) {
        format!("change the block's `exit` to exit={code}")
    } else if is_last {
        format!("add exit={code} to the block")
    } else if has_exit {
        format!("add `|| true`, or give each command its code, as in exit={code},0")
    } else {
        format!(
            "add exit={code} to the block's directive, or give each command its code, as in \
             exit={code},0"
        )
    };
    format!("if this exit code is right, {step}")
}

/// The next step after the unexpected exit code in `got`.
pub(super) fn after_failure(
    chapter: &Chapter,
    console: &Console,
    got: &StepRecord,
    is_last: bool,
) -> String {
    let expect = how_to_expect(console, got, is_last);
    let Some(machines) = &chapter.header.machines else { return expect };
    let has_printed = |sign: &str| got.lines.iter().any(|line| line.contains(sign));
    let has_prompt = got.command.split(' ').next().is_some_and(|it| it.ends_with(['#', '$']));
    let has_placeholder = values::placeholders(&got.command)
        .any(|it| !chapter.header.values.has(it) && has_printed("No such file"));
    if client_prompt(&got.command).is_some() {
        "mark the session of a client with `run into=COMMAND prompt='REGEX'`".to_owned()
    } else if has_prompt || has_placeholder || has_printed("bash: syntax error") {
        "give a placeholder its value with `values` in the header, name another prompt with \
         `run prompt='REGEX'`, or mark the block with `skip`"
            .to_owned()
    } else if got.exit == 127 {
        let program = got.lines.iter().find_map(|line| {
            let rest =
                line.strip_suffix(": command not found").or(line.strip_suffix(": not found"));
            Some(format!("`{}`", rest?.rsplit(": ").next()?))
        });
        let program = program.unwrap_or_else(|| "a program".to_owned());
        let place = if machines.image.is_some() {
            "it to the `image`"
        } else {
            "its package to `packages`, or its file to `programs`"
        };
        let elsewhere = if machines.offered.is_empty() {
            ""
        } else {
            "check that the page installs it on this one, or else "
        };
        format!("{program} is not on this node; {elsewhere}add {place}")
    } else if let Some(package) = unknown_package(got) {
        format!(
            "the node's repository lacks `{package}`; correct the name, or add it to `packages`"
        )
    } else if console.answers.is_empty() && QUESTIONS.into_iter().any(has_printed) {
        "if the command asks a question, add what a reader types, like answers=secret".to_owned()
    } else if !machines.internet && LOOKUP_FAILURES.into_iter().any(has_printed) {
        format!(
            "the nodes reach only each other, unless the header has `internet = true`; {expect}"
        )
    } else if has_printed("annot assign requested address") {
        "the node lacks this address; give it one with `hosts` in the header".to_owned()
    } else if !machines.ssh && has_printed("port 22: Connection refused") {
        "no ssh server runs on the nodes; add `ssh = true` to the header".to_owned()
    } else if !machines.net_admin && NETWORK_REFUSALS.into_iter().any(has_printed) {
        "the node may not change its network; add `net_admin = true` to the header".to_owned()
    } else if !machines.systemd && got.command.contains("systemctl") {
        "systemd does not run on this node; add `systemd = true` to the header".to_owned()
    } else if !console.answers.is_empty() {
        format!("check the block's `answers`, and the steps before it; {expect}")
    } else {
        expect
    }
}

/// The package that apt could not find.
fn unknown_package(got: &StepRecord) -> Option<&str> {
    got.lines.iter().find_map(|line| {
        let without_candidate =
            || line.split_once("Package '")?.1.split_once("' has no installation");
        let located = line.split_once("Unable to locate package ").map(|(_, name)| name);
        located.or_else(|| Some(without_candidate()?.0))
    })
}

/// The command that accepts the new output of a chapter.
pub(crate) fn accept_command(chapter: &Chapter) -> String {
    // Outside a book, the name of a page is its path.
    if *chapter.name == *chapter.source.at(0).file {
        return format!("{} {}", Hint::Accept, lab::quoted(&chapter.name));
    }
    format!("{} --chapter {}", Hint::Accept, chapter.name)
}

pub(crate) fn accept_chapter(chapter: &Chapter) -> String {
    format!("accept with: {} --chapter {}", Hint::Accept, chapter.name)
}
