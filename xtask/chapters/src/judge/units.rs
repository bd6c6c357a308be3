//! Decides which units of systemd a text has started, and whether they work.
//!
//! A unit may crash until a later block starts its peers, or corrects its settings. So it is judged
//! as late as possible: at the end, or just before a block that may make it fail.
//!
//! A text may let a unit fail if it shows the failure, for example with `systemctl` or
//! `journalctl`.

use std::sync::LazyLock;
use std::time::Duration;

use regex::Regex;

use super::servers::{self, REQUESTS};
use crate::document::syntax::{self, Command};
use crate::document::{Action, Block, Chapter, Console, MaskedFailure, Mode, Role, Step};
use crate::record::Unit;

/// A unit must run this long after its start.
const UPTIME_AFTER_START: Duration = Duration::from_secs(2);

/// It must run this long after one crash, and twice as long after several.
const UPTIME_AFTER_CRASH: Duration = Duration::from_secs(5);

/// A unit that has crashed gets this time to reach that uptime.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(20);

/// A login or another unit starts these, and a container may lack the rights for them.
const OF_THE_SYSTEM: [&str; 5] = ["systemd-", "user@", "user-runtime-dir@", "modprobe@", "polkit."];

const STARTS: [&str; 6] =
    ["start", "restart", "reload", "reload-or-restart", "try-restart", "--now"];

/// What is known about a unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Health {
    Fine,
    Undecided,
    Failed,
    KeepsCrashing,
}

/// `uptime` is the age of the unit's last start, and `waited` the time since the first look.
pub(crate) fn health(unit: &Unit, uptime: Duration, waited: Duration) -> Health {
    let needed = UPTIME_AFTER_START.max(UPTIME_AFTER_CRASH * unit.restarts.min(2));
    let is_fine = if unit.awaits_restart {
        unit.result == "success"
    } else {
        unit.state == "inactive" || uptime >= needed
    };

    if unit.state == "failed" {
        Health::Failed
    } else if is_fine {
        Health::Fine
    } else if waited < RECOVERY_TIMEOUT {
        Health::Undecided
    } else {
        Health::KeepsCrashing
    }
}

/// Whether a block has started a unit, and has not ended it again. A script may have done so.
pub(crate) fn is_started_by(block: &Block, before: Option<&Unit>, unit: &Unit) -> bool {
    for call in calls(block).iter().rev() {
        let is_named = call.iter().any(|word| means(word, unit));
        if is_request(call) && (is_named || call.iter().any(|word| word == "kill")) {
            return false;
        }
        if is_named && is_for_systemd(call) && call.iter().any(|it| STARTS.contains(&it.as_str())) {
            return true;
        }
    }

    let is_new = before.is_none_or(|before| {
        let was_off = matches!(before.state.as_str(), "inactive" | "failed");
        before.invocation != unit.invocation && (was_off || unit.restarts <= before.restarts)
    });
    let is_of_system = unit.has_timer || OF_THE_SYSTEM.iter().any(|it| unit.name.starts_with(it));
    is_new && !unit.invocation.is_empty() && !is_of_system && unit.name.ends_with(".service")
}

/// Whether a block may end one of these units, so that the others may fail too.
pub(crate) fn may_disturb(block: &Block, units: &[&str]) -> bool {
    let ends_one = |call: &Vec<String>| {
        let is_named = call.iter().any(|word| units.iter().any(|unit| names(word, unit)));
        is_request(call) && (is_named || !is_for_systemd(call))
    };
    let is_stop = block.console().is_some_and(|it| matches!(it.mode, Mode::Stop { .. }));
    is_stop || matches!(block.action, Action::Event { .. }) || calls(block).iter().any(ends_one)
}

/// Whether the block at `index`, or a later one, shows or expects that a unit fails on this node.
pub(crate) fn may_fail(chapter: &Chapter, index: usize, node: &String, unit: &str) -> bool {
    static FAILURE: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r"(?i)\b(?:failed|failure|auto-restart|activating|exit-code)\b")
            .expect("a constant")
    });
    let has_name = |text: &str| words(text).any(|word| names(word, unit));
    let expects = |console: &Console, step: &Step| {
        let command = Vec::from_iter(words(&step.command).map(str::to_owned));
        let is_named = has_name(&step.command);
        let is_shown = |line: &String| FAILURE.is_match(line) && (is_named || has_name(line));
        let has_exit = (step.role == Role::Command && step.exit != Some(0))
            || console.page.announced_failure.is_some();
        let is_tested = FAILURE.is_match(&step.command.replace("reset-failed", ""))
            || step.command.starts_with("! ");
        let is_optional = step.command.contains("start") && step.command.contains("|| true");
        is_for_systemd(&command)
            && (step.expected.iter().any(is_shown)
                || (is_named && (has_exit || is_tested || is_optional)))
    };

    for (position, block) in chapter.blocks.iter().enumerate().skip(index) {
        let Some(console) = block.console() else { continue };
        if position == index && console.is_lenient {
            return true;
        }
        if !block.place.depends_on_run() && !block.place.nodes(&chapter.header.names).contains(node)
        {
            continue;
        }
        for step in &console.steps {
            if expects(console, step) {
                return true;
            }
            // From here on, the text speaks of a unit that it has ended.
            if position > index && has_name(&step.command) && servers::has_request(step) {
                return false;
            }
        }
    }
    false
}

/// The masked failure for a unit that `block` has started. `None` unless it has failed or keeps
/// crashing.
pub(crate) fn masked_failure(
    block: &Block,
    node: &str,
    unit: &Unit,
    health: Health,
) -> Option<MaskedFailure> {
    let Unit { name, result, .. } = unit;
    let text = match health {
        Health::Failed => format!("{name} has failed on {node} ({result})"),
        Health::KeepsCrashing => format!("{name} keeps crashing on {node}"),
        Health::Fine | Health::Undecided => return None,
    };
    let starts = |step: &&Step| {
        words(&step.command).any(|word| means(word, unit))
            && words(&step.command).any(|word| STARTS.contains(&word))
    };
    let line = servers::steps(block).iter().rfind(starts).map_or(block.span.0, |step| step.line);
    let next = "correct the unit or its settings; if it may fail, show that, or add `lenient`";
    Some(MaskedFailure::new(line, text, next))
}

/// The words of each call in a block, also those inside quotes.
fn calls(block: &Block) -> Vec<Vec<String>> {
    let mut calls = Vec::new();
    for step in servers::steps(block) {
        // A line like `quit` or `STOP REPLICA` ends no server.
        if step.role == Role::Typed && !step.command.to_lowercase().starts_with("shutdown") {
            continue;
        }
        for call in Command::of(&step.command).calls() {
            if !matches!(syntax::program(call).0, "echo" | "printf" | "sed" | "grep") {
                calls.push(words(&call.join(" ")).map(str::to_owned).collect());
            }
        }
    }
    calls
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| c.is_whitespace() || "'\";:()".contains(c))
}

/// `postgresql` also names `postgresql@17-main.service`.
fn names(word: &str, unit: &str) -> bool {
    unit.strip_prefix(word)
        .is_some_and(|rest| matches!(rest, "" | ".service") || rest.starts_with('@'))
}

fn means(word: &str, unit: &Unit) -> bool {
    unit.names.iter().any(|name| names(word, name))
}

fn is_for_systemd(call: &[String]) -> bool {
    let mut programs = call.iter().filter_map(|word| word.rsplit('/').next());
    programs.any(|it| matches!(it, "systemctl" | "service" | "journalctl"))
}

/// Whether a call asks a process to end, or makes systemd forget that it has failed.
fn is_request(call: &[String]) -> bool {
    let has = |word: &str| call.iter().any(|own| own.eq_ignore_ascii_case(word));
    let ends = REQUESTS.into_iter().any(has) && !has("-0") && !has("-HUP");
    ends || has("reset-failed") || (has("disable") && has("--now"))
}
