//! Measures one web server on Debian nodes: 2 packages, 1 group, 2 users, 10 files and 2 services.
//! The baseline is a shell script that does the same work. Both must leave the same state.

use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, ensure};

use super::table::{self, Row};
use lab::image;
use lab::{Agent, Debian, Lab, LabSpec, Lease, NodeFile};

/// The files that each node gets in `/etc/quorate`.
const FILES: [(&str, &str); 6] = [
    ("site.yaml", include_str!("server.yaml")),
    ("site.conf", include_str!("site.conf")),
    ("haproxy.cfg", include_str!("haproxy.cfg")),
    ("server.sh", include_str!("server.sh")),
    ("measure.sh", include_str!("measure.sh")),
    ("puppet.sh", include_str!("puppet.sh")),
];
/// The lines that `puppet.sh` prints, each with its unit.
const PUPPET_ROWS: [(&str, &str); 7] = [
    ("puppet many", "ms"),
    ("puppet apache", "ms"),
    ("puppet repair file", "ms"),
    ("puppet repair concat", "ms"),
    ("puppet repair service", "ms"),
    ("puppet memory", "MiB"),
    ("puppet idle", "wakes"),
];
/// The number of resources in the graph.
const RESOURCES: usize = 17;
/// How often each node repeats the short measurements.
const REPEATS: usize = 3;
/// The time limit of one command.
const LIMIT: Duration = Duration::from_secs(900);

/// A program that does the task.
#[derive(Clone, Copy)]
enum Tool {
    Script,
    Agent,
}

/// The measurements of one tool. Times are in milliseconds.
#[derive(Default)]
struct Samples {
    first_run: Vec<f64>,
    no_op: Vec<f64>,
    /// The memory of the largest process of a run with nothing to do, in MiB.
    peak: Vec<f64>,
    restart: Vec<f64>,
}

/// Runs the task on two new nodes in each round: one for the script, and one for the agent.
pub(super) fn run(agent: &Path, rounds: u32, json: Option<&Path>) -> anyhow::Result<ExitCode> {
    let program = std::fs::read(agent).with_context(|| agent.display().to_string())?;
    let program = image::cut(program);
    let mut script = Samples::default();
    let mut ours = Samples::default();
    for round in 1..=rounds {
        eprintln!("round {round} of {rounds}");
        let expected = measure(Tool::Script, &program, &mut script)?;
        let state = measure(Tool::Agent, &program, &mut ours)?;
        ensure!(state == expected, "the agent set up\n{state}\nbut the script set up\n{expected}");
    }
    eprintln!("Puppet's code");
    let rows = [rows(&ours, &script), puppet_rows(&program)?].concat();
    table::lines(&rows, &[]).iter().for_each(|line| println!("{line}"));
    if let Some(path) = json {
        table::append_json(&rows, path)?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Measures a tool on a new node, and returns the state that its first run has set up.
fn measure(tool: Tool, program: &[u8], samples: &mut Samples) -> anyhow::Result<String> {
    let lab = node(program, &[])?;
    let ask = |what: &str| shell(&lab, &format!("bash /etc/quorate/measure.sh {what}"));
    let (apply, restart) = match tool {
        Tool::Script => ("run bash /etc/quorate/server.sh", "start"),
        Tool::Agent => (
            "run quorate run --prefix /var/lib/quorate --converged-timeout 0 \
             yaml /etc/quorate/site.yaml",
            "repair",
        ),
    };
    let [microseconds, _] = numbers(&ask(apply)?)?;
    samples.first_run.push(microseconds / 1000.0);
    let state = ask("state")?;
    for _ in 0..REPEATS {
        let [microseconds, kibibytes] = numbers(&ask(apply)?)?;
        samples.no_op.push(microseconds / 1000.0);
        samples.peak.push(kibibytes / 1024.0);
    }
    if let Tool::Agent = tool {
        let converged = "quorate status | grep -q '^converged *yes'";
        shell(&lab, &format!("systemctl start quorate && until {converged}; do sleep 0.2; done"))?;
    }
    for _ in 0..REPEATS {
        let [microseconds] = numbers(&ask(restart)?)?;
        samples.restart.push(microseconds / 1000.0);
    }
    lab.down()?;
    Ok(state)
}

/// Measures Puppet's code under the agent. The baseline is `puppet apply`.
fn puppet_rows(program: &[u8]) -> anyhow::Result<Vec<Row>> {
    let lab = node(program, &["puppet-agent", "puppet-module-puppetlabs-apache", "apache2"])?;
    let printed = shell(&lab, "bash /etc/quorate/puppet.sh")?;
    lab.down()?;
    let row = |((scenario, unit), line)| {
        let [ours, limit] = numbers(line)?;
        Ok(Row {
            scenario,
            n: 1,
            unit,
            ours,
            limit: (limit > 0.0).then_some(limit),
            ..Row::default()
        })
    };
    PUPPET_ROWS.into_iter().zip(printed.lines()).map(row).collect()
}

/// Starts a node that has the files of the task, and `program` as its agent.
fn node(program: &[u8], packages: &[&str]) -> anyhow::Result<Lab> {
    let file = |(name, text): (&str, &str)| NodeFile {
        node: "h1".to_owned(),
        path: format!("/etc/quorate/{name}"),
        bytes: text.into(),
    };
    let lab = Lab::internal(LabSpec {
        name: format!("b-server-{:04x}", std::process::id() & 0xffff),
        nodes: 1,
        voters: 1,
        lease: Lease::Book,
        agent: Agent::Manual,
        debian: Some(Debian {
            packages: packages.iter().chain(&["time"]).map(ToString::to_string).collect(),
        }),
        files: FILES.map(file).to_vec(),
        logs: None,
    })?;
    lab.upload("h1", "/usr/bin/quorate", program, 0o755)?;
    shell(&lab, "apt-get --yes install time")?;
    Ok(lab)
}

fn shell(lab: &Lab, command: &str) -> anyhow::Result<String> {
    let output = lab.exec("h1", command, LIMIT)?;
    let text = output.lines.join("\n");
    ensure!(output.exit == 0, "`{command}` ended with {}:\n{text}", output.exit);
    Ok(text)
}

fn numbers<const N: usize>(line: &str) -> anyhow::Result<[f64; N]> {
    let parsed: Option<Vec<f64>> = line.split(' ').map(|word| word.parse().ok()).collect();
    let numbers = parsed.and_then(|numbers| numbers.try_into().ok());
    numbers.with_context(|| format!("expected {N} numbers from the node, but got: {line}"))
}

fn rows(ours: &Samples, script: &Samples) -> Vec<Row> {
    let row = |scenario, unit, ours, limit| Row {
        scenario,
        n: RESOURCES,
        unit,
        ours,
        limit,
        ..Row::default()
    };
    let medians =
        |scenario, unit, ours, script| row(scenario, unit, median(ours), Some(median(script)));
    vec![
        medians("server first", "ms", &ours.first_run, &script.first_run),
        medians("server no-op", "ms", &ours.no_op, &script.no_op),
        medians("server no-op peak", "MiB", &ours.peak, &script.peak),
        medians("server restart", "ms", &ours.restart, &script.restart),
        row("server restart extra", "ms", median(&ours.restart) - median(&script.restart), None),
    ]
}

/// The median by the nearest-rank method. `values` must not be empty.
fn median(values: &[f64]) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    sorted[(sorted.len() - 1) / 2]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn medians_are_judged_against_the_script() {
        let samples = |first_run, no_op, restart| Samples {
            first_run: vec![9000.0, first_run, 1.0],
            no_op: vec![no_op],
            peak: vec![12.0],
            restart: vec![restart],
        };
        let rows = rows(&samples(5000.0, 30.0, 75.0), &samples(4000.0, 40.0, 50.0));
        let verdicts: serde_json::Value =
            rows.iter().map(|row| row.json()["met"].clone()).collect();
        let expected = serde_json::json!(["yes, ratio no", "yes, ratio yes", "yes", null, "no"]);
        assert_eq!(verdicts, expected);
    }
}
