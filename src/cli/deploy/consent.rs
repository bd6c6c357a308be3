//! Shows the harmful changes of a deploy or a rollback, and asks for consent where they need it.

use std::collections::{BTreeMap, BTreeSet};
use std::io::IsTerminal as _;

use serde_json::{Value as Json, json};

use super::{Output, forecast, show};
use crate::cli::flags::{Flag, Shared as _};
use crate::cli::request::CommandError;
use crate::colour::{Palette, Tone};
use crate::fleet::deploy::check::{Checked, shown_command};
use crate::fleet::deploy::failed;
use crate::fleet::deploy::source::{paths, shown_path};
use crate::stderr::tell;
use quorate_base::ident::shown;
use quorate_base::task;
use quorate_exchange::deploy::consent::{Demand, ShownCommands, UndoCommand};
use quorate_exchange::deploy::harm::{Effect, HarmfulChange, Harms};
use quorate_exchange::deploy::progress::grouped;

/// The consent that the command line gives.
#[derive(clap::Args)]
pub(super) struct Consent {
    /// Confirm harmful changes, such as stopping a service, without being asked
    ///
    /// `quorate plan` prints the confirmation code, and so does a deploy that stops because it
    /// needs confirmation. The code is valid only for the listed changes on the listed hosts. On a
    /// test cluster, you can pass `all` to allow any change.
    ///
    /// A deploy also counts as harmful if its Git history lacks the commit that is currently
    /// deployed, because deploying would revert that commit. A shallow clone can cause a false
    /// alarm, so fetch the full history in CI.
    #[arg(long, value_name = "CODE")]
    confirm: Option<String>,
    /// Never prompt. This flag does not confirm harmful changes: if they need confirmation, the
    /// command fails unless you pass --confirm
    #[arg(shared = Flag::Yes)]
    yes: bool,
}

impl Consent {
    pub(super) fn has_code(&self) -> bool {
        self.confirm.is_some()
    }

    /// Shows the harmful changes, and adds their commands to `seen`. Fails if the user withholds a
    /// consent.
    pub(super) async fn obtain(
        &self,
        checked: &Checked,
        harms: &Harms,
        mut seen: ShownCommands,
        output: &Output,
    ) -> Result<ShownCommands, CommandError> {
        let palette = Palette::stderr();
        tell(change_lines(harms, palette) + &command_lines(harms, palette) + &warnings(harms));
        tell(forecast::lines(checked));
        let is_allowed = harms.demanding().next().is_none()
            && harms.commands.iter().all(|command| seen.allows(command));
        if is_allowed && harms.changes.is_empty() {
            return Ok(seen);
        }
        if is_allowed || (self.confirm.is_none() && !harms.need_consent()) {
            if self.confirm.is_none() {
                tell(
                    "warning: the changes above can do harm; to be asked first, write \
                     `confirm: true` in site.yaml\n",
                );
            }
            seen.add(&harms.commands, false);
            return Ok(seen);
        }

        let is_terminal = std::io::stdin().is_terminal() && std::io::stderr().is_terminal();
        let refusal = |why| Err(refuse(why, harms, output));
        match &self.confirm {
            Some(given) if given == "all" || harms.are_allowed_by(given) => {}
            Some(_) => return refusal("your code is for other commands, changes or hosts"),
            None if self.yes => return refusal("--yes does not confirm a harmful change"),
            None if is_terminal && !output.json => ask(harms).await?,
            None => return refusal("a harmful change needs your consent"),
        }
        seen.add(&harms.commands, true);
        Ok(seen)
    }
}

async fn ask(harms: &Harms) -> Result<(), CommandError> {
    let question =
        if harms.changes.is_empty() { "Run these commands?" } else { "Make these changes?" };
    tell(format_args!("{question} [y/N] "));
    let answer = task::spawn_blocking(|| std::io::stdin().lines().next()).await;
    match answer {
        Ok(Some(Ok(answer))) if matches!(&*answer.trim().to_lowercase(), "y" | "yes") => Ok(()),
        _ => Err(failed("nothing was changed")),
    }
}

fn refuse(why: &str, harms: &Harms, output: &Output) -> CommandError {
    if output.json {
        let mut document = json!({"v": 1, "stored": false});
        add_to(&mut document, harms);
        drop(crate::cli::write_stdout(&show::document(&document)));
    }
    failed(format!(
        "nothing was changed, because {why}; to make the changes above, pass --confirm {}",
        harms.code()
    ))
}

/// Lists the harmful changes other than `undocmd`s. Hosts with the same change share a line.
pub(super) fn change_lines(harms: &Harms, palette: Palette) -> String {
    let mut rows = Vec::new();
    for change in &harms.changes {
        let details = harms.details_of(change);
        let action = match change.effect {
            Effect::StopsService => "stops    ",
            Effect::RemovesPackage => "removes  ",
            // The host has details only if the account is still there.
            Effect::RestoresAccess if details.is_empty() => "restores  the removed",
            Effect::RestoresAccess | Effect::Reopens => "restores  earlier access:",
            Effect::RestoresSudoRule => "restores  an older sudo rule:",
            Effect::RestoresSshSetting => "restores  an older ssh setting:",
            Effect::RestoresRelease => "restores  an older release:",
            Effect::RestoresOriginal => "restores  the state from before quorate:",
            Effect::RevertsCommit => "reverts  ",
            // These are listed with their cause, in `warnings`.
            Effect::Undoes => continue,
        };
        let mut text = format!("{action} {}", shown_path(&change.subject));
        if !details.is_empty() {
            text += &format!(" ({})", paths(details));
        }
        rows.push((change.host.to_string(), text));
    }
    lines(rows, palette) + &advice_to_forget(harms)
}

/// Names the way to drop resources from the site without the harm of their undos.
fn advice_to_forget(harms: &Harms) -> String {
    let resources = BTreeSet::from_iter(harms.avoidable().into_iter().map(shown_path));
    if resources.is_empty() {
        return String::new();
    }
    // A string of JSON is also one of YAML.
    let quoted = Vec::from_iter(resources.into_iter().map(|name| Json::from(name).to_string()));
    format!(
        "to leave things as they are instead, add this to site.yaml: forget: [{}]\n",
        quoted.join(", ")
    )
}

pub(super) fn command_lines(harms: &Harms, palette: Palette) -> String {
    let rows = harms.commands.iter().map(|it| {
        let resource = shown(&it.resource.to_string());
        (it.host.to_string(), format!("runs      `{}` to undo {resource}", shown_command(&it.text)))
    });
    lines(rows.collect(), palette)
}

fn lines(rows: Vec<(String, String)>, palette: Palette) -> String {
    let line = |(hosts, what)| format!("{} on {hosts}\n", palette.paint(Tone::Bad, what));
    grouped(rows).into_iter().map(line).collect()
}

/// Warns about each name that matches no host, and causes undos.
pub(super) fn warnings(harms: &Harms) -> String {
    let mut undone: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for change in &harms.changes {
        if let Some(Demand::UnmatchedName(name)) = &change.demand {
            undone.entry(name).or_default().insert(&change.subject);
        }
    }
    let line = |(name, resources)| {
        format!(
            "warning: this undoes {} because `{}` matches no host; check its spelling\n",
            paths(resources),
            shown(name)
        )
    };
    undone.into_iter().map(line).collect()
}

/// The flag that a plan advises, after a space. Empty if the changes need no consent.
pub(super) fn flag(harms: &Harms) -> String {
    if harms.need_consent() { format!(" --confirm {}", harms.code()) } else { String::new() }
}

pub(super) fn add_to(document: &mut Json, harms: &Harms) {
    if harms.is_empty() {
        return;
    }
    document["confirm"] = harms.code().into();

    let change = |it: &HarmfulChange| {
        let mut entry = json!({
            "host": it.host.as_str(), "effect": it.effect, "subject": it.subject,
            "needs_consent": it.demand.is_some(), "guess": harms.guessed.contains(it),
        });
        if let parts @ [_, ..] = harms.details_of(it) {
            let key = if it.effect == Effect::RestoresOriginal { "returns" } else { "details" };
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
            "needs_consent": it.demand.is_some(),
        })
    };
    if !harms.commands.is_empty() {
        document["undocmds"] = harms.commands.iter().map(command).collect();
        document["allow_undocmd"] = harms.code().into();
    }
}
