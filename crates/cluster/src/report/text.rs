//! Formats a report as text. The text has a summary, a table of hosts, and the reasons why hosts
//! have to wait for a membership change.

use super::{Cluster, HostReport, Report};
use crate::time;
use crate::topology::status::Role;
use quorate_base::ident::{counted, listed};

/// Formats the report, with a final line break.
pub fn render(report: &Report) -> String {
    render_marked(report, &|line, _| line.to_owned())
}

/// Like [`render`]. `mark` gets each line about the quorum or a member, and whether that is well.
pub fn render_marked(report: &Report, mark: &dyn Fn(&str, bool) -> String) -> String {
    let mut out = Lines { text: String::new(), mark };
    let etcd = report.etcd.as_ref().map(|v| format!(", etcd {v}")).unwrap_or_default();
    if !report.host.is_empty() {
        let role = Role::shown(report.role.as_str());
        out.fact("host", &format!("{} ({role}{etcd})", report.host));
    }
    if let Some(reason) = &report.reason {
        out.fact("", reason);
    }
    let Some(cluster) = &report.cluster else {
        out.fact("cluster", "none found yet");
        return out.text;
    };
    facts(&mut out, report, cluster);
    out.text.push('\n');
    table(&mut out, report, cluster);
    out.text.push('\n');
    waiting(&mut out, report, cluster);
    out.text
}

struct Lines<'a> {
    text: String,
    mark: &'a dyn Fn(&str, bool) -> String,
}

impl Lines<'_> {
    fn line(&mut self, line: &str) {
        self.judged_line(line, None);
    }

    fn judged_line(&mut self, line: &str, is_well: Option<bool>) {
        // Replace control characters. Otherwise, text from another host could send escape sequences
        // to the terminal or insert line breaks.
        let line = line.replace(char::is_control, "\u{fffd}");
        match is_well {
            Some(is_well) => self.text.push_str(&(self.mark)(line.trim_end(), is_well)),
            None => self.text.push_str(line.trim_end()),
        }
        self.text.push('\n');
    }

    fn fact(&mut self, key: &str, value: &str) {
        self.line(&format!("{key:<10} {value}"));
    }
}

fn facts(out: &mut Lines<'_>, report: &Report, cluster: &Cluster) {
    let created = cluster.created.map(|at| format!(", created {} ago", time::ago(at, report.at)));
    let epoch = cluster.epoch.filter(|n| *n > 0);
    let epoch = epoch.map(|n| format!(", recovered {n} time{}", if n == 1 { "" } else { "s" }));
    let epoch = epoch.unwrap_or_default();
    out.fact("cluster", &format!("{}{}{epoch}", cluster.uuid, created.unwrap_or_default()));
    let desired = match cluster.desired {
        Some(n) => format!("desired {n}"),
        None => "desired number unknown".to_owned(),
    };
    out.fact("voters", &format!("{} of {} up, {desired}", cluster.up, cluster.voters));
    out.judged_line(&format!("tolerance  {}", tolerance(cluster)), Some(cluster.quorum));
    out.fact("leader", cluster.leader.as_deref().unwrap_or("none"));
    if let Some(decides) =
        cluster.decides.as_ref().filter(|one| Some(*one) != cluster.leader.as_ref())
    {
        out.fact("controller", decides);
    }
    if let Some(protected) = &cluster.protected {
        out.fact("writes", protected);
    }
    if !cluster.vulnerable.is_empty() {
        let warning = format!(
            "etcd on {} has known vulnerabilities that bypass permissions; install 3.5.37, 3.6.18, \
             3.7.5 or a later patch release with `quorate host upgrade --etcd FILE`",
            listed(&cluster.vulnerable)
        );
        out.fact("warning", &warning);
    }
    if !cluster.cannot_restore.is_empty() {
        let warning = format!(
            "{} could not restore a snapshot, because etcdutl is missing; run `quorate host \
             upgrade --etcd FILE`, or install the package etcd-client and restart the agent",
            listed(&cluster.cannot_restore)
        );
        out.fact("warning", &warning);
    }
    if let Some(note) = &cluster.note {
        out.fact("note", note);
    }
}

/// Describes the failure tolerance.
fn tolerance(cluster: &Cluster) -> String {
    match cluster.tolerance {
        None => "no quorum: too few voters answer, so writes fail".to_owned(),
        Some(0) if cluster.voters == 1 => {
            "0 failures: if the only voter fails, writes stop".to_owned()
        }
        Some(0) => "0 failures: if one more voter fails, writes stop".to_owned(),
        Some(n) => counted(n, "failure"),
    }
}

const HEAD: [&str; 8] = ["HOST", "ROLE", "STATE", "LAG", "ETCD", "DATA", "AGENT", "CLIENTS"];

fn table(out: &mut Lines<'_>, report: &Report, cluster: &Cluster) {
    let mut rows = vec![HEAD.map(str::to_owned)];
    rows.extend(cluster.hosts.iter().map(|host| row(host, report, cluster)));
    let width = |n: usize| rows.iter().map(|row| row[n].chars().count()).max().unwrap_or_default();
    let widths: Vec<usize> = (0..HEAD.len()).map(width).collect();
    let are_up = cluster.hosts.iter().map(|host| host.member.as_ref().map(|member| member.up));
    for (row, is_up) in rows.iter().zip([None].into_iter().chain(are_up)) {
        let cells = row.iter().zip(&widths).map(|(cell, width)| format!("{cell:<width$}"));
        out.judged_line(&cells.collect::<Vec<_>>().join("  "), is_up);
    }
}

fn row(host: &HostReport, report: &Report, cluster: &Cluster) -> [String; 8] {
    let none = || "-".to_owned();
    let member = host.member.as_ref();
    let health = member.and_then(|one| one.health.as_ref());
    let agent = host.agent.as_ref();
    let gone = if cluster.readable { "missing" } else { "unknown" };
    [
        if host.host.is_empty() { none() } else { host.host.clone() },
        Role::shown(host.role.map_or("-", Role::as_str)).to_owned(),
        state(host, report),
        health.filter(|one| one.index > 0).map_or_else(none, |one| one.lag.to_string()),
        health
            .map(|one| one.version.clone())
            .filter(|version| !version.is_empty())
            .or_else(|| agent.and_then(|one| one.etcd.clone()))
            .unwrap_or_else(none),
        health
            .filter(|one| one.db_bytes > 0)
            .map_or_else(none, |one| quorate_base::text::size(one.db_bytes)),
        agent.map_or_else(
            || gone.to_owned(),
            |one| format!("{}, {}", one.version, time::ago(one.started, report.at)),
        ),
        member.filter(|one| !one.client.is_empty()).map_or_else(none, |one| one.client.join(",")),
    ]
}

fn state(host: &HostReport, report: &Report) -> String {
    match &host.member {
        None if host.role == Some(Role::Volunteer) => "ready".to_owned(),
        None => "-".to_owned(),
        Some(one) if one.leader => "leads".to_owned(),
        Some(one) if one.up => "up".to_owned(),
        Some(one) if one.health.is_some() => "no leader".to_owned(),
        Some(one) if one.since == 0 => "down".to_owned(),
        Some(one) => format!("down {}", time::ago(one.since, report.at)),
    }
}

fn waiting(out: &mut Lines<'_>, report: &Report, cluster: &Cluster) {
    match &cluster.pending {
        Some(ticket) => {
            let (doing, host) = (ticket.kind.describe_action(), &ticket.host);
            let age = time::ago(ticket.started, report.at);
            let (by, why) = (&ticket.by, &ticket.why);
            out.fact("pending", &format!("{doing} {host} for {age} (by {by}): {why}"));
        }
        None if cluster.readable => out.fact("pending", "nothing"),
        None => out.fact("pending", "unknown"),
    }
    for host in &cluster.hosts {
        for why in &host.why {
            out.fact("waiting", &format!("{}: {why}", host.host));
        }
    }
    for (host, at) in &cluster.last_seen {
        if cluster.hosts.iter().all(|listed| listed.host != *host) {
            out.fact("offline", &format!("{host}: {}", time::last_seen(*at)));
        }
    }
}
