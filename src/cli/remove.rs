//! `quorate host remove` takes a host out of its cluster, and stops its service.

use std::cell::RefCell;
use std::time::Duration;

use super::confirmation::{self, Confirmation};
use super::connection::Connection;
use super::deploy::show;
use super::flags::{self, Flag, Shared as _};
use super::outcome::{CommandResult, Completed};
use super::request::{document, print};
use quorate_base::colour::Palette;
use quorate_base::ident::HostName;
use quorate_base::stderr::tell;
use quorate_fleet::connection::block_on;
use quorate_fleet::deploy::destructive_text;
use quorate_fleet::progress::{confirm, interruptible, line, numbered, warn};
use quorate_fleet::removal::{Removal, Rest, Subject};
use quorate_fleet::{EXIT_HOSTS, lock};

const HELP: &str = "\
Examples:
  quorate host remove h3 --dry-run    only show the steps
  quorate host remove h3              remove h3, whether it is running or dead
  quorate host remove h3 --uninstall  also uninstall quorate from the server
  quorate host remove ssh://admin@h3  use ssh, if the agent accepts no commands

The host loses its vote, its certificates and its exports. If it can be reached, its quorate \
service is stopped and disabled, and the private keys of the host and of the cluster's certificate \
authority (CA) are deleted. The managed files and the rest of the state directory stay in place. \
It is safe to repeat the command. To bring the host back later, run `quorate host add`.

Exit codes:
  0    the host is removed
  1    you did not confirm, or another error occurred
  2    invalid command line
  3    the host is unknown or paused, or the cluster needs it for its quorum
  4    a step did not finish within --wait
  6    the host's agent could not be stopped or uninstalled
  130  interrupted";

/// Arguments of `host remove`.
#[derive(clap::Args)]
#[command(after_help = HELP)]
pub(super) struct Args {
    /// The name of the host, or its server as ssh://HOST or ssh://USER@HOST:PORT
    #[arg(value_parser = parse_subject)]
    host: Subject,
    /// Also uninstall the programs that `quorate host add` has installed
    #[arg(long)]
    uninstall: bool,
    /// Do not ask whether to remove the host. A destructive change still needs --confirm
    #[arg(shared = Flag::Yes)]
    yes: bool,
    #[command(flatten)]
    consent: Confirmation,
    /// Only show the steps
    #[arg(shared = Flag::DryRun)]
    dry_run: bool,
    /// How long to wait for each step
    #[arg(long, value_name = "DURATION", default_value = "10m")]
    #[arg(value_parser = flags::seconds(0..))]
    wait: Duration,
    #[arg(shared = Flag::Json)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

fn parse_subject(text: &str) -> Result<Subject, String> {
    if text.starts_with("ssh:") {
        return text.parse().map(Subject::Server).map_err(|why| why.to_string());
    }
    HostName::parse(text).map(Subject::Name).map_err(|why| why.to_string())
}

/// Runs the command.
pub(super) fn run(args: &Args) -> CommandResult {
    block_on(async {
        let done = interruptible("to go on, run the command again", args.remove()).await;
        lock::release().await;
        done
    })
}

impl Args {
    async fn remove(&self) -> CommandResult {
        let connected = self.connection.open().await?;
        connected.announce();
        let removal = Removal::prepare(&self.host, self.uninstall, self.wait, connected).await?;
        let (host, steps) = (&removal.host, removal.steps());
        let mut json = serde_json::json!({"v": 1, "host": host.as_str(), "steps": steps});
        let losses = removal.losses().await?;
        let harms = &losses.harms;
        confirmation::add_to(&mut json, harms);
        let mut preview = numbered(&steps) + &show::undone(&losses);
        if self.dry_run {
            preview += &destructive_text::loss_lines(harms, Palette::stdout());
            if harms.need_consent() {
                preview += &format!("to make these changes, pass{}\n", confirmation::flag(harms));
            }
            return Ok(Completed::text(if self.json { document(&json)? } else { preview }));
        }

        tell(preview + &destructive_text::loss_lines(harms, Palette::stderr()));
        // A confirmation of the destructive changes includes that of the removal.
        if harms.need_consent() {
            self.consent.obtain(harms, self.yes, self.json).await?;
        } else if !self.yes && self.consent.confirm.is_none() {
            confirm(&format!("Remove {host}?"), "nothing was changed").await?;
        }

        let done = RefCell::new(Vec::new());
        let note = |text: &str| match self.json {
            true => done.borrow_mut().push(text.to_owned()),
            false => print(&line(host, text)),
        };
        let Rest { advice, is_failure } = removal.run(&note).await?;
        advice.iter().for_each(|text| warn(text));
        json["done"] = done.take().into();
        json["warnings"] = advice.into();
        let output = if self.json { document(&json)? } else { String::new() };
        Ok(Completed::text(output).with_code(if is_failure { EXIT_HOSTS } else { 0 }))
    }
}
