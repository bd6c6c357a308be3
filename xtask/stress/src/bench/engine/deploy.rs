//! Measures what a deploy that changes one file costs a host with many files, and one with few.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, ensure};

use super::site::BenchSite;
use super::{Plan, machine_limit, timed, workload};
use crate::bench::table::{Row, ms};
use crate::processes::agent::Agent;
use crate::processes::free_port;

const FEW_FILES: usize = 50;
const MANY_FILES: usize = 5000;
const DEPLOYS: usize = 9;
/// Lets a host finish the work that follows its report.
const REPORT_PAUSE: Duration = Duration::from_millis(1200);

pub(super) fn measure(plan: &mut Plan) -> anyhow::Result<()> {
    let few = cost(plan, FEW_FILES)?;
    let many = cost(plan, MANY_FILES)?;
    plan.add(vec![Row {
        scenario: "deploy",
        n: MANY_FILES,
        unit: "ms",
        ours: ms(many),
        limit: Some(ms(few)),
        also: format!("processor time; the limit is the same among {FEW_FILES} files"),
        ..Row::default()
    }]);
    Ok(())
}

/// The median processor time of a host that is no voter, and does not run the command.
fn cost(plan: &Plan, n: usize) -> anyhow::Result<Duration> {
    let program = &plan.ours.program;
    let etcd = crate::bench::etcd()?;
    let folder = plan.fresh("deploy-")?;
    let urls = [(); 4].map(|()| format!("http://127.0.0.1:{}", free_port()));
    let agent = |name, client, peer, more: &[&str]| {
        let flags = ["--hostname", name, "--ideal-cluster-size", "1"];
        let flags = [&flags[..], &["--client-urls", client, "--server-urls", peer], more].concat();
        fs::create_dir_all(folder.join(name))?;
        let mut agent =
            Agent::new(program, &folder.join(name), &flags).with_etcd(&etcd).following_deploys();
        agent.start()?;
        agent.until("convergence", |status| status["converged"] == true)?;
        anyhow::Ok(agent)
    };
    let mut voter = agent("voter", &urls[0], &urls[1], &[])?;
    let mut host = agent("host", &urls[2], &urls[3], &["--seeds", &urls[0]])?;

    let source = folder.join("site");
    let target = folder.join("target");
    fs::create_dir(&target)?;
    let site = BenchSite { n, target: &target };
    let graph = site.write(&source)?;
    fs::rename(graph, source.join("site.yaml"))?;
    deploy(program, &voter, &source)?;
    machine_limit::verify(&target, n)?;

    let mut times = Vec::new();
    for at in (0..DEPLOYS).map(|round| round * n / DEPLOYS) {
        let (file, text) = site.edited(&source, at, "changed")?;
        fs::write(file, text)?;
        let before = host.processor_time()?;
        deploy(program, &voter, &source)?;
        times.push(host.processor_time()? - before);
        let content = fs::read_to_string(target.join(workload::name(at)))?;
        ensure!(content == "changed\n", "the deploy has not changed its file");
    }
    host.stop()?;
    voter.stop()?;
    timed::middle(times).context("there were no rounds")
}

fn deploy(program: &Path, voter: &Agent, source: &Path) -> anyhow::Result<()> {
    let mut command = Command::new(program);
    command.arg("deploy").arg(source).args(["--on", "host", "--prefix"]).arg(voter.path("state"));
    let output = command.output()?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    sleep(REPORT_PAUSE);
    Ok(())
}
