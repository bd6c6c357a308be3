//! Prints the results beside their goals, as a table or as lines of JSON. A missed goal appears in
//! the output, but does not change the exit code.

use std::fmt;
use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use serde_json::{Value, json};

use super::aliases;

/// One line of the table.
#[derive(Clone, Debug, Default)]
pub(super) struct Row {
    /// The name of the row and of the figure, such as `repair p50`.
    pub(super) scenario: &'static str,
    /// Number of resources.
    pub(super) n: usize,
    /// The unit of all numbers in this row.
    pub(super) unit: &'static str,
    pub(super) ours: f64,
    /// The results of the tools that quorate is compared with, as pairs of name and value.
    pub(super) peers: Vec<(&'static str, f64)>,
    /// The baseline: the result of a minimal program that does the same work on this machine.
    pub(super) limit: Option<f64>,
    /// Further measurements of the agent as text, such as processor time and memory.
    pub(super) also: String,
}

/// The performance target for one measurement. On the reference machine, the result must not exceed
/// `most`. If `ratio` is set, the result must also not exceed `ratio` times the baseline.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Goal {
    name: &'static str,
    most: f64,
    ratio: Option<f64>,
}

/// The performance targets. Each entry sets the target for one scenario at one workload size
/// (number of resources). They apply to the profile `dist` on 2 processors of an AMD EPYC.
const GOALS: [(&str, usize, Goal); 78] = [
    ("apply", 10_000, goal("G1", 1200.0, Some(2.1))),
    ("apply", 100_000, goal("G4", 12_000.0, Some(2.1))),
    ("apply durable", 10_000, goal("G2", 1500.0, Some(1.7))),
    ("apply peak", 100_000, goal("G4", 250.0, None)),
    ("apply calls", 2500, goal("G10", 8.0, None)),
    ("no-op", 10_000, goal("G3", 250.0, Some(4.0))),
    ("no-op", 100_000, goal("G4", 2500.0, Some(4.0))),
    ("no-op calls", 2500, goal("G10", 5.0, None)),
    ("instructions", 5000, goal("instructions", 230.0, None)),
    ("instructions site", 5000, goal("instructions", 500.0, None)),
    ("no-op peak", 5000, goal("site", 45.0, None)),
    ("deploy", 5000, goal("site", 20.0, Some(2.0))),
    ("chain", 1000, goal("G5", 120.0, Some(2.0))),
    ("chain/flat", 1000, goal("G5", 1.3, None)),
    ("start first", 1, goal("G6", 20.0, None)),
    ("start first", 1000, goal("G6", 20.0, None)),
    ("repair p50", 10_000, goal("G7", 0.5, Some(3.0))),
    ("repair p99", 10_000, goal("G7", 3.0, Some(4.0))),
    ("busy edit p50", 10_000, goal("G8", 10.0, None)),
    ("busy export p50", 10_000, goal("G8", 10.0, None)),
    ("busy recv p50", 10_000, goal("G8", 10.0, None)),
    ("busy repair p50", 10_000, goal("G8", 10.0, None)),
    ("idle wake-ups", 10_000, goal("G9", 0.0, None)),
    ("idle memory", 10_000, goal("G9", 45.0, None)),
    ("idle each", 10_000, goal("G9", 2.0, None)),
    ("idle instances", 10_000, goal("G9", 1.0, None)),
    ("export p50", 3, goal("G13", 4.0, Some(1.5))),
    ("export p50", 30, goal("G13", 40.0, Some(2.0))),
    ("export p99", 3, goal("G13", 15.0, None)),
    ("many-exports publish", 10_000, goal("G15", 1000.0, Some(2.3))),
    ("many-exports unchanged", 10_000, goal("G15", 200.0, Some(3.0))),
    ("one-change last p50", 100, goal("G14", 15.0, Some(3.0))),
    ("large-graph", ANY, goal("cost", 1.5, None)),
    ("one-change cold", ANY, goal("cold", 2000.0, None)),
    // ext4 without a journal counts 32 KiB for one synced line and one small file.
    ("one-change disk", ANY, goal("disk", 64.0, None)),
    ("one-change reads", ANY, goal("G3", 0.0, None)),
    ("one-change judged", ANY, goal("G3", 1.0, None)),
    ("one-change idle", ANY, goal("G3", 0.0, None)),
    ("discovery failed check", ANY, goal("health", 50.0, None)),
    ("calm-probes", ANY, goal("health", 0.0, None)),
    ("server first", ANY, goal("server", 5760.0, Some(1.2))),
    ("server no-op", ANY, goal("server", 50.0, Some(1.0))),
    ("server no-op peak", ANY, goal("server", 30.0, None)),
    ("server restart extra", ANY, goal("server", 20.0, None)),
    ("puppet many", ANY, goal("puppet", 10_350.0, Some(1.5))),
    ("puppet apache", ANY, goal("puppet", 6240.0, Some(1.2))),
    ("puppet repair file", ANY, goal("puppet", 5.0, None)),
    ("puppet repair concat", ANY, goal("puppet", 200.0, None)),
    ("puppet repair service", ANY, goal("puppet", 1000.0, None)),
    ("puppet memory", ANY, goal("puppet", 160.0, None)),
    ("puppet idle", ANY, goal("puppet", 0.0, None)),
    ("literal apply", 10_000, goal("site", 1320.0, Some(1.1))),
    ("literal no-op", 10_000, goal("site", 275.0, Some(1.1))),
    ("loop apply", 10_000, goal("site", 1440.0, Some(1.2))),
    ("loop no-op", 10_000, goal("site", 300.0, Some(1.2))),
    ("mcl apply", 10_000, goal("site", 1730.0, Some(1.2))),
    ("mcl no-op", 10_000, goal("site", 360.0, Some(1.2))),
    ("mcl change", 300, goal("site", 3.0, None)),
    ("mcl change", 10_000, goal("site", 50.0, None)),
    ("plan-mcl first", 1000, goal("site", 5000.0, None)),
    ("plan-mcl change", 1000, goal("site", 5000.0, None)),
    ("plan first", 1000, goal("site", 3000.0, None)),
    ("plan first peak", 1000, goal("site", 500.0, None)),
    ("plan change", 1000, goal("site", 3000.0, None)),
    ("plan change peak", 1000, goal("site", 500.0, None)),
    ("plan-collect first", 1000, goal("site", 3000.0, None)),
    ("plan-collect first peak", 1000, goal("site", 500.0, None)),
    ("plan-collect change", 1000, goal("site", 3000.0, None)),
    ("plan-collect change peak", 1000, goal("site", 500.0, None)),
    ("plan first growth", ANY, goal("site", 1.0, None)),
    ("plan change growth", ANY, goal("site", 1.0, None)),
    ("archive unpack", 58_000, goal("archive", 20_000.0, Some(2.0))),
    ("archive unpack peak", 58_000, goal("archive", 100.0, None)),
    ("archive start", 58_000, goal("archive", 3000.0, Some(0.3))),
    ("archive replace", 58_000, goal("archive", 20_000.0, Some(1.0))),
    ("archive remove", 58_000, goal("archive", 20_000.0, Some(1.0))),
    ("archive logging", ANY, goal("archive", 1.0, None)),
    ("machine code", ANY, goal("code", 70.0, None)),
];

/// Stands for "any number of resources" in an entry of [`GOALS`].
const ANY: usize = 0;

const fn goal(name: &'static str, most: f64, ratio: Option<f64>) -> Goal {
    Goal { name, most, ratio }
}

impl Row {
    fn goal(&self) -> Option<Goal> {
        let here = |n: usize| n == self.n || n == ANY;
        let found = GOALS.iter().find(|(name, n, _)| *name == self.scenario && here(*n))?;
        Some(found.2)
    }

    fn best_peer(&self) -> Option<f64> {
        self.peers.iter().map(|(_, value)| *value).min_by(f64::total_cmp)
    }

    fn times_limit(&self) -> Option<f64> {
        self.limit.filter(|limit| *limit > 0.0).map(|limit| self.ours / limit)
    }

    /// Describes whether the row meets both parts of its goal: the maximum value, and the maximum
    /// ratio to the baseline.
    fn met(&self, goal: Goal) -> String {
        let yes = |met: bool| if met { "yes" } else { "no" };
        let number = yes(self.ours <= goal.most);
        match (goal.ratio, self.times_limit()) {
            (Some(most), Some(times)) => format!("{number}, ratio {}", yes(times <= most)),
            _ => number.to_owned(),
        }
    }

    fn cells(&self, tools: &[&str]) -> Vec<String> {
        let show = |value: Option<f64>| value.map_or_else(|| "-".to_owned(), number);
        let times =
            |value: Option<f64>| value.map_or_else(|| "-".to_owned(), |it| format!("{it:.2}"));
        let mut cells = vec![self.scenario.to_owned(), self.n.to_string(), self.unit.to_owned()];
        cells.push(number(self.ours));
        for tool in tools {
            let found = self.peers.iter().find(|(name, _)| name == tool);
            cells.push(show(found.map(|(_, value)| *value)));
        }
        cells.push(show(self.limit));
        if !tools.is_empty() {
            cells.push(times(self.best_peer().map(|peer| self.ours / peer)));
        }
        cells.push(times(self.times_limit()));
        let goal = self.goal();
        cells.push(goal.map_or_else(|| "-".to_owned(), |it| it.text()));
        cells.push(goal.map_or_else(|| "-".to_owned(), |it| self.met(it)));
        cells.push(self.also.clone());
        cells
    }

    /// The row as a JSON object. `scenario` holds the former name, which scripts may look for.
    pub(super) fn json(&self) -> Value {
        let peers: serde_json::Map<String, Value> =
            self.peers.iter().map(|(name, value)| ((*name).to_owned(), json!(value))).collect();
        let goal = self.goal();
        json!({"name": self.scenario, "scenario": aliases::scenario(self.scenario),
            "n": self.n, "unit": self.unit, "ours": self.ours,
            "peers": peers, "limit": self.limit, "ours_by_limit": self.times_limit(),
            "goal": goal.map(|it| it.name), "goal_number": goal.map(|it| it.most),
            "goal_ratio": goal.and_then(|it| it.ratio),
            "met": goal.map(|it| self.met(it)), "also": self.also})
    }
}

impl Goal {
    fn text(self) -> String {
        let ratio = self.ratio.map_or_else(String::new, |it| format!(", {it} x"));
        format!("<= {}{ratio}", number(self.most))
    }
}

/// Formats the rows with a heading. `tools` names the other tools that were measured.
pub(super) fn lines(rows: &[Row], tools: &[&str]) -> Vec<String> {
    let mut heading = vec!["scenario", "n", "unit", "ours"];
    heading.extend(tools);
    heading.push("limit");
    heading.extend((!tools.is_empty()).then_some("ours/peer"));
    heading.extend(["ours/limit", "goal", "met?", "also"]);
    let mut table: Vec<Vec<String>> = vec![heading.into_iter().map(str::to_owned).collect()];
    table.extend(rows.iter().map(|row| row.cells(tools)));
    lab::ui::table(&table)
}

/// Appends the rows to a file, each as a line of JSON.
pub(super) fn append_json(rows: &[Row], path: &Path) -> anyhow::Result<()> {
    let open = File::options().create(true).append(true).open(path);
    let mut file = open.context("cannot write the JSON")?;
    for row in rows {
        writeln!(file, "{}", row.json())?;
    }
    Ok(())
}

/// A percentile of the durations, by the nearest-rank method.
pub(super) fn rank(all: &[Duration], percent: usize) -> Option<Duration> {
    let mut all = all.to_vec();
    all.sort_unstable();
    let rank = (all.len() * percent).div_ceil(100).max(1);
    all.get(rank - 1).copied()
}

/// The minimum, median, 95th percentile and maximum of a set of durations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Spread {
    /// The smallest.
    pub(super) min: Duration,
    /// The median.
    pub(super) median: Duration,
    /// The 95th percentile.
    pub(super) p95: Duration,
    /// The largest.
    pub(super) max: Duration,
}

impl Spread {
    /// The spread of these durations. `None` if there are none.
    pub(super) fn of(durations: &[Duration]) -> Option<Spread> {
        let at = |percent| rank(durations, percent);
        Some(Spread { min: at(0)?, median: at(50)?, p95: at(95)?, max: at(100)? })
    }
}

impl fmt::Display for Spread {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, value) in [self.min, self.median, self.p95, self.max].into_iter().enumerate() {
            let gap = if index == 0 { "" } else { " " };
            write!(f, "{gap}{:8.3}", value.as_secs_f64() * 1000.0)?;
        }
        Ok(())
    }
}

/// A number with about three significant digits.
pub(super) fn number(value: f64) -> String {
    match value {
        _ if value.fract() == 0.0 => format!("{value:.0}"),
        _ if value.abs() >= 100.0 => format!("{value:.0}"),
        _ if value.abs() >= 10.0 => format!("{value:.1}"),
        _ if value.abs() >= 1.0 => format!("{value:.2}"),
        _ => format!("{value:.3}"),
    }
}

/// Converts a duration to milliseconds.
pub(super) fn ms(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1000.0
}

/// Estimates `k` in `time = c * size^k` from two pairs of size and time.
pub(super) fn exponent(small: (usize, f64), large: (usize, f64)) -> f64 {
    (large.1 / small.1).ln() / (large.0 as f64 / small.0 as f64).ln()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn row_shows_which_part_of_its_goal_is_met() {
        let row = |ours, limit| Row {
            scenario: "apply",
            n: 10_000,
            unit: "ms",
            ours,
            peers: vec![("cfengine", 5600.0), ("puppet", 70_000.0)],
            limit: Some(limit),
            also: String::new(),
        };
        for (ours, limit, met) in [
            (1000.0, 570.0, "yes, ratio yes"),
            (1000.0, 400.0, "yes, ratio no"),
            (2000.0, 1000.0, "no, ratio yes"),
        ] {
            assert_eq!(row(ours, limit).json()["met"], met);
        }
        let lines = lines(&[row(1400.0, 1000.0)], &["cfengine", "puppet"]);
        assert!(lines[0].starts_with("scenario  n      unit  ours  cfengine  puppet  limit"));
        assert!(lines[1].contains("0.25       1.40        <= 1200, 2.1 x"), "{}", lines[1]);
    }

    #[test]
    fn twice_the_work_in_four_times_the_time_is_exponent_two() {
        assert!((exponent((100, 1.0), (200, 4.0)) - 2.0).abs() < 1e-9);
    }

    #[test]
    fn numbers_are_short() {
        for (value, text) in [(8.0, "8"), (1234.4, "1234"), (12.34, "12.3"), (0.1234, "0.123")] {
            assert_eq!(number(value), text);
        }
    }

    #[test]
    fn percentiles_are_measured_values() {
        for (values, expected) in [
            (vec![], None),
            (vec![7], Some([7, 7, 7, 7])),
            (vec![3, 1, 2], Some([1, 2, 3, 3])),
            ((1..=100).rev().collect(), Some([1, 50, 95, 100])),
        ] {
            let ms = Duration::from_millis;
            let spread = Spread::of(&values.iter().copied().map(ms).collect::<Vec<_>>());
            let expected = expected.map(|[min, median, p95, max]| Spread {
                min: ms(min),
                median: ms(median),
                p95: ms(p95),
                max: ms(max),
            });
            assert_eq!(spread, expected, "{values:?}");
        }
    }

    #[test]
    fn spread_is_shown_in_milliseconds() {
        let spread = Spread::of(&[Duration::from_micros(1500)]).expect("it is not empty");
        assert_eq!(spread.to_string(), "   1.500    1.500    1.500    1.500");
    }
}
