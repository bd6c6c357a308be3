//! The flag `--on`: chooses the hosts for a question, and formats their answers.

use std::io;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::flags::{self, Flag, Shared as _};
use super::outcome::{CommandResult, Completed};
use crate::cli::connection::Connection;
use quorate_agent::api::socket;
use quorate_base::colour::Palette;
use quorate_base::ident::HostName;
use quorate_exchange::deploys::progress::grouped;
use quorate_exchange::questions::{Feed, Query};
use quorate_fleet::ask::{Answers, NoAnswer, ask, plain};
use quorate_fleet::connection::{Target, block_on};
use quorate_fleet::known::Known;
use quorate_fleet::progress::interruptible;
use quorate_fleet::select::select;
use quorate_fleet::subscription::{Subscription, Update};
use quorate_fleet::{CommandError, EXIT_INTERRUPTED};

/// The flags that choose the hosts of a command.
#[derive(clap::Args)]
pub(super) struct Hosts {
    /// Send the command to other hosts instead of the local agent
    #[arg(shared = Flag::On)]
    pub(super) on: Vec<String>,
    /// How long to wait for other hosts to answer
    #[arg(long, value_name = "DURATION", default_value = "5s")]
    #[arg(value_parser = flags::seconds(1..=3600))]
    wait: Duration,
    #[command(flatten)]
    connection: Connection,
}

/// Formats texts of hosts. Hosts with the same text share a line.
pub(super) fn lines<'a>(texts: impl IntoIterator<Item = (&'a HostName, String)>) -> String {
    let rows = grouped(texts.into_iter().map(|(host, text)| (host.to_string(), plain(&text))));
    rows.iter().map(|(hosts, text)| format!("{hosts:8}  {text}\n")).collect()
}

/// Like [`lines`], for several lines of each host. The lines of a diff get their colours.
pub(super) fn blocks<'a>(blocks: impl IntoIterator<Item = (&'a HostName, Vec<String>)>) -> String {
    let joined = |lines: Vec<String>| lines.iter().map(|line| plain(line) + "\n").collect();
    let mut text = String::new();
    for (mut hosts, block) in
        grouped(blocks.into_iter().map(|(host, it)| (host.to_string(), joined(it))))
    {
        let width = hosts.len().clamp(8, 30);
        for line in block.lines() {
            let line = Palette::stdout().unified_line(line);
            text += &format!("{:width$}  {line}\n", std::mem::take(&mut hosts));
        }
    }
    text
}

/// Lists the hosts without an answer.
pub(super) fn unanswered<T>(answers: &Answers<T>) -> String {
    lines(answers.iter().filter_map(|(host, it)| Some((host, it.as_ref().err()?.describe().1))))
}

/// Notes when each offline host was last seen.
pub(super) fn add_last_seen<T>(known: &Known, answers: &mut Answers<T>) {
    for (host, answer) in answers {
        if let Err(NoAnswer::Offline(last_seen)) = answer {
            *last_seen = known.last_seen.get(host).copied();
        }
    }
}

/// The entry of each host for `--json`. An answer is under `key`.
pub(super) fn entries<T: serde::Serialize>(answers: &Answers<T>, key: &str) -> Value {
    let entry = |(host, answer): (&HostName, &Result<T, NoAnswer>)| match answer {
        Ok(answer) => json!({"host": host.as_str(), "state": "answered", key: answer}),
        Err(NoAnswer::Offline(Some(at))) => {
            json!({"host": host.as_str(), "state": "offline", "text": "offline", "last_seen": at})
        }
        Err(why) => {
            let (state, text) = why.describe();
            json!({"host": host.as_str(), "state": state, "text": text})
        }
    };
    answers.iter().map(entry).collect()
}

impl Hosts {
    /// Selects one host of the cluster that `connection` names.
    pub(super) async fn ask_one<T: DeserializeOwned>(
        connection: &Connection,
        host: &str,
        query: &Query,
    ) -> Result<T, CommandError> {
        let connected = connection.open().await?;
        let (_, hosts) = select(&[host.to_owned()], &*connected.store).await?;
        only(ask(&connected, &hosts, query, None, Duration::from_secs(5)).await?)
    }

    /// The state directory of the local agent, for a command without `--on`.
    pub(super) fn local(&self) -> Result<std::path::PathBuf, CommandError> {
        match self.connection.target()? {
            Target::Agent(folder) => Ok(folder),
            Target::Cluster(..) => Err(CommandError::failed(
                "this command is not talking to a local agent; name the hosts with --on, such as \
                 `--on all`",
            )),
        }
    }

    /// Asks the local agent.
    pub(super) fn ask_local<T: DeserializeOwned>(&self, query: Query) -> Result<T, CommandError> {
        let folder = self.local()?;
        let reply = socket::ask_query(&folder, query);
        let reply =
            reply.map_err(|why| CommandError::failed(super::agents::no_answer(&folder, &why)))?;
        let value = reply.map_err(|why| CommandError::failed(plain(&why)))?;
        serde_json::from_value(value).map_err(|_| CommandError::unexpected())
    }

    /// Asks the hosts of `--on`.
    pub(super) fn ask<T: DeserializeOwned>(
        &self,
        query: &Query,
    ) -> Result<Answers<T>, CommandError> {
        Ok(self.survey(query)?.1)
    }

    /// Like [`Hosts::ask`], and also returns what the store had about the cluster.
    pub(super) fn survey<T: DeserializeOwned>(
        &self,
        query: &Query,
    ) -> Result<(Known, Answers<T>), CommandError> {
        block_on(async {
            let connected = self.connection.open().await?;
            let (known, hosts) = select(&self.on, &*connected.store).await?;
            if matches!(
                query,
                Query::Retry
                    | Query::Pause { .. }
                    | Query::PauseAndDrain { .. }
                    | Query::Resume
                    | Query::Undo(Some(_))
            ) {
                connected.announce();
            }
            let mut answers = ask(&connected, &hosts, query, None, self.wait).await?;
            add_last_seen(&known, &mut answers);
            Ok((known, answers))
        })
    }

    /// Passes each update of the hosts of `--on` to `show`, until Ctrl-C or a closed pipe.
    pub(super) fn follow(
        &self,
        feed: Feed,
        show: &mut dyn FnMut(Update) -> io::Result<()>,
    ) -> CommandResult {
        block_on(async {
            let store = self.connection.open().await?.store;
            let mut subscription = Subscription::open(store, &self.on, feed, self.wait).await?;
            let show_all = async {
                loop {
                    match show(subscription.next().await) {
                        Err(why) if why.kind() == io::ErrorKind::BrokenPipe => return Ok(()),
                        shown => shown.map_err(CommandError::of("write the output"))?,
                    }
                }
            };
            let ended = interruptible("nothing was changed", show_all).await;

            subscription.close().await;
            match ended {
                Err(error) if error.code != EXIT_INTERRUPTED => Err(error),
                _ => Ok(Completed::default()),
            }
        })
    }
}

/// Returns the answer of the only host.
pub(super) fn only<T>(mut answers: Answers<T>) -> Result<T, CommandError> {
    match (answers.pop_first(), answers.is_empty()) {
        (Some((host, answer)), true) => {
            answer.map_err(|why| CommandError::failed(format!("{host}: {}", why.describe().1)))
        }
        _ => Err(CommandError::failed("--on selects several hosts; name one")),
    }
}
