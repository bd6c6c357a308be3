//! Opens a link in the reader's browser.
//!
//! The browser gets a single-use link, because other users can read its arguments.

use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, Stdio};

/// Tries the programs in `BROWSER`, and then those of the desktop. A dev container has no desktop,
/// but names a helper that opens the link on the reader's own machine.
pub(crate) fn open(link: &str) -> bool {
    let named = std::env::var("BROWSER").unwrap_or_default();
    let named = named.split(':').filter_map(|entry| command(entry, link));
    named.chain(open::commands(link)).any(|mut launcher| {
        launcher.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        // In a group of its own, a new browser survives Ctrl-C.
        launcher.process_group(0).status().is_ok_and(|status| status.success())
    })
}

/// An entry is a program, perhaps with arguments. The link replaces `%s`, or else comes last.
fn command(entry: &str, link: &str) -> Option<Command> {
    let is_program = Path::new(entry).is_file();
    let words = if is_program { vec![entry.to_owned()] } else { shlex::split(entry)? };
    let (program, arguments) = words.split_first()?;

    let mut command = Command::new(program);
    command.args(arguments.iter().map(|word| word.replace("%s", link)));
    if !arguments.iter().any(|word| word.contains("%s")) {
        command.arg(link);
    }
    Some(command)
}
