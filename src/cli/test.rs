//! `quorate test` reads a site, and hands it to `quorate-book site`, which has the containers.

use std::io::{self, Seek as _, Write as _};
use std::path::PathBuf;

use serde_json::json;

use super::companion;
use super::flags::{Flag, Shared as _};
use super::outcome::CommandResult;
use super::trial::{Bundle, NodeFlags};
use quorate_base::stderr::tell;
use quorate_fleet::CommandError;

const HELP: &str = "\
Examples:
  quorate test site/ --allow-systemd --host web1,role=web --host db1
  quorate test site/ --allow-systemd --hosts hosts.json --from old/

Each host runs as a container with Debian 13, so you need Docker or Podman, and the package \
quorate-book. The test has three stages:
  converge  each host must have resources, and apply them without a failure
  again     after the containers restart, nothing may change
  verify    the site's script tests/HOST.sh, if any, must succeed on that host

In the containers, `sysctl`, `mount` and `hostname` resources only report what they would change.

Exit codes:
  0    all stages have passed
  1    the site has a mistake, or a stage has failed
  2    invalid command line
  3    quorate-book, the container engine or a package is missing
  130  interrupted";

/// Arguments of `test`.
#[derive(clap::Args)]
#[command(after_help = HELP, mut_arg("host", |host| host.required_unless_present("hosts")))]
pub(super) struct Args {
    /// The directory of the site
    site: PathBuf,
    #[command(flatten)]
    nodes: NodeFlags,
    /// Deploy this older version of the site first, to test the upgrade
    #[arg(long, value_name = "DIR")]
    from: Option<PathBuf>,
    /// Keep the containers after the test, until you run `quorate-book clean`
    #[arg(long)]
    keep: bool,
    /// Also write the results as JUnit XML
    #[arg(long, value_name = "FILE")]
    junit: Option<String>,
    #[arg(shared = Flag::Json)]
    json: bool,
}

/// Runs the command.
pub(super) fn run(args: &Args) -> CommandResult {
    let nodes = args.nodes.chosen(&args.site)?.unwrap_or_default();
    let mut bundle = Bundle::new(&args.nodes, &nodes)?;
    let unused_roles = bundle.add("site", &args.site, tell)?;
    if let Some(old) = &args.from {
        bundle.add("old", old, tell)?;
    }
    let bytes = bundle.encode(json!({
        "unused_roles": unused_roles, "has_old": args.from.is_some(), "online": args.nodes.online,
        "keep": args.keep, "junit": args.junit, "json": args.json,
    }))?;

    let input = write_input(&bytes).map_err(CommandError::of("write a temporary file"))?;
    let agent = companion::agent()?;
    Err(companion::hand_over(|command| {
        command.args(["site", "--allow-systemd"]);
        command.args(args.nodes.allow_net_admin.then_some("--allow-net-admin"));
        command.arg("--agent").arg(agent).arg("--tests").arg(args.site.join("tests")).stdin(input);
    }))
}

/// The file has no name, so nothing is left of it afterwards.
fn write_input(bytes: &[u8]) -> io::Result<std::fs::File> {
    let mut file = tempfile::tempfile()?;
    file.write_all(bytes)?;
    file.rewind()?;
    Ok(file)
}
