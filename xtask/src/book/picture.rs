//! `cargo xtask book picture`: renews the picture of the README from a real run.
//!
//! It starts the first site, deploys a change, kills a web server, and takes a screenshot of
//! `cluster view`.

use std::io::{BufRead as _, BufReader};
use std::process::{Command, ExitCode, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use chapters::commands::build::devtools::{self, Tab, View};
use lab::paths;
use lab::project::FIRST_SITE;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

/// The picture, from the repository's root.
const FILE: &str = "docs/view.png";
/// The name of the cluster, which the picture shows.
const CLUSTER: &str = "picture";
const WINDOW: View = View { name: "readme", size: (1200, 660), phone: false, dark: false };
/// How long the page may take to show a state. It is long enough for a busy machine.
const STATE_LIMIT: Duration = Duration::from_secs(120);
/// The pause between two looks at the page.
const LOOK_PAUSE: Duration = Duration::from_millis(200);
/// An expression for the hosts that the page shows with an arrow to h1.
const ARROWS: &str = "[...document.querySelectorAll('.flow')].map((it) => it.dataset.from).join()";
/// An expression that is true once the page has told of the repair.
const IS_REPAIRED: &str = "document.querySelector('.story').textContent.includes('restores exec')";
/// An expression that is true while all hosts are healthy.
const IS_CALM: &str = "document.querySelectorAll('li[data-health=healthy]').length == 3";
/// An expression that is true while the page shows its newest step.
const IS_CURRENT: &str = "Boolean(document.querySelector('.story li:last-child.here'))";

pub(super) fn run() -> anyhow::Result<ExitCode> {
    let mut tab = Tab::open(&devtools::program()?)?;
    tab.view(WINDOW)?;

    // An interrupted run leaves its cluster behind, which would show the wrong history.
    run_cluster(&["down", "--quiet"])?;
    let picture = run_cluster(&["up", "--deploy", FIRST_SITE]).and_then(|()| watch(&mut tab));
    run_cluster(&["down"])?;

    std::fs::write(paths::root().join(FILE), picture?).context(FILE)?;
    println!("saved     {FILE}");
    Ok(ExitCode::SUCCESS)
}

/// Takes the picture while `cluster view` runs.
fn watch(tab: &mut Tab) -> anyhow::Result<Vec<u8>> {
    let mut viewer = cluster(&["view", "--no-open", "--json"])?.stdout(Stdio::piped()).spawn()?;
    let mut output = BufReader::new(viewer.stdout.take().context("the viewer has no output")?);
    let mut line = String::new();
    let picture = output.read_line(&mut line).map_err(Into::into).and_then(|_| {
        let link: serde_json::Value = serde_json::from_str(&line)?;
        tab.go(link["local_url"].as_str().context("`cluster view` has printed no link")?)?;
        kill_web_server(tab)
    });

    kill(Pid::from_raw(viewer.id().cast_signed()), Signal::SIGINT)?;
    viewer.wait()?;
    picture
}

/// Gives the page some history, and returns its picture after a web server has been repaired.
fn kill_web_server(tab: &mut Tab) -> anyhow::Result<Vec<u8>> {
    await_page(tab, &format!("{ARROWS} == 'h2,h3'"))?;
    run_cluster(&["deploy", "examples/hello/changed", "--steps", "1,all"])?;
    run_cluster(&["exec", "h2", "--", "kill $(cat /tmp/hello-h2/pid)"])?;
    await_page(tab, &format!("{IS_REPAIRED} && {ARROWS} == 'h2,h3' && {IS_CALM} && {IS_CURRENT}"))?;
    tab.picture(WINDOW, WINDOW.size.1.into())
}

fn await_page(tab: &mut Tab, condition: &str) -> anyhow::Result<()> {
    let start = Instant::now();
    while tab.value(condition)? != true {
        ensure!(start.elapsed() < STATE_LIMIT, "the page has not reached this state: {condition}");
        std::thread::sleep(LOOK_PAUSE);
    }
    Ok(())
}

fn cluster(words: &[&str]) -> anyhow::Result<Command> {
    let mut command = Command::new(paths::program()?);
    command.args(["cluster", "--name", CLUSTER]).args(words);
    command.current_dir(paths::root()).stdin(Stdio::null());
    Ok(command)
}

fn run_cluster(words: &[&str]) -> anyhow::Result<()> {
    let status = cluster(words)?.status()?;
    ensure!(status.success(), "`cargo xtask cluster {}` has failed", words.join(" "));
    Ok(())
}
