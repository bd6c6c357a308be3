//! `cargo xtask book picture`: renews the picture of the README from a real run.
//!
//! It starts the first site, adds a host, cuts another one off, and takes a screenshot of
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
const WINDOW: View = View { name: "readme", size: (1280, 600), phone: false, dark: false };
/// How long the page may take to show a state. It is long enough for a busy machine.
const STATE_LIMIT: Duration = Duration::from_secs(120);
/// The pause between two looks at the page.
const LOOK_PAUSE: Duration = Duration::from_millis(200);
/// An expression for the hosts that have an export in the store.
const EXPORTERS: &str =
    "[...document.querySelectorAll('.exports [data-from]')].map((it) => it.dataset.from).join()";
/// An expression that is true once only the page of h3 itself lists h3.
const IS_H3_DROPPED: &str =
    "document.querySelector('.hosts').textContent.split('from h3').length == 2";
/// An expression that is true once nothing travels any more.
const IS_STILL: &str = "!document.querySelector('.parcel')";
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
        split_network(tab)
    });

    kill(Pid::from_raw(viewer.id().cast_signed()), Signal::SIGINT)?;
    viewer.wait()?;
    picture
}

/// Gives the page some history, and returns its picture after the export of h3 has expired.
fn split_network(tab: &mut Tab) -> anyhow::Result<Vec<u8>> {
    await_page(tab, &format!("{EXPORTERS} == 'h1,h2,h3'"))?;
    run_cluster(&["node", "add"])?;
    await_page(tab, &format!("{EXPORTERS} == 'h1,h2,h3,h4' && {IS_CURRENT}"))?;
    run_cluster(&["isolate", "h3"])?;
    await_page(tab, &format!("{IS_H3_DROPPED} && {IS_CURRENT} && {IS_STILL}"))?;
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
