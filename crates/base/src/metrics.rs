//! Metrics of an agent, in the text format of Prometheus. [`TABLE`] lists all metrics with their
//! help texts.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Write};
use std::time::Duration;

/// The content type of the text that [`render`] returns.
pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The description of a metric.
#[derive(Clone, Copy, Debug)]
pub struct Metric {
    /// The name.
    pub name: &'static str,
    /// `gauge`, `counter` or `histogram`.
    pub kind: &'static str,
    /// One sentence that explains the metric to users.
    pub help: &'static str,
}

const fn gauge(name: &'static str, help: &'static str) -> Metric {
    Metric { name, kind: "gauge", help }
}

/// All metrics. New ones may be added, but names are never changed or removed.
pub const TABLE: &[Metric] = &[
    gauge("quorate_build_info", "Always 1; the label gives the version of the agent."),
    gauge("quorate_resources", "Resources of the running graph by kind and state."),
    Metric {
        name: "quorate_runs_total",
        kind: "counter",
        help: "Completed resource runs, by kind and result: unchanged, changed, would-change, \
             failed.",
    },
    Metric { name: "quorate_run_seconds", kind: "histogram", help: "How long runs took, by kind." },
    gauge("quorate_graph_generation", "How many graphs the agent has applied since its start."),
    gauge("quorate_graph_start_time_seconds", "When the running graph was applied, in Unix time."),
    gauge(
        "quorate_graph_refused",
        "1 while the graph file has errors and the agent keeps applying the previous graph.",
    ),
    gauge("quorate_converged", "1 when nothing is running or pending."),
    gauge("quorate_well", "1 while `quorate status` succeeds on this host."),
    gauge("quorate_waiting", "Always 1; the label gives a cause for which something is held back."),
    gauge("quorate_paused", "1 while `quorate pause` keeps the agent from changing the host."),
    gauge("quorate_drift", "Resources that differ and are left alone, because of a pause or noop."),
    gauge("quorate_exports", "Resources that this host has published for other hosts."),
    gauge("quorate_collected", "Resources that this host collects from exports."),
    gauge("quorate_rules_held", "Collect rules that hold back a change, as after a sudden drop."),
    gauge("quorate_healthy", "1 while a probe, a service or the last job of a timer is healthy."),
    gauge("quorate_cluster_role", "Always 1; the label gives this host's role in the cluster."),
    gauge("quorate_cluster_members", "Cluster members, by role and reachability."),
    gauge("quorate_cluster_voters_wanted", "How many voters the cluster should have."),
    gauge("quorate_cluster_quorum", "1 when more than half of the voters follow one leader."),
];

/// The upper bounds of the buckets of `quorate_run_seconds`, in milliseconds.
const BOUNDS_MS: [u32; 10] = [1, 5, 10, 50, 100, 500, 1_000, 5_000, 30_000, 120_000];

/// The number and duration of resource runs since the agent started.
#[derive(Clone, Debug, Default)]
pub struct Counters {
    kinds: BTreeMap<String, KindCounters>,
}

#[derive(Clone, Debug, Default)]
struct KindCounters {
    /// The number of runs for each result.
    runs: BTreeMap<&'static str, u64>,
    durations: Histogram,
}

#[derive(Clone, Debug, Default)]
struct Histogram {
    /// The number of runs in each bucket. The counts are not cumulative.
    buckets: [u64; BOUNDS_MS.len()],
    count: u64,
    sum: Duration,
}

impl Counters {
    /// How many runs have ended.
    pub fn runs(&self) -> u64 {
        self.kinds.values().map(|kind| kind.durations.count).sum()
    }

    /// Adds one finished resource run to the metrics of the resource kind `kind`.
    pub fn record_run(&mut self, kind: &str, result: &'static str, took: Duration) {
        let counters = match self.kinds.get_mut(kind) {
            Some(known) => known,
            None => self.kinds.entry(kind.to_owned()).or_default(),
        };
        *counters.runs.entry(result).or_default() += 1;
        let histogram = &mut counters.durations;
        histogram.count += 1;
        histogram.sum = histogram.sum.saturating_add(took);
        let bound = |ms: &u32| took <= Duration::from_millis(u64::from(*ms));
        if let Some(at) = BOUNDS_MS.iter().position(bound) {
            histogram.buckets[at] += 1;
        }
    }
}

/// The current values of the metrics. The agent reads them for each metrics request.
#[derive(Clone, Debug, Default)]
pub struct Reading {
    /// Number of resources by kind and state.
    pub resources: BTreeMap<(String, &'static str), u64>,
    /// Number of graphs that the agent has accepted.
    pub generation: u64,
    /// The time when the running graph was accepted, in Unix time.
    pub graph_since: Duration,
    /// Whether an older graph keeps running because the graph file has mistakes.
    pub refused: bool,
    /// Whether the agent has converged.
    pub converged: bool,
    /// Whether the host has no problem.
    pub is_well: bool,
    /// The causes for which something is held back.
    pub waits: BTreeSet<String>,
    /// Whether the agent is paused.
    pub paused: bool,
    /// Number of resources that differ and are left alone.
    pub drift: usize,
    /// Number of exported resources.
    pub exports: usize,
    /// Number of collected resources.
    pub collected: usize,
    /// Number of collect rules that hold back a change.
    pub held_rules: usize,
    /// Whether each resource with a known health is healthy.
    pub healthy: Vec<(String, bool)>,
    /// Values about the cluster; `None` for a standalone agent.
    pub cluster: Option<Cluster>,
}

/// The current values of the metrics that describe the cluster.
#[derive(Clone, Debug, Default)]
pub struct Cluster {
    /// The role of this host.
    pub role: &'static str,
    /// The number of members, grouped by role and by whether they answer.
    pub members: BTreeMap<(&'static str, bool), u64>,
    /// The desired number of voters, if known.
    pub voters_wanted: Option<u16>,
    /// Whether the cluster has a quorum.
    pub quorum: bool,
}

/// Returns all metrics as text. Metrics without a value are left out.
pub fn render(version: &str, counters: &Counters, now: &Reading) -> String {
    let mut samples: Vec<(&'static str, String)> = Vec::new();
    let mut one = |name: &'static str, labels: &[(&str, &str)], value: &dyn fmt::Display| {
        samples.push((name, sample(name, labels, value)));
    };
    one("quorate_build_info", &[("version", version)], &1);
    for ((kind, state), n) in &now.resources {
        one("quorate_resources", &[("kind", kind), ("state", state)], n);
    }
    for (kind, KindCounters { runs, .. }) in &counters.kinds {
        for (result, n) in runs {
            one("quorate_runs_total", &[("kind", kind), ("result", result)], n);
        }
    }
    one("quorate_graph_generation", &[], &now.generation);
    one("quorate_graph_start_time_seconds", &[], &now.graph_since.as_secs_f64());
    one("quorate_graph_refused", &[], &u8::from(now.refused));
    one("quorate_converged", &[], &u8::from(now.converged));
    one("quorate_well", &[], &u8::from(now.is_well));
    for cause in &now.waits {
        one("quorate_waiting", &[("cause", cause)], &1);
    }
    one("quorate_paused", &[], &u8::from(now.paused));
    one("quorate_drift", &[], &now.drift);
    one("quorate_exports", &[], &now.exports);
    one("quorate_collected", &[], &now.collected);
    one("quorate_rules_held", &[], &now.held_rules);
    for (resource, is_healthy) in &now.healthy {
        one("quorate_healthy", &[("resource", resource)], &u8::from(*is_healthy));
    }
    if let Some(cluster) = &now.cluster {
        one("quorate_cluster_role", &[("role", cluster.role)], &1);
        for ((role, up), n) in &cluster.members {
            let up = if *up { "true" } else { "false" };
            one("quorate_cluster_members", &[("role", role), ("up", up)], n);
        }
        if let Some(wanted) = &cluster.voters_wanted {
            one("quorate_cluster_voters_wanted", &[], wanted);
        }
        one("quorate_cluster_quorum", &[], &u8::from(cluster.quorum));
    }
    for (kind, KindCounters { durations: histogram, .. }) in &counters.kinds {
        samples.push(("quorate_run_seconds", histogram.samples("quorate_run_seconds", kind)));
    }
    let mut out = String::new();
    for metric in TABLE {
        let mut of_it = samples.iter().filter(|(name, _)| *name == metric.name).peekable();
        if of_it.peek().is_some() {
            let Metric { name, kind, help } = metric;
            // Writing to a string cannot fail.
            let _written = writeln!(out, "# HELP {name} {help}\n# TYPE {name} {kind}");
        }
        of_it.for_each(|(_, text)| out.push_str(text));
    }
    out
}

impl Histogram {
    fn samples(&self, name: &str, kind: &str) -> String {
        let mut out = String::new();
        let bucket = format!("{name}_bucket");
        let mut below = 0;
        for (ms, n) in BOUNDS_MS.iter().zip(self.buckets) {
            below += n;
            let bound = (f64::from(*ms) / 1000.0).to_string();
            out.push_str(&sample(&bucket, &[("kind", kind), ("le", &bound)], &below));
        }
        out.push_str(&sample(&bucket, &[("kind", kind), ("le", "+Inf")], &self.count));
        let kind = [("kind", kind)];
        out.push_str(&sample(&format!("{name}_sum"), &kind, &self.sum.as_secs_f64()));
        out.push_str(&sample(&format!("{name}_count"), &kind, &self.count));
        out
    }
}

fn sample(name: &str, labels: &[(&str, &str)], value: &dyn fmt::Display) -> String {
    let escaped = |text: &str| text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
    let labels: Vec<String> =
        labels.iter().map(|(key, value)| format!("{key}=\"{}\"", escaped(value))).collect();
    let labels =
        if labels.is_empty() { String::new() } else { format!("{{{}}}", labels.join(",")) };
    format!("{name}{labels} {value}\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn everything() -> String {
        let mut counters = Counters::default();
        counters.record_run("file", "changed", Duration::from_millis(3));
        counters.record_run("file", "failed", Duration::from_secs(600));
        let now = Reading {
            resources: [(("file".to_owned(), "ok"), 2)].into(),
            generation: 3,
            healthy: vec![("probe[web]".to_owned(), true)],
            graph_since: Duration::from_millis(1_500),
            converged: true,
            waits: ["pause".to_owned()].into(),
            cluster: Some(Cluster {
                role: "voter",
                members: [(("voter", true), 3)].into(),
                voters_wanted: Some(5),
                quorum: true,
            }),
            ..Reading::default()
        };
        render("1.2.3", &counters, &now)
    }

    #[test]
    fn rendered_metrics_match_the_table() {
        let text = everything();
        for metric in TABLE {
            let head = format!("# TYPE {} {}\n{}", metric.name, metric.kind, metric.name);
            assert!(text.contains(&head), "{head} is not in\n{text}");
            assert!(text.contains(&format!("# HELP {} {}\n", metric.name, metric.help)));
        }
        for line in text.lines().filter(|line| !line.starts_with('#')) {
            let name = line.split(['{', ' ']).next().unwrap();
            let stem = ["_bucket", "_sum", "_count"].iter().find_map(|end| name.strip_suffix(end));
            let known = |name: &str| TABLE.iter().any(|metric| metric.name == name);
            assert!(known(name) || stem.is_some_and(known), "{line}");
        }
    }

    #[test]
    fn histogram_buckets_are_cumulative() {
        let text = everything();
        for line in [
            "quorate_run_seconds_bucket{kind=\"file\",le=\"0.001\"} 0",
            "quorate_run_seconds_bucket{kind=\"file\",le=\"0.005\"} 1",
            "quorate_run_seconds_bucket{kind=\"file\",le=\"120\"} 1",
            "quorate_run_seconds_bucket{kind=\"file\",le=\"+Inf\"} 2",
            "quorate_run_seconds_sum{kind=\"file\"} 600.003",
            "quorate_run_seconds_count{kind=\"file\"} 2",
            "quorate_runs_total{kind=\"file\",result=\"failed\"} 1",
            "quorate_graph_start_time_seconds 1.5",
        ] {
            assert!(text.lines().any(|found| found == line), "{line} is not in\n{text}");
        }
    }

    #[test]
    fn special_characters_in_labels_are_escaped() {
        assert_eq!(sample("m", &[("k", "a\"b\\c\nd")], &1), "m{k=\"a\\\"b\\\\c\\nd\"} 1\n");
    }
}
