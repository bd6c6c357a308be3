//! The names, labels and facts of hosts, for the commands that expand a site without deploying it.

use std::collections::BTreeMap;
use std::path::Path;

use serde::Deserialize;

use super::agents::Which;
use super::connection::Connection;
use super::request::ask;
use quorate_agent::api::socket::Topic;
use quorate_agent::graph_file::read;
use quorate_base::facts::Facts;
use quorate_base::ident::HostName;
use quorate_exchange::exports::requests::{Answer, Request};
use quorate_protocol::status::Status;
use quorate_site::expand::Host;
use quorate_template::matching::ThisHost;

/// A host for which a site can be expanded.
pub(super) struct Listed {
    pub(super) me: ThisHost,
    pub(super) facts: Facts,
}

/// The output of `quorate host list --json`.
#[derive(Deserialize)]
struct Document {
    hosts: Vec<Row>,
}

#[derive(Deserialize)]
struct Row {
    host: String,
    #[serde(default)]
    labels: BTreeMap<String, String>,
    #[serde(default)]
    facts: serde_json::Value,
    #[serde(default)]
    decommissioned: bool,
}

impl Listed {
    pub(super) fn host(&self) -> Host<'_> {
        Host { me: &self.me, facts: &self.facts, private: None }
    }

    /// A host without labels that has the facts of this machine.
    pub(super) fn like_this_machine(name: HostName) -> Self {
        Listed { me: ThisHost::new(name), facts: quorate_agent::facts::read() }
    }

    /// The host with this name, as the agent knows it. Without a name, the agent's own host. If
    /// the agent cannot tell, the result is like this machine.
    pub(super) fn named(which: &Which, name: Option<HostName>) -> Result<Self, String> {
        let own = || Some(Status::parse(&which.answer(Topic::Status).ok()?).ok()?.host);
        let machine = || nix::unistd::gethostname().ok()?.into_string().ok();
        let name = match name {
            Some(name) => name,
            None => HostName::parse(&own().or_else(machine).unwrap_or_default())
                .map_err(|why| format!("the name of this machine is not a host name: {why}"))?,
        };
        let known = of_agent(which).into_iter().flatten().find(|host| host.me.host == name);
        Ok(known.unwrap_or_else(|| Listed::like_this_machine(name)))
    }
}

fn hosts_of(rows: Vec<Row>) -> Result<Vec<Listed>, String> {
    let host = |Row { host, labels, facts, .. }| {
        let name =
            HostName::parse(&host).map_err(|why| format!("a host name is invalid: {why}"))?;
        Ok(Listed {
            me: ThisHost { labels, ..ThisHost::new(name) },
            facts: Facts::from_json(&facts),
        })
    };
    rows.into_iter().filter(|row| !row.decommissioned).map(host).collect()
}

/// Reads a file with the output of `quorate host list --json`.
pub(super) fn of_file(path: &Path) -> Result<Vec<Listed>, String> {
    let text = read::read(path)?;
    let document = serde_json::from_str::<Document>(&text);
    let hosts = document.map_err(|why| why.to_string()).and_then(|it| hosts_of(it.hosts));
    hosts.map_err(|why| {
        format!("cannot use {}: {why}; create it with `quorate host list --json`", path.display())
    })
}

/// Asks the agent of this machine. Returns `None` if it does not answer.
pub(super) fn of_agent(which: &Which) -> Option<Vec<Listed>> {
    let here = Connection::here(which.clone());
    let Answer::Hosts(rows) = ask(&here, &Request::Hosts).ok()? else { return None };
    hosts_of(serde_json::from_value(serde_json::to_value(rows).ok()?).ok()?).ok()
}
