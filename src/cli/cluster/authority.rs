//! `quorate cluster authority` shows or changes the CA of the cluster.

use std::time::{Duration, Instant};

use clap::Subcommand;

use super::roll::{self, Pace};
use super::{CommandError, EXIT_CODES, ask, ask_in, unexpected};
use crate::cli::agents::Which;
use crate::cli::connection::Connection;
use crate::cli::flags::{Flag, Shared as _};
use crate::cli::outcome::{CommandResult, Completed};
use quorate_agent::api::EXIT_TIME;
use quorate_base::stderr::tell;
use quorate_cluster::requests::{Answer, Request};
use quorate_cluster::tls::succession::{Stage, Step, View};
use quorate_fleet::recipient::Recipient;

const EXAMPLES: &str = "\
Examples:
  quorate cluster authority status  show whether the CA is being replaced
  quorate cluster authority change  replace the CA, for example after a voter
                                    was stolen

Run `change` on a voter. The command first makes all hosts trust both the old and the new \
certificate authority (CA). Then each host gets a new certificate, and all hosts stop trusting the \
old CA. Each agent restarts twice, but only one restarts at a time, so the cluster keeps working. \
If the command is interrupted, run it again.

All earlier tokens become invalid, so everyone who deploys must log in again with a new token. A \
host that is offline during the change also needs a new join token, which you pass to `quorate run \
--token-file`.";

/// How often to check whether all hosts have finished a stage of the CA replacement. The command
/// has to poll, because no event reports the end of a stage.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Arguments of `cluster authority`.
#[derive(clap::Args)]
#[command(after_help = format!("{EXAMPLES}\n\n{EXIT_CODES}"))]
pub(super) struct Args {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Show whether the CA is being replaced
    #[command(after_help = format!("{EXAMPLES}\n\n{EXIT_CODES}"))]
    Status {
        #[command(flatten)]
        connection: Connection,
        #[arg(shared = Flag::Json)]
        json: bool,
    },
    /// Replace the CA while the cluster is running
    #[command(after_help = format!("{EXAMPLES}\n\n{EXIT_CODES}"))]
    Change {
        #[command(flatten)]
        pace: Pace,
        #[command(flatten)]
        which: Which,
        #[arg(shared = Flag::Json)]
        json: bool,
    },
}

/// Runs the command.
pub(super) fn run(args: &Args) -> CommandResult {
    match &args.verb {
        Verb::Status { connection, json } => {
            let request = Request::Authority { step: Step::Show };
            let Answer::Authority(view) = ask(connection, &request)?.1 else {
                return Err(unexpected());
            };
            if *json {
                Completed::json(&view)
            } else {
                Ok(Completed::text(super::plain(&view.describe()) + "\n"))
            }
        }
        Verb::Change { pace, which, json } => {
            let folder = which.folder().map_err(CommandError::failed)?;
            roll::may_begin(&Recipient::Agent(folder.clone()), pace)?;
            let change = Change { folder, pace: *pace, quiet: *json };
            let view = roll::on_thread(move || change.run())?;
            if *json {
                Completed::json(&view)
            } else {
                Ok(Completed::text("done: the CA was replaced\n"))
            }
        }
    }
}

fn request_step(folder: &std::path::Path, step: Step) -> Result<View, CommandError> {
    match ask_in(folder, &Request::Authority { step })? {
        Answer::Authority(view) => Ok(view),
        _ => Err(unexpected()),
    }
}

struct Change {
    folder: std::path::PathBuf,
    pace: Pace,
    quiet: bool,
}

impl Change {
    /// Runs all stages of the CA replacement. If an earlier command was interrupted, continues with
    /// the unfinished stage.
    fn run(&self) -> Result<View, CommandError> {
        self.print_progress("creating a new CA and making all hosts trust it");
        let mut view = request_step(&self.folder, Step::Begin)?;
        if view.stage == Some(Stage::Trust) {
            self.wait(&mut view)?;
            self.print_progress("restarting all members, so that they trust the new CA");
            self.restart_all()?;
            self.print_progress("issuing a new certificate to each host");
            view = request_step(&self.folder, Step::Go(Stage::Issue))?;
        }
        self.wait(&mut view)?;
        self.print_progress("making all hosts stop trusting the old CA");
        view = request_step(&self.folder, Step::Go(Stage::Done))?;
        self.wait(&mut view)?;
        self.print_progress("restarting all members, so that they stop trusting the old CA");
        self.restart_all()?;
        self.print_progress(
            "earlier tokens and deployer certificates are no longer valid; create new tokens with \
             `quorate cluster token`",
        );
        Ok(View { restarts: Vec::new(), ..view })
    }

    fn restart_all(&self) -> Result<(), CommandError> {
        let connection = Connection::here(Which::at(self.folder.clone()));
        let recipient = Recipient::Agent(self.folder.clone());
        roll::restart_all(&connection, &recipient, &self.pace, self.quiet).map(drop)
    }

    /// Waits until all hosts have finished the current stage.
    fn wait(&self, view: &mut View) -> Result<(), CommandError> {
        let began = Instant::now();
        while !view.waiting.is_empty() {
            if began.elapsed() > self.pace.timeout() {
                let sentence = format!(
                    "these hosts are not ready: {}; stop their agents, and run this command again",
                    view.waiting.join(", ")
                );
                return Err(CommandError { code: EXIT_TIME, sentence });
            }
            std::thread::sleep(CHECK_INTERVAL);
            // Ignore errors, because the agent does not answer while it restarts.
            if let Ok(now) = request_step(&self.folder, Step::Show) {
                *view = now;
            }
        }
        Ok(())
    }

    fn print_progress(&self, what: &str) {
        if !self.quiet {
            tell(format_args!("{what}\n"));
        }
    }
}
