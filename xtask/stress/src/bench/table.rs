//! Prints the results beside their goals, as a table or as lines of JSON. A missed goal appears in
//! the output, but does not change the exit code.

use std::fmt;
use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use serde_json::{Value, json};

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
    /// The name and the result of the tool that quorate is compared with.
    pub(super) peer: Option<(&'static str, f64)>,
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
const GOALS: [(&str, usize, Goal); 18] = [
    ("apply", 10_000, goal("G1", 1200.0, Some(2.1))),
    ("apply", 100_000, goal("G4", 12_000.0, Some(2.1))),
    ("apply peak", 100_000, goal("G4", 250.0, None)),
    ("no-op", 10_000, goal("G3", 250.0, Some(4.0))),
    ("no-op", 100_000, goal("G4", 2500.0, Some(4.0))),
    ("instructions", 5000, goal("instructions", 230.0, None)),
    ("instructions site", 5000, goal("instructions", 500.0, None)),
    ("no-op peak", 5000, goal("site", 45.0, None)),
    ("deploy", 5000, goal("site", 20.0, Some(2.0))),
    ("repair p50", 10_000, goal("G7", 0.5, Some(3.0))),
    ("repair p99", 10_000, goal("G7", 3.0, Some(4.0))),
    ("idle wake-ups", 10_000, goal("G9", 0.0, None)),
    ("idle memory", 10_000, goal("G9", 45.0, None)),
    ("idle each", 10_000, goal("G9", 2.0, None)),
    ("export p50", 3, goal("G13", 4.0, Some(1.5))),
    ("export p50", 30, goal("G13", 40.0, Some(2.0))),
    ("export p99", 3, goal("G13", 15.0, None)),
    ("discovery failed check", 3, goal("health", 50.0, None)),
];

const fn goal(name: &'static str, most: f64, ratio: Option<f64>) -> Goal {
    Goal { name, most, ratio }
}

impl Row {
    fn goal(&self) -> Option<Goal> {
        let found = GOALS.iter().find(|(name, n, _)| *name == self.scenario && *n == self.n)?;
        Some(found.2)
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

    fn cells(&self, has_peer_column: bool) -> Vec<String> {
        let show = |value: Option<f64>| value.map_or_else(|| "-".to_owned(), number);
        let times =
            |value: Option<f64>| value.map_or_else(|| "-".to_owned(), |it| format!("{it:.2}"));
        let mut cells = vec![self.scenario.to_owned(), self.n.to_string(), self.unit.to_owned()];
        cells.push(number(self.ours));
        let peer = self.peer.map(|(_, value)| value);
        if has_peer_column {
            cells.push(show(peer));
        }
        cells.push(show(self.limit));
        if has_peer_column {
            cells.push(times(peer.map(|peer| self.ours / peer)));
        }
        cells.push(times(self.times_limit()));
        let goal = self.goal();
        cells.push(goal.map_or_else(|| "-".to_owned(), |it| it.text()));
        cells.push(goal.map_or_else(|| "-".to_owned(), |it| self.met(it)));
        cells.push(self.also.clone());
        cells
    }

    fn json(&self) -> Value {
        let peers: serde_json::Map<String, Value> =
            self.peer.iter().map(|(name, value)| ((*name).to_owned(), json!(value))).collect();
        let goal = self.goal();
        json!({"name": self.scenario, "scenario": self.scenario,
            "n": self.n, "unit": self.unit, "ours": self.ours,
            "peers": peers, "limit": self.limit, "ours_by_limit": self.times_limit(),
            "goal": goal.map(|it| it.name), "goal_number": goal.map(|it| it.most),
            "goal_ratio": goal.and_then(|it| it.ratio),
            "met": goal.map(|it| self.met(it)), "also": self.also})
    }
}

impl Goal {
    fn text(self) -> String {
        let ratio = self.ratio.map_or_default(|it| format!(", {it} x"));
        format!("<= {}{ratio}", number(self.most))
    }
}

/// Formats the rows with a heading.
fn lines(rows: &[Row]) -> Vec<String> {
    let peer = rows.iter().find_map(|row| row.peer).map(|(name, _)| name);
    let mut heading = vec!["scenario", "n", "unit", "ours"];
    match peer {
        Some(name) => heading.extend([name, "limit", "ours/peer"]),
        None => heading.push("limit"),
    }
    heading.extend(["ours/limit", "goal", "met?", "also"]);
    let mut table: Vec<Vec<String>> = vec![heading.into_iter().map(str::to_owned).collect()];
    table.extend(rows.iter().map(|row| row.cells(peer.is_some())));
    lab::ui::table(&table)
}

/// Prints the table. With `json`, also appends the rows to that file, each as a line of JSON.
pub(super) fn report(rows: &[Row], json: Option<&Path>) -> anyhow::Result<()> {
    for line in lines(rows) {
        println!("{line}");
    }
    let Some(path) = json else { return Ok(()) };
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
            peer: Some(("cfengine", 5600.0)),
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
        let lines = lines(&[row(1400.0, 1000.0)]);
        assert!(lines[0].starts_with("scenario  n      unit  ours  cfengine  limit"));
        assert!(lines[1].contains("0.25       1.40        <= 1200, 2.1 x"), "{}", lines[1]);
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
