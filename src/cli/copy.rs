//! `quorate copy` prints content that the agent has replaced.

use std::io::IsTerminal as _;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;

use super::flags::{Flag, Shared as _};
use super::outcome::{CommandResult, Completed};
use super::remote::{self, Hosts};
use super::request::CommandError;
use crate::colour::Palette;
use quorate_exchange::questions::{CopyText, Query};

const HELP: &str = "\
Examples:
  quorate events --drift               find the number of a copy
  quorate copy 7 --diff                show what the edit had changed
  quorate copy 7 --on web1 >edited     get the content from another host

When the agent replaces the content of a `file` that it did not write, it keeps a copy: up to \
1 MiB of each file and 64 MiB in all. The oldest copies make room for new ones. There is no copy \
of a file that gets a secret, a sealed export or a value from `recv`.

Exit codes:
  0  done
  1  there is no such copy, the host has not answered, or another error occurred
  2  invalid command line";

/// Arguments of `copy`.
#[derive(clap::Args)]
#[command(after_help = HELP)]
pub(super) struct Args {
    /// The number of the copy, from `quorate events`
    #[arg(value_name = "NUMBER")]
    n: u64,
    /// Print how the copy differs from the file as it is now
    #[arg(long)]
    diff: bool,
    /// Print one JSON document with the keys `path` and `base64`
    #[arg(shared = Flag::Json)]
    json: bool,
    #[command(flatten)]
    hosts: Hosts,
}

/// Runs the command.
pub(super) fn run(args: &Args) -> CommandResult {
    bytes(args).map(Completed::bytes)
}

fn bytes(args: &Args) -> Result<Vec<u8>, CommandError> {
    let query = Query::Copy { n: args.n, diff: args.diff };
    let CopyText { path, base64 } = match args.hosts.on.is_empty() {
        true => args.hosts.ask_local(query)?,
        false => remote::only(args.hosts.ask(&query)?)?,
    };
    if args.json {
        return Ok(
            format!("{}\n", serde_json::json!({"v": 1, "path": path, "base64": base64})).into()
        );
    }
    let bytes = BASE64.decode(base64).map_err(|_| CommandError::unexpected())?;
    if !std::io::stdout().is_terminal() {
        return Ok(bytes);
    }
    let is_unsafe = |c: char| c.is_control() && !"\n\t".contains(c);
    let text = String::from_utf8_lossy(&bytes).replace("\r\n", "\n").replace(is_unsafe, "\u{fffd}");
    let palette = if args.diff { Palette::stdout() } else { Palette::PLAIN };
    Ok(text.split_inclusive('\n').map(|line| palette.unified_line(line)).collect::<String>().into())
}
