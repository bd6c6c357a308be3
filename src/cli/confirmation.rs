//! Asks for consent to the harmful changes of a command, or takes it from `--confirm`.

use std::io::IsTerminal as _;

use serde_json::{Value as Json, json};

use super::request::document;
use quorate_base::stderr::tell;
use quorate_base::task;
use quorate_exchange::deploys::confirmation::UndoCommand;
use quorate_exchange::deploys::destructive::{DestructiveChange, DestructiveChanges};
use quorate_fleet::CommandError;
use quorate_fleet::deploy::destructive_text::{NEEDS_CONSENT, refusal};
use quorate_fleet::deploy::failed;
use quorate_kinds::risk::Risk;

/// The confirmation that the command line gives.
#[derive(clap::Args)]
pub(super) struct Confirmation {
    /// Confirm destructive changes, such as an undo that stops a service, without a prompt
    ///
    /// A dry run prints the code, and so does a command that fails because it needs confirmation.
    /// The code is valid only for the listed changes on the listed hosts. On a test cluster, you
    /// can pass `all` to allow any change except a lockout.
    #[arg(long, value_name = "CODE", overrides_with = "confirm")]
    pub(super) confirm: Option<String>,
}

impl Confirmation {
    /// Fails if the user withholds a consent. Call this after the harms are shown. With `yes` or
    /// `json`, the command never prompts.
    pub(super) async fn obtain(
        &self,
        harms: &DestructiveChanges,
        yes: bool,
        json: bool,
    ) -> Result<(), CommandError> {
        let why = match &self.confirm {
            _ if !harms.need_consent() => return Ok(()),
            Some(given) if harms.are_allowed_by(given) => return Ok(()),
            Some(_) => "your code is for other commands, changes or hosts",
            None if yes => "--yes does not confirm a destructive change",
            None if has_terminal() && !json => {
                let are_commands = harms.changes.is_empty();
                return ask(if are_commands { "Run these commands?" } else { QUESTION }).await;
            }
            None => NEEDS_CONSENT,
        };
        if json {
            let mut answer = json!({"v": 1, "stored": false});
            add_to(&mut answer, harms);
            drop(super::write_stdout(&document(&answer)?));
        }
        Err(failed(refusal(why, harms)))
    }
}

pub(super) const QUESTION: &str = "Make these changes?";

pub(super) fn has_terminal() -> bool {
    std::io::stdin().is_terminal() && std::io::stderr().is_terminal()
}

pub(super) async fn ask(question: &str) -> Result<(), CommandError> {
    tell(format_args!("{question} [y/N] "));
    let answer = task::spawn_blocking(|| std::io::stdin().lines().next()).await;
    match answer {
        Ok(Some(Ok(answer))) if matches!(&*answer.trim().to_lowercase(), "y" | "yes") => Ok(()),
        _ => Err(failed("nothing was changed")),
    }
}

/// The flag that a plan advises, after a space. Empty if the changes need no consent.
pub(super) fn flag(harms: &DestructiveChanges) -> String {
    if harms.need_consent() { format!(" --confirm {}", harms.code()) } else { String::new() }
}

pub(super) fn add_to(document: &mut Json, harms: &DestructiveChanges) {
    if harms.is_empty() {
        return;
    }
    document["confirm"] = harms.code().into();

    let change = |it: &DestructiveChange| {
        let mut entry = json!({
            "host": it.host.as_str(), "effect": it.effect, "subject": it.subject,
            "needs_consent": it.needs_consent, "guess": harms.guessed.contains(it),
        });
        if let parts @ [_, ..] = harms.details_of(it) {
            let key = if it.effect == Risk::RestoresOriginal { "returns" } else { "details" };
            entry[key] = json!(parts);
        }
        entry
    };
    if !harms.changes.is_empty() {
        document["harms"] = harms.changes.iter().map(change).collect();
    }

    let command = |it: &UndoCommand| {
        json!({
            "host": it.host.as_str(), "resource": it.resource.to_string(), "command": it.text,
            "needs_consent": true,
        })
    };
    if !harms.commands.is_empty() {
        document["undocmds"] = harms.commands.iter().map(command).collect();
        document["allow_undocmd"] = harms.code().into();
    }
}
