//! Shows the `undocmd`s of a deploy or a rollback, and asks for consent where they need it.

use std::collections::BTreeSet;
use std::io::IsTerminal as _;

use serde_json::{Value as Json, json};

use super::{Output, show};
use crate::cli::request::CommandError;
use crate::fleet::deploy::check::shown_command;
use crate::fleet::deploy::failed;
use crate::stderr::tell;
use quorate_base::ident::shown;
use quorate_base::task;
use quorate_exchange::deploy::consent::{Demand, ShownCommands, UndoCommand, code};
use quorate_exchange::deploy::progress::grouped;

/// The consent that the command line gives.
#[derive(clap::Args)]
pub(super) struct Consent {
    /// Run the `undocmd`s that CODE stands for without a question
    ///
    /// A plan prints the code, and so does a command that lacks it. It allows exactly the listed
    /// commands on the listed hosts. On a test cluster, `all` allows any command.
    #[arg(long, value_name = "CODE")]
    allow_undocmd: Option<String>,
}

impl Consent {
    /// Shows the commands, and adds them to `seen`. Fails if the user withholds a consent.
    pub(super) async fn obtain(
        &self,
        commands: &[UndoCommand],
        mut seen: ShownCommands,
        output: &Output,
    ) -> Result<ShownCommands, CommandError> {
        tell(lines(commands) + &warnings(commands));
        if commands.iter().all(|command| seen.allows(command)) {
            return Ok(seen);
        }
        if self.allow_undocmd.is_none() && !needs_consent(commands) {
            tell(
                "warning: an `undocmd` can delete data; to be asked first, write `undocmd: \
                 confirm` at the top of the site\n",
            );
            seen.add(commands, false);
            return Ok(seen);
        }

        let is_terminal = std::io::stdin().is_terminal() && std::io::stderr().is_terminal();
        match &self.allow_undocmd {
            Some(given) if given == "all" || *given == code(commands) => {}
            Some(_) => {
                return Err(refuse("your code is for other commands or hosts", commands, output));
            }
            None if is_terminal && !output.json => ask().await?,
            None => return Err(refuse("an `undocmd` needs your consent", commands, output)),
        }
        seen.add(commands, true);
        Ok(seen)
    }
}

fn needs_consent(commands: &[UndoCommand]) -> bool {
    commands.iter().any(|command| command.demand.is_some())
}

async fn ask() -> Result<(), CommandError> {
    tell("Run these commands? [y/N] ");
    let answer = task::spawn_blocking(|| std::io::stdin().lines().next()).await;
    match answer {
        Ok(Some(Ok(answer))) if matches!(&*answer.trim().to_lowercase(), "y" | "yes") => Ok(()),
        _ => Err(failed("nothing was changed")),
    }
}

fn refuse(why: &str, commands: &[UndoCommand], output: &Output) -> CommandError {
    if output.json {
        let mut document = json!({"v": 1, "stored": false});
        add_to(&mut document, commands);
        drop(crate::cli::write_stdout(&show::document(&document)));
    }
    failed(format!(
        "nothing was changed, because {why}; to run the commands above, pass --allow-undocmd {}",
        code(commands)
    ))
}

fn lines(commands: &[UndoCommand]) -> String {
    let rows = commands.iter().map(|it| {
        let resource = shown(&it.resource.to_string());
        (it.host.to_string(), format!("`{}` to undo {resource}", shown_command(&it.text)))
    });
    let line = |(hosts, what)| format!("runs      {what} on {hosts}\n");
    grouped(rows).into_iter().map(line).collect()
}

/// Warns about each name that matches no host, and causes one of the commands.
pub(super) fn warnings(commands: &[UndoCommand]) -> String {
    let mut lines = BTreeSet::new();
    for command in commands {
        if let Some(Demand::UnmatchedName(name)) = &command.demand {
            lines.insert(format!(
                "warning: {} is undone because `{}` matches no host; check its spelling\n",
                shown(&command.resource.to_string()),
                shown(name)
            ));
        }
    }
    lines.into_iter().collect()
}

/// The flag that a plan advises, after a space. Empty if the commands need no consent.
pub(super) fn flag(commands: &[UndoCommand]) -> String {
    if needs_consent(commands) {
        format!(" --allow-undocmd {}", code(commands))
    } else {
        String::new()
    }
}

pub(super) fn add_to(document: &mut Json, commands: &[UndoCommand]) {
    if commands.is_empty() {
        return;
    }
    let entry = |it: &UndoCommand| {
        json!({
            "host": it.host.as_str(), "resource": it.resource.to_string(), "command": it.text,
            "needs_consent": it.demand.is_some(),
        })
    };
    document["undocmds"] = commands.iter().map(entry).collect();
    document["allow_undocmd"] = code(commands).into();
}
