//! `quorate copy` prints content that the agent has replaced.

use std::io::IsTerminal as _;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;

use super::flags::{Flag, Shared as _};
use super::outcome::{CommandResult, Completed};
use super::remote::{self, Hosts};
use quorate_base::colour::Palette;
use quorate_exchange::questions::{CopyText, Query};
use quorate_fleet::CommandError;

const HELP: &str = "\
Examples:
  quorate events --drift               find the number of a copy
  quorate copy 7 --diff                compare the copy with the current file
  quorate copy 7 --on web1 >edited     fetch a copy from another host

Before a `file`, `line` or `setting` overwrites what someone else has written, the agent saves a \
copy of the file. When the copies would exceed 64 MiB in total, the agent deletes the oldest. It \
saves no copy of a file that is larger than 1 MiB, or that has content from a secret, an \
encrypted export or another resource (`recv`). Nor does it save a copy when it deletes a file.

Exit codes:
  0  success
  1  there is no such copy, the host has not answered, or another error occurred
  2  invalid command line";

/// Arguments of `copy`.
#[derive(clap::Args)]
#[command(after_help = HELP)]
pub(super) struct Args {
    /// The number of the copy, from `quorate events`
    #[arg(value_name = "NUMBER")]
    n: u64,
    /// Show the differences between the copy and the current file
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
