//! Formats the results of chaos tests as a Markdown report, for readers who do not know the code.
//! Each test runs one schedule, which is a timed list of faults.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::time::Duration;

use clap::ValueEnum;

use super::CONVERGED;
use super::collected::{Breach, FileResults};
use super::record::Row;
use super::schedule::Kind;
use lab::ui::counted;

/// A duration as text. `None` means that the event never happened.
pub(super) fn took(took: Option<Duration>) -> String {
    took.map_or("never".to_owned(), |took| format!("{:.1} s", took.as_secs_f64()))
}

/// Formats the results in `rows` as a Markdown page. `rows` has the newest result of each
/// schedule. The list named `before` holds the older failures of the same schedules.
pub(super) fn markdown(rows: &[Row], before: &[Row]) -> String {
    let Some(first) = rows.first() else { return String::new() };
    let fine = rows.iter().filter(|row| row.fine).count();
    let (nodes, seconds) = (first.nodes, first.seconds);
    let tls = if first.tls { "with" } else { "without" };
    let flags = flags(first);
    let ends: BTreeSet<u64> = rows.iter().map(|row| row.seed).collect();
    let (least, most) = (ends.first().unwrap_or(&0), ends.last().unwrap_or(&0));
    let mut text = format!(
        "# Results of a fault test

This page shows the results of `cargo xtask chaos` for
{count}. Each ran for {seconds} seconds on its own cluster of {nodes} nodes {tls} certificates.
In total, the test injected {faults} while the cluster was in use.

**{fine} of {total} schedules passed all checks.**

",
        count = counted(rows.len(), "schedule"),
        faults = counted(rows.iter().flat_map(|row| row.faults.values()).sum(), "fault"),
        total = rows.len(),
    );
    if first.tests_store() {
        text.push_str(&claims(rows));
    }
    if first.files.is_some() {
        text.push_str(&promises(rows));
    }
    for part in [faults(rows), table(rows), again(before)] {
        text.push_str(&part);
    }
    // Writing to a string cannot fail.
    let _ok = write!(
        text,
        "`cargo xtask chaos --plan --seeds {least} {flags}` prints \
         the events\nof a schedule and their times. Without `--plan`, it runs them.\n\n{}\
         This page is written by\n`cargo xtask chaos --seeds {least}..{most} {flags} --resume \
         --report FILE`.\n",
        versions(rows),
    );
    text
}

/// The flags that reproduce the schedule of `row`. The caller must add `--seeds`.
fn flags(row: &Row) -> String {
    let mut flags = format!("--nodes {} --for {}s", row.nodes, row.seconds);
    if row.kinds.len() < Kind::value_variants().len() {
        let kinds: Vec<String> = row.kinds.iter().map(|kind| kind.name()).collect();
        flags.push_str(&format!(" --kinds {}", kinds.join(",")));
    }
    if row.tls {
        flags.push_str(" --tls");
    }
    flags.extend(row.files.iter().flat_map(|files| &files.flags).map(|flag| format!(" {flag}")));
    flags
}

/// A table with a row for each check: how much data it examined, and how often it failed.
fn claims(rows: &[Row]) -> String {
    let sum = |pick: fn(&Row) -> usize| rows.iter().map(pick).sum::<usize>();
    let allowed = CONVERGED.as_secs();
    let healthy = format!("all nodes are healthy within {allowed} s of the last repair");
    let exports = format!("each node has all exports within {allowed} s of the last repair");
    let mut text = "## Checks

A schedule is a list of faults, generated from a random seed. A new fault follows about every
two seconds, even if earlier faults are still active. Meanwhile, six clients write, read and
increment a counter. Each client uses any node that answers. At the end, all faults are
repaired, and the responses that clients received are compared with the data in the store. The
checks ignore requests without a response.

| check | measured | failures |
|---|---|---|
"
    .to_owned();
    for (what, seen, broken) in [
        (
            "confirmed writes are in the store at the end",
            counted(sum(|row| row.writes - row.swaps), "confirmed write"),
            sum(|row| row.lost),
        ),
        (
            "only one client can increment a counter from the same value",
            counted(sum(|row| row.swaps), "step"),
            sum(|row| row.twice),
        ),
        (
            "reads return no data older than earlier responses",
            counted(sum(|row| row.writes + row.reads), "answer"),
            sum(|row| row.stale),
        ),
        (
            "each Raft term has one leader",
            counted(sum(|row| row.elections), "term"),
            sum(|row| row.split),
        ),
        (
            healthy.as_str(),
            longest(rows, |row| row.converged_ms),
            late(rows, |row| row.converged_ms),
        ),
        (exports.as_str(), longest(rows, |row| row.exports_ms), late(rows, |row| row.exports_ms)),
    ] {
        let _ok = writeln!(text, "| {what} | {seen} | {broken} |");
    }
    let gap = rows.iter().map(|row| row.gap_ms).max().unwrap_or(0);
    let gap = took(Some(Duration::from_millis(gap)));
    let _ok = writeln!(text, "\nThe longest time without a confirmed write was {gap}.\n");
    text
}

/// A table with a row for each part of the promise for collected files.
fn promises(rows: &[Row]) -> String {
    let sum = |pick: fn(&FileResults) -> usize| -> usize {
        rows.iter().filter_map(|row| row.files.as_ref()).map(pick).sum()
    };
    let mut text = format!(
        "## Collected files

The hosts changed and withdrew exports during the faults. The test checked {} of the files that
they gathered, and {}. It missed {} that an agent replaced too soon.

| check | finding | failures |
|---|---|---|
",
        counted(sum(|files| files.versions), "version"),
        counted(sum(|files| files.reloads), "reload"),
        counted(sum(|files| files.unread), "version"),
    );
    for breach in Breach::ALL {
        let count = count_findings(rows, breach);
        let _ok = writeln!(text, "| {} | `{}` | {count} |", breach.promise(), breach.name());
    }
    text.push('\n');
    text
}

fn count_findings(rows: &[Row], breach: Breach) -> usize {
    rows.iter().filter_map(|row| row.files.as_ref()?.findings.get(&breach)).sum()
}

/// One line with the number of findings of each kind.
pub(super) fn findings_line(rows: &[Row]) -> String {
    let counts = Breach::ALL.into_iter().map(|breach| (breach, count_findings(rows, breach)));
    let found = counts.filter(|(_, count)| *count > 0);
    let found: Vec<String> = found.map(|(it, count)| format!("{count} {}", it.name())).collect();
    let found = if found.is_empty() { "none".to_owned() } else { found.join(", ") };
    format!("findings in collected files: {found}")
}

/// Finds the longest duration in `rows`, and returns a phrase such as "the longest took 2.5 s".
/// `pick` reads one row's duration, in milliseconds.
fn longest(rows: &[Row], pick: fn(&Row) -> Option<u64>) -> String {
    let most = rows.iter().filter_map(pick).max().map(Duration::from_millis);
    format!("the longest took {}", took(most))
}

/// Counts the test runs in which the cluster did not recover within [`CONVERGED`]. `pick` reads the
/// recovery time of a run, in milliseconds.
fn late(rows: &[Row], pick: fn(&Row) -> Option<u64>) -> usize {
    let soon = |row: &Row| pick(row).is_some_and(|ms| Duration::from_millis(ms) <= CONVERGED);
    rows.iter().filter(|row| !soon(row)).count()
}

/// The number of faults by kind, and the faults that the machine does not support.
fn faults(rows: &[Row]) -> String {
    let mut kinds: BTreeMap<Kind, usize> = BTreeMap::new();
    for (kind, times) in rows.iter().flat_map(|row| &row.faults) {
        *kinds.entry(*kind).or_default() += times;
    }
    let mut text = "## Faults\n\n| fault | times |\n|---|---|\n".to_owned();
    for (kind, times) in kinds.into_iter().filter(|(_, times)| *times > 0) {
        let _ok = writeln!(text, "| {} | {times} |", happened(kind));
    }
    text.push('\n');
    let mut refused: BTreeMap<Kind, (usize, &str)> = BTreeMap::new();
    for (kind, why) in rows.iter().flat_map(|row| &row.refused) {
        refused.entry(*kind).or_insert((0, why.as_str())).0 += 1;
    }
    for (kind, (times, why)) in refused {
        // Keep only the first sentence of the error. The rest is advice that readers of the report
        // do not need.
        let why = cell(why.split(". ").next().unwrap_or(why));
        let times = counted(times, "time");
        let _ok = writeln!(text, "Skipped {times}: {}. Reason: {why}.\n", happened(kind));
    }
    text
}

fn happened(kind: Kind) -> &'static str {
    match kind {
        Kind::Kill => "a node lost power",
        Kind::Blackout => "all nodes lost power at once",
        Kind::Stop => "a node was shut down",
        Kind::Pause => "a node hung",
        Kind::Leave => "a node left permanently",
        Kind::Cut => "the network split into two groups of nodes",
        Kind::OneWay => "packets from some nodes to the other nodes were lost",
        Kind::Loss => "some packets to a node were lost",
        Kind::Delay => "answers reached a node late",
        Kind::Rate => "a node could send only slowly",
        Kind::Size => "the desired number of voters was changed",
        Kind::Deploy => "a directory was deployed",
        Kind::Rollback => "a deploy was rolled back",
        Kind::StallStore => "the store hung for longer than a lease",
        Kind::StallLeader => "the leader hung for longer than a lease",
        Kind::StallCollector => "a collecting host hung for longer than a lease",
        Kind::RestartInOutage => "a collecting host restarted while the store was down",
        Kind::FailTogether => "several hosts died together",
        Kind::LoseState => "a collecting host lost its state directory or its key",
        Kind::RenameExport => "a deploy renamed an export",
        Kind::RenameRule => "a deploy renamed the rules",
        Kind::EditGroup => "a deploy took hosts out of a group",
        Kind::EditLabels => "hosts lost a label",
        Kind::Rollout => "a release was deployed and rolled back in steps",
        Kind::FailRollout => "a release failed in its last step",
    }
}

/// Formats the results as a Markdown table, with one line for each schedule of faults.
fn table(rows: &[Row]) -> String {
    let mut text = "## Each schedule\n\n| seed | faults | writes | reads | terms | longest gap | \
                    healthy after | exports after | result |\n\
                    |---|---|---|---|---|---|---|---|---|\n"
        .to_owned();
    let ms = |ms: Option<u64>| took(ms.map(Duration::from_millis));
    for row in rows {
        let result = if row.fine { "passed".to_owned() } else { wrong(row) };
        let faults: usize = row.faults.values().sum();
        if !row.tests_store() {
            let _ok = writeln!(text, "| {} | {faults} | | | | | | | {result} |", row.seed);
            continue;
        }
        let _ok = writeln!(
            text,
            "| {} | {faults} | {} | {} | {} | {} | {} | {} | {result} |",
            row.seed,
            row.writes,
            row.reads,
            row.elections,
            ms(Some(row.gap_ms)),
            ms(row.converged_ms),
            ms(row.exports_ms),
        );
    }
    text.push('\n');
    text
}

fn wrong(row: &Row) -> String {
    cell(&row.wrong.join("; "))
}

/// Converts the output of another program to a table cell: one line without Markdown or HTML.
fn cell(text: &str) -> String {
    let text: String = text.split_whitespace().collect::<Vec<_>>().join(" ");
    text.replace('&', "&amp;").replace('<', "&lt;").replace(['|', '`', '*', '[', ']'], " ")
}

/// Lists the schedules that failed earlier and were then run again. Returns an empty string if
/// there are none.
fn again(before: &[Row]) -> String {
    let one = |row: &Row| format!("- seed {}, on {}: {}\n", row.seed, row.day, wrong(row));
    let all: String = before.iter().map(one).collect();
    match all.is_empty() {
        true => all,
        false => format!("These schedules failed earlier and were run again:\n\n{all}\n"),
    }
}

/// Describes the test environment: the builds, the program versions and the number of processors.
fn versions(rows: &[Row]) -> String {
    let mut all: BTreeMap<&str, BTreeSet<String>> = BTreeMap::new();
    for row in rows.iter().filter(|row| !row.versions.is_empty()) {
        let changed = if row.build.exact {
            ""
        } else {
            " with local changes, or with a different agent binary"
        };
        all.entry("commit").or_default().insert(format!("`{}`{changed}", row.build.commit));
        all.entry("run on").or_default().insert(row.day.clone());
        for (name, version) in &row.versions {
            all.entry(name).or_default().insert(cell(version));
        }
    }
    let mut text = "## Versions\n\n| program | version |\n|---|---|\n".to_owned();
    for (name, which) in all {
        let which: Vec<String> = which.into_iter().collect();
        let _ok = writeln!(text, "| {name} | {} |", which.join(", "));
    }
    text.push('\n');
    text
}

#[cfg(test)]
mod tests {
    use super::super::record::tests::row;
    use super::*;

    fn played(seed: u64) -> Row {
        Row {
            day: "2026-02-03".into(),
            versions: BTreeMap::from([("etcd".into(), "3.5.1".into())]),
            faults: BTreeMap::from([(Kind::Kill, 2), (Kind::OneWay, 1), (Kind::Delay, 0)]),
            refused: vec![(Kind::Delay, "delay is not possible here: no netem. Try kill.".into())],
            writes: 100,
            swaps: 30,
            reads: 50,
            elections: 2,
            gap_ms: 2500,
            converged_ms: Some(3000 + seed),
            exports_ms: Some(4000 + seed),
            ..row(seed, "a1")
        }
    }

    #[test]
    fn report_on_files_counts_findings_by_kind() {
        let findings = BTreeMap::from([(Breach::WentBack, 2), (Breach::KeptDeadHost, 1)]);
        let files = Some(FileResults { versions: 40, findings, ..FileResults::default() });
        let rows = [1, 2].map(|seed| Row {
            kinds: vec![Kind::StallStore],
            files: files.clone(),
            ..row(seed, "")
        });
        let line = findings_line(&rows);
        assert_eq!(line, "findings in collected files: 4 went-back, 2 kept-dead-host");
        let text = markdown(&rows, &[]);
        assert!(text.contains("checked 80 versions") && text.contains("| `went-back` | 4 |"));
        assert!(!text.contains("confirmed write"), "{text}");
    }

    #[test]
    fn report_explains_faults_checks_and_failures() {
        let lost = vec!["write 1/7 was lost".to_owned(), "h1 said 3 | <5>".to_owned()];
        let lost = Row { fine: false, lost: 2, wrong: lost, ..played(2) };
        let late = Row { converged_ms: None, exports_ms: Some(15_001), fine: false, ..played(3) };
        let text = markdown(&[played(1), lost.clone(), late], &[lost]);
        for part in [
            "# Results of a fault test\n",
            "3 schedules. Each ran for 60 seconds on its own cluster of 5 nodes without cert",
            "injected 9 faults while",
            "**1 of 3 schedules passed all checks.**",
            "| confirmed writes are in the store at the end | 210 confirmed writes | 2 |",
            "has one leader | 6 terms | 0 |",
            "| all nodes are healthy within 15 s of the last repair | the longest took 3.0 s | 1 |",
            "has all exports within 15 s of the last repair | the longest took 15.0 s | 1 |",
            "without a confirmed write was 2.5 s.",
            "| a node lost power | 6 |\n| packets from some nodes to the other nodes",
            "Skipped 3 times: answers reached a node late. Reason: delay is not possible \
             here: no netem.\n",
            "| 1 | 3 | 100 | 50 | 2 | 2.5 s | 3.0 s | 4.0 s | passed |",
            "| 4.0 s | write 1/7 was lost; h1 said 3   &lt;5> |",
            "- seed 2, on 2026-02-03: write 1/7 was lost",
            "| commit | `c0ffee` with local changes, or with a different agent binary |\n| etcd | \
             3.5.1 |\n",
            "`cargo xtask chaos --seeds 1..3 --nodes 5 --for 60s --kinds kill --resume --report ",
        ] {
            assert!(text.contains(part), "{part} is not in\n{text}");
        }
        assert!(!markdown(&[played(1)], &[]).contains("These schedules failed earlier"));
    }
}
