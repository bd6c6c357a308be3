//! Names the key to change after a command of version 2 has failed.

use crate::document::markup::client_prompt;
use crate::document::{Chapter, values};
use crate::record::StepRecord;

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

/// The next step after the unexpected exit code in `got`. `is_last` says whether this is the last
/// command of its block.
pub(super) fn after_failure(chapter: &Chapter, got: &StepRecord, is_last: bool) -> String {
    let expect = match is_last {
        true => format!("if this exit code is right, add exit={} to the block", got.exit),
        false if chapter.header.dialect.has_marks => {
            format!(
                "if this exit code is right, mark the block with `run exit={}`; in a script \
                 without prompts, only the last command may fail",
                got.exit
            )
        }
        false => {
            format!("if this exit code is right, add the line `? {}` after the output", got.exit)
        }
    };
    let Some(machines) = &chapter.header.machines else { return expect };
    let has_printed = |sign: &str| got.lines.iter().any(|line| line.contains(sign));
    let has_prompt = got.command.split(' ').next().is_some_and(|it| it.ends_with(['#', '$']));
    let has_placeholder = values::placeholders(&got.command)
        .any(|it| !chapter.header.values.has(it) && has_printed("No such file"));
    if chapter.header.dialect.has_marks && client_prompt(&got.command).is_some() {
        "mark the session of a client with `run into=COMMAND prompt='REGEX'`".to_owned()
    } else if chapter.header.dialect.has_marks
        && (has_prompt || has_placeholder || has_printed("bash: syntax error"))
    {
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
        } else if chapter.header.dialect.has_marks {
            "its package to `packages`, or its file to `programs`"
        } else {
            "its package to `packages`"
        };
        format!("{program} is not on this node; add {place}")
    } else if !machines.internet && LOOKUP_FAILURES.into_iter().any(has_printed) {
        format!(
            "the nodes reach only each other, unless the header has `internet = true`; {expect}"
        )
    } else if !machines.ssh && has_printed("port 22: Connection refused") {
        "no ssh server runs on the nodes; add `ssh = true` to the header".to_owned()
    } else if !machines.net_admin && NETWORK_REFUSALS.into_iter().any(has_printed) {
        "the node may not change its network; add `net_admin = true` to the header".to_owned()
    } else if !machines.systemd && got.command.contains("systemctl") {
        "systemd does not run on this node; add `systemd = true` to the header".to_owned()
    } else {
        expect
    }
}
