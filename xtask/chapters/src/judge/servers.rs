//! Decides whether a server has ended by its own fault, or because the text has ended it.

use crate::document::syntax::{self, Command};
use crate::document::{Action, Block, Chapter, Console, Mode, Place, Step};
use lab::{EventKind, Power};

/// The exit codes after SIGHUP, SIGINT, SIGKILL and SIGTERM, which come from another process.
pub(crate) const SIGNALLED: [i64; 4] = [129, 130, 137, 143];

/// A command with one of these words may ask a server to end, also on another node.
pub(crate) const REQUESTS: [&str; 12] = [
    "kill",
    "pkill",
    "killall",
    "stop",
    "shutdown",
    "quit",
    "leave",
    "halt",
    "terminate",
    "remove",
    "decommission",
    "signal",
];

/// These programs end by themselves, so their success is no masked failure.
const CLIENTS: [&str; 10] =
    ["sleep", "timeout", "nc", "ncat", "netcat", "socat", "curl", "wget", "ping", "tcpdump"];

/// So does a command that has only these programs.
const TOOLS: &str = "cat cd cp dd echo find gzip make mkdir mv printf rm rsync scp tar tee touch";

/// Whether a block ends all processes of a node.
pub(crate) fn clears(block: &Block, node: &String) -> bool {
    matches!(&block.action, Action::Event { event, .. }
        if matches!(event.kind, EventKind::Power(Power::Kill | Power::Stop | Power::Restart))
            && (event.nodes.is_empty() || event.nodes.contains(node)))
}

pub(crate) fn steps(block: &Block) -> &[Step] {
    match &block.action {
        Action::Console(console) if !matches!(console.mode, Mode::Stop { .. }) => &console.steps,
        _ => &[],
    }
}

pub(crate) fn has_request(step: &Step) -> bool {
    let command = Command::of(&step.command);
    // Only an argument of this program tells whether it stops a server.
    let arguments = command.calls().flatten().filter(|word| !word.ends_with("start-stop-daemon"));
    let mut words = arguments.flat_map(|word| word.split(|c: char| !c.is_alphabetic()));
    words.any(|word| REQUESTS.iter().any(|it| it.eq_ignore_ascii_case(word)))
}

/// Whether a command is meant to end.
pub(crate) fn is_client(step: &Step) -> bool {
    let command = Command::of(&step.command);
    let is_tool = |words: &[String]| TOOLS.split(' ').any(|it| it == syntax::program(words).0);
    command.runs_any(&CLIENTS) || command.calls().all(is_tool)
}

/// Whether one of these steps waits for the job that the first one starts.
pub(crate) fn is_awaited<'s>(steps: impl Iterator<Item = &'s Step>) -> bool {
    let mut jobs = 0;
    for command in steps.map(|step| Command::of(&step.command)) {
        jobs += usize::from(command.has_job());
        let waits = |words: &[String]| match syntax::program(words) {
            ("wait", [last]) if last.contains("$!") => jobs == 1,
            (program, _) => program == "wait" || program == "fg",
        };
        if command.calls().any(waits) {
            return true;
        }
    }
    false
}

/// Whether a server may end without a failure because of this block.
pub(crate) fn may_ask(block: &Block) -> bool {
    let is_stop = matches!(block.action, Action::Console(Console { mode: Mode::Stop { .. }, .. }));
    is_stop
        || block.place == Place::Host
        || matches!(block.action, Action::Event { .. })
        || steps(block).iter().any(has_request)
}

/// The step of a block that stops the background command with this name.
pub(crate) fn stop_of<'b>(block: &'b Block, name: &str) -> Option<&'b Step> {
    match &block.action {
        Action::Console(it @ Console { mode: Mode::Stop { name: own, .. }, .. }) if own == name => {
            it.steps.first()
        }
        _ => None,
    }
}

/// Whether a block may end the background commands of a node with a failure.
pub(crate) fn may_end(chapter: &Chapter, block: &Block, node: &String) -> bool {
    match &block.action {
        Action::Event { .. } => clears(block, node),
        Action::Console(console) if block.place.nodes(&chapter.header.names).contains(node) => {
            console.steps.iter().any(|step| Command::of(&step.command).signals())
        }
        _ => block.place == Place::Host,
    }
}
