//! The content of `cluster.conf`, and how the flags of `init` and `join` relate to it.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use super::Setup;
use quorate_agent::installation::PROGRAM;
use quorate_agent::installation::service::Variables;
use quorate_base::ident::HostName;
use quorate_cluster::address::{CLIENT_PORT, Url};

/// Holds the token until the host has its certificate.
pub(super) const TOKEN: &str = "/run/quorate-token";
/// The desired number of voters, unless the user says another.
pub const SIZE: u16 = 3;

const CLIENT_URLS: &str = "QUORATE_CLIENT_URLS";
const SERVER_URLS: &str = "QUORATE_SERVER_URLS";
const NO_SERVER: &str = "QUORATE_NO_SERVER";
pub(crate) const ZONE: &str = "QUORATE_ZONE";
pub(crate) const HOSTNAME: &str = "QUORATE_HOSTNAME";

/// The settings of the service for its cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Settings {
    /// The values need no quotes.
    pub(super) variables: Variables,
    /// Whether the agent runs without its graph file, and so receives deploys.
    pub(super) follows: bool,
}

impl Settings {
    pub(super) fn parse(text: &str) -> Settings {
        let assignments = text.lines().filter_map(|line| line.strip_prefix("Environment="));
        let assignments = assignments.filter_map(|assignment| assignment.split_once('='));
        Settings {
            variables: assignments
                .map(|(name, value)| (name.into(), value.into()))
                .collect::<BTreeMap<_, _>>(),
            follows: text.lines().any(|line| line.starts_with("ExecStart=")),
        }
    }

    pub(super) fn render(&self) -> String {
        let mut text =
            "# Written by quorate. Values in /etc/default/quorate win.\n[Service]\n".to_owned();
        for (name, value) in &self.variables {
            text += &format!("Environment={name}={value}\n");
        }
        if self.follows {
            text += &format!("ExecStart=\nExecStart={PROGRAM} run empty\n");
        }
        text
    }

    /// The settings of a host that is in no cluster yet.
    pub(super) fn first(setup: &Setup, name: &HostName, address: IpAddr) -> Settings {
        let mut settings = Settings { follows: !setup.keep_graph, ..Settings::default() };
        // The host keeps its name if the machine gets another one.
        settings.set(HOSTNAME, name);
        if setup.invitation.is_none() {
            settings.set("QUORATE_IDEAL_CLUSTER_SIZE", setup.size.unwrap_or(SIZE));
        }
        settings.with(setup, Some(address))
    }

    /// Adds what the user has asked for. Without an address, the host keeps its URLs.
    pub(super) fn with(mut self, setup: &Setup, address: Option<IpAddr>) -> Settings {
        if let Some(invitation) = &setup.invitation {
            self.set("QUORATE_SEEDS", invitation.urls().join(","));
            self.set("QUORATE_TOKEN_FILE", TOKEN);
        }
        if let Some(zone) = &setup.zone {
            self.set(ZONE, zone);
        }
        if setup.no_server {
            self.variables.retain(|name, _| name != CLIENT_URLS && name != SERVER_URLS);
            self.set(NO_SERVER, true);
        }
        if let Some(address) = address.filter(|_| !is_client(&self.variables)) {
            self.set(CLIENT_URLS, format!("https://{}", SocketAddr::new(address, 2379)));
            self.set(SERVER_URLS, format!("https://{}", SocketAddr::new(address, 2380)));
        }
        self
    }

    fn set(&mut self, name: &str, value: impl ToString) {
        self.variables.insert(name.to_owned(), value.to_string());
    }
}

/// Whether a host with these variables never runs etcd.
pub(crate) fn is_client(variables: &Variables) -> bool {
    variables.get(NO_SERVER).is_some_and(|value| !["false", "0", "no", "off"].contains(&&**value))
}

/// The first client URL and the first peer URL on which a host listens.
pub(super) fn listen_urls(variables: &Variables) -> [Option<Url>; 2] {
    [CLIENT_URLS, SERVER_URLS]
        .map(|name| Url::parse("", variables.get(name)?.split(',').next()?, CLIENT_PORT).ok())
}

/// The address at which a host listens, unless its URL has a name.
pub(crate) fn address(variables: &Variables) -> Option<IpAddr> {
    listen_urls(variables)[0].as_ref()?.address()
}

/// A warning for each flag that differs from the variables of a host that stays as it is.
pub(super) fn unused_flags(setup: &Setup, variables: &Variables) -> Vec<String> {
    let mut unused = Vec::new();
    if setup.address.is_some_and(|wanted| address(variables) != Some(wanted)) {
        unused.push(match &listen_urls(variables)[0] {
            Some(url) => format!("--address is not used: the host stays at {}", url.host),
            None => "--address is not used: the host listens on no address".to_owned(),
        });
    }
    if setup.zone.is_some() && setup.zone.as_ref() != variables.get(ZONE) {
        unused.push("--zone is not used: the host keeps its zone".to_owned());
    }
    if setup.no_server && !is_client(variables) {
        unused.push("--no-server is not used: the host can still run etcd".to_owned());
    }
    let next = "to change that, edit /etc/default/quorate, or run `quorate host remove` first";
    unused.into_iter().map(|text| format!("{text}; {next}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn first() -> Settings {
        let setup = Setup { zone: Some("a".into()), ..Setup::default() };
        Settings::first(&setup, &HostName::parse("h1").unwrap(), "10.0.0.1".parse().unwrap())
    }

    #[test]
    fn repeated_command_changes_only_what_it_names() {
        let saved = Settings::parse(&first().render());
        assert_eq!(saved.clone().with(&Setup::default(), None), first());
        let moved = saved.with(&Setup::default(), "fd00::2".parse().ok());
        assert_eq!(moved.variables[SERVER_URLS], "https://[fd00::2]:2380");
        assert_eq!((&*moved.variables[ZONE], moved.follows), ("a", true));
    }

    #[test]
    fn only_flags_that_differ_are_unused() {
        let unused = |address: &str, zone: &str| {
            let (address, zone) = (address.parse().ok(), Some(zone.to_owned()));
            unused_flags(&Setup { address, zone, ..Setup::default() }, &first().variables)
        };
        assert_eq!(unused("10.0.0.1", "a"), [""; 0]);
        assert!(unused("10.0.0.2", "a")[0].contains("the host stays at 10.0.0.1"));
        assert_eq!(unused("10.0.0.2", "b").len(), 2);
    }
}
