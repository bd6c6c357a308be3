//! Chooses the keys of a new header.

use std::collections::{BTreeMap, BTreeSet};

use super::directives::{Proposal, client_in};
use super::machines::Machines;
use super::network;
use super::programs::{self, Kind};
use super::prose::has_word;
use super::scan::Page;
use crate::document::syntax::Command;
use crate::document::values::placeholders;

/// The keys of the header, for the blocks with these directives.
pub(super) fn keys(page: &Page<'_>, machines: &Machines, directives: &[Proposal]) -> toml::Table {
    let (mut packages, mut values) = (BTreeSet::new(), BTreeSet::new());
    let mut has_systemd = false;
    let mut has_ssh = false;
    let mut has_net_admin = false;
    for (code, proposal) in page.codes.iter().zip(directives) {
        let directive = proposal.directive.as_deref().unwrap_or_default();
        let runs = proposal.runs(code);
        for step in code.steps() {
            let command = Command::of(&step.command);
            let calls = command.calls().filter(|it| runs || programs::kind(it) == Kind::Install);
            packages.extend(calls.flat_map(programs::packages).map(str::to_owned));
            has_systemd |= runs && command.runs_any(&["systemctl", "journalctl"]);
            has_systemd |= runs && command.calls().any(network::needs_mounts);
            has_ssh |= runs && command.calls().any(network::needs_ssh);
            has_net_admin |= runs && command.calls().any(network::needs_net_admin);
            values.extend(placeholders(&step.command).filter(|_| runs).map(str::to_owned));
        }
        if let Some(client) = client_in(directive).filter(|_| code.session.is_some()) {
            packages.extend(
                Command::of(&client).calls().flat_map(programs::packages).map(str::to_owned),
            );
        } else if directive.starts_with("file") || directive.contains("into=") {
            values.extend(placeholders(&code.part.frame.body.join("\n")).map(str::to_owned));
        }
    }

    let mut keys = toml::Table::new();
    let mut set = |key: &str, value: toml::Value| keys.insert(key.to_owned(), value);
    set("nodes", machines.names.clone().into());
    if has_ssh {
        set("ssh", true.into());
        packages.retain(|package| !lab::SSH_PACKAGES.contains(&package.as_str()));
    }
    if has_net_admin {
        set("net_admin", true.into());
    }
    if !packages.is_empty() {
        set("packages", Vec::from_iter(packages).into());
    }
    if has_systemd {
        set("systemd", true.into());
    }
    if !machines.hosts.is_empty() {
        set("hosts", machines.hosts.clone().into());
    }
    values.retain(|placeholder| !page.defaults.values.has(placeholder));
    let pairs = values.iter().filter_map(|name| Some((name.clone(), value(name, machines)?)));
    let values = BTreeMap::from_iter(pairs);
    if !values.is_empty() {
        set("values", values.into());
    }
    keys
}

/// The value of a placeholder that names a node, such as `<web-ip>` or `<web>`.
pub(super) fn value(placeholder: &str, machines: &Machines) -> Option<String> {
    let text = placeholder.trim_matches(['<', '>']).to_lowercase().replace(['-', '_', '.'], " ");
    let [node] = &machines.named_in(&text)[..] else { return None };
    if has_word(&text, "ip addr address") {
        return Some(format!("${{{node}.address}}"));
    }
    let is_name = machines.called(&text).is_some() || has_word(&text, "host hostname name");
    is_name.then(|| node.clone())
}
