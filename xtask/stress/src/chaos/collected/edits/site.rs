//! The site that the operator edits. Each host exports its release, and runs four services that
//! list the selected hosts. Each reload and each restart appends a line to one shared journal.

use std::collections::BTreeSet;

use crate::chaos::recipes::Entries;

/// A service with its rule. It reads all files in the directory that has its name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Service {
    /// A gathered file, guarded by `min`.
    Balancer,
    /// A gathered file, guarded by `max_drop`.
    Monitor,
    /// A file for each host, with `gone: remove`. So its guard must not keep a deselected host.
    Firewall,
    /// A file for each host, in a directory with `purge`.
    Keys,
}

impl Service {
    pub(super) const ALL: [Service; 4] =
        [Service::Balancer, Service::Monitor, Service::Firewall, Service::Keys];
    /// The services whose guards let one host leave, and keep all further ones.
    pub(super) const GUARDED: [Service; 2] = [Service::Balancer, Service::Monitor];

    pub(super) fn name(self) -> &'static str {
        match self {
            Service::Balancer => "balancer",
            Service::Monitor => "monitor",
            Service::Firewall => "firewall",
            Service::Keys => "keys",
        }
    }
}

/// One version of the site.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Site {
    /// A new release restarts the application of each host.
    pub(super) release: u32,
    /// Ends the name of the export that the guarded services gather.
    pub(super) export_suffix: u32,
    /// Ends the name of each rule.
    pub(super) rule_suffix: u32,
    /// The hosts that the group leaves out.
    pub(super) outside_group: BTreeSet<u8>,
    /// How many names in the group belong to no host.
    pub(super) future_hosts: u8,
}

impl Site {
    pub(super) fn rule_name(&self, service: Service) -> String {
        format!("{}-{}", service.name(), self.rule_suffix)
    }

    /// `folder` contains the journal, and a folder for each host.
    pub(super) fn text(&self, hosts: u8, folder: &str) -> String {
        let members = (1..=hosts + self.future_hosts).filter(|it| !self.outside_group.contains(it));
        let members: Vec<String> = members.map(|host| format!("h{host}")).collect();
        include_str!("site.yaml")
            .replace("$MEMBERS", &members.join(", "))
            .replace("$RELEASE", &self.release.to_string())
            .replace("$EXPORT", &self.export_suffix.to_string())
            .replace("$RULE", &self.rule_suffix.to_string())
            .replace("$MIN", &(hosts - 1).to_string())
            .replace("$FOLDER", &serde_json::Value::from(folder).to_string())
    }
}

/// Reads a host and its release, such as `h2:7`.
pub(super) fn parse_entry(word: &str) -> Option<(u8, u32)> {
    let (host, release) = word.strip_prefix('h')?.split_once(':')?;
    Some((host.parse().ok()?, release.parse().ok()?))
}

/// Returns `None` if the text has another word than an entry, or a host twice.
pub(super) fn parse_entries(text: &str) -> Option<Entries> {
    let entries: Entries = text.split_whitespace().filter_map(parse_entry).collect();
    (entries.len() == text.split_whitespace().count()).then_some(entries)
}
