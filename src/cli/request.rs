//! Helpers for commands such as `quorate host` and `quorate exports`. The helpers send requests to
//! an agent and print the results.

use std::sync::Arc;

use serde::Serialize;
use tokio::sync::watch;

use crate::cli::connection::Connection;
use quorate_agent::api::socket::Topic;
use quorate_agent::exchange::read_all;
use quorate_agent::requests::operator_settings::SettingsRequests;
use quorate_base::colour;
use quorate_exchange::exports::requests::{Answer, Request};
use quorate_fleet::CommandError;
use quorate_fleet::connection::{Target, block_on};
use quorate_fleet::known::{Known, silent};
use quorate_fleet::recipient::of_site;

/// The exit codes of commands that use this module.
pub(super) const EXIT_CODES: &str = "\
Exit codes:
  0  success
  1  no agent answers, or another error occurred
  2  invalid command line
  3  the command was refused; the error message says why";

/// Sends a request to the local agent, or else to a voter. A rejected request is an error.
pub(super) fn ask(connection: &Connection, request: &Request) -> Result<Answer, CommandError> {
    block_on(connection.recipient(connection.target()?)?.site(request.clone()))
}

/// Like [`ask`], for a request that only reads. Without an agent, the command reads the store.
pub(super) fn read(connection: &Connection, request: &Request) -> Result<Answer, CommandError> {
    if let Target::Agent(_) = connection.target()? {
        return ask(connection, request);
    }
    block_on(async {
        let store = connection.open().await?.store;
        let settings = Known::read(&*store).await?.site_of_agents();
        let (granted, convergence) =
            (watch::channel(Arc::new(settings)).1, watch::Sender::default());
        let requests =
            SettingsRequests { store, cluster: None, operator_settings: granted, convergence };
        of_site(requests.answer(request.clone()).await)
    })
}

/// Returns the exports of all hosts as JSON.
pub(super) fn exports(connection: &Connection) -> Result<String, CommandError> {
    if let Target::Agent(_) = connection.target()? {
        return connection.which.answer(Topic::Exports).map_err(CommandError::failed);
    }
    block_on(async {
        let exports = read_all(&*connection.open().await?.store).await.map_err(silent)?;
        Ok(quorate_exchange::exports::requests::document::write(&exports))
    })
}

/// Sends a request that changes something, and returns the agent's report.
pub(super) fn request_change(
    connection: &Connection,
    request: &Request,
    json: bool,
) -> Result<String, CommandError> {
    match ask(connection, request)? {
        Answer::Said(sentence) if json => document(&serde_json::json!({"v": 1, "said": sentence})),
        Answer::Said(sentence) => Ok(sentence + "\n"),
        _ => Err(CommandError::unexpected()),
    }
}

/// Formats a document as one line of JSON.
pub(super) fn document(document: &impl Serialize) -> Result<String, CommandError> {
    let text =
        serde_json::to_string(document).map_err(|why| CommandError::failed(why.to_string()))?;
    Ok(text + "\n")
}

/// Prints a part of the result. A closed pipe must not stop a command halfway.
pub(super) fn print(text: &str) {
    drop(super::write_stdout(text));
}

/// Formats rows as a table with aligned columns. The last column is not padded.
pub(super) fn table<const N: usize>(rows: &[[String; N]]) -> String {
    let width = |column: usize| rows.iter().map(|row| colour::width(&row[column])).max();
    let widths: [usize; N] = std::array::from_fn(|column| width(column).unwrap_or_default());
    let mut text = String::new();
    for row in rows {
        let padded = |(cell, width): (&String, usize)| {
            format!("{cell}{}", " ".repeat(width - colour::width(cell)))
        };
        let cells = row.iter().zip(widths).map(padded);
        text.push_str(cells.collect::<Vec<_>>().join("  ").trim_end());
        text.push('\n');
    }
    text
}
