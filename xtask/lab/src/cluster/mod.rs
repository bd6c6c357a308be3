//! `cargo xtask cluster`: starts nodes in containers on this machine.
//!
//! A cluster consists of objects: containers, networks and volumes. The toolkit stores all
//! information about a cluster in the labels of these objects. Objects without the toolkit's label
//! are never changed.
//!
//! The module `plan` compares the requested cluster with the existing objects, and lists the
//! missing steps. The other modules run those steps.

use std::collections::BTreeMap;
use std::io::IsTerminal as _;
use std::path::Path;
use std::process::ExitCode;
use std::time::Instant;

use crate::engine::{Engine, Power};
use crate::image::{self, Planned};
use crate::interrupt::Stop;
use crate::paths::Exit;
use crate::project::{CONFIGURATION, FIRST_SITE};
pub use crate::surroundings::RECORDED;
use crate::ui::{Ui, counted, table};

mod args;
pub(crate) mod choose;
pub(crate) mod event;
pub(crate) mod find;
mod harmless;
pub(crate) mod inside;
pub(crate) mod lock;
pub(crate) mod network;
pub(crate) mod nodes;
pub(crate) mod plan;
mod schema;
pub mod status;
mod terminal;
pub(crate) mod web_page;

pub use args::Args;
use args::{
    CutVerb, Deploy, Global, Isolate, NodeVerb, Nodes, Partition, Shape, SnapshotVerb, Up, Verb,
};
pub use plan::example::{Example, Placed};
pub use web_page::web_address;

use self::inside::deploy::Sent;
use self::network::partition::CutOptions;
use self::nodes::graph_source;
use self::nodes::resize::ResizeOptions;
use self::nodes::up::UpOptions;
use self::plan::measure::Measure;
use self::plan::objects::{Agent, Wanted};

/// `cluster view` sets this variable for its commands. `up` then does not suggest the page.
pub const VIEWED: &str = "QUORATE_VIEWED";

/// The subcommand that shows the state of an agent.
const SHOW_STATUS: &str = "exec h1 -- quorate status";

/// What `cluster view` has been asked to show.
pub struct ViewRequest<'a> {
    /// The engine of the cluster.
    pub engine: &'a Engine,
    /// The name of the cluster.
    pub cluster: &'a str,
    /// Whether the cluster has nodes.
    pub exists: bool,
    /// The port of the page, or 0 for a free one.
    pub port: u16,
    /// The address at which a proxy serves that port.
    pub forwarded_url: Option<&'a str>,
    /// Whether to start a browser.
    pub opens: bool,
    /// Whether to print the link as JSON.
    pub is_json: bool,
    /// Whether to print nothing but the link and errors.
    pub is_quiet: bool,
    /// Reports Ctrl-C.
    pub stop: &'a Stop,
}

/// Runs a `cluster` subcommand. For `up --example NAME`, the callback `examples` looks up the named
/// example. `view` serves the page of `cluster view`.
pub fn run(
    args: Args,
    examples: plan::example::Examples,
    view: impl AsyncFnOnce(ViewRequest<'_>) -> anyhow::Result<ExitCode>,
) -> anyhow::Result<ExitCode> {
    let Args { mut global, mut verb } = args;
    match &mut verb {
        Verb::Compose { check, preset } => {
            return plan::compose::compose(*check, preset.as_deref());
        }
        Verb::Schema { verb, check } => return schema::schema(verb.as_deref(), *check),
        Verb::Up(up) => {
            up.shape.given.debian_image.select();
            up.describe(examples)?;
        }
        Verb::Snapshot(SnapshotVerb::Restore { shape, .. }) => shape.given.debian_image.select(),
        Verb::Delete { .. } => return Err(no_such_verb()),
        Verb::Cut(cut) => cut.check()?,
        Verb::Deploy(deploy) => deploy.move_own_flags(&mut global).unwrap_or_else(|e| e.exit()),
        _ => {}
    }
    crate::interrupt::block_on(async move |stop| {
        let ui = global.ui();
        match verb {
            Verb::Ls => {
                status::list::clusters(&choose::all(global.engine).await?, global.json).await
            }
            Verb::Down { all: true, volumes } => {
                nodes::down::down_all(&choose::all(global.engine).await?, volumes, &ui).await
            }
            Verb::Gc { older_than, dry_run } => {
                let engines = choose::all(global.engine).await?;
                nodes::down::collect(&engines, older_than, dry_run, &ui).await
            }
            Verb::View(how) => {
                let engine = &choose::for_creation(global.engine, &global.name).await?;
                view(ViewRequest {
                    engine,
                    cluster: &global.name,
                    exists: !find::all(engine).await?.of(&global.name).containers.is_empty(),
                    port: how.port.unwrap_or(0),
                    forwarded_url: how.forwarded_url.as_deref(),
                    opens: !how.no_open,
                    is_json: global.json,
                    is_quiet: global.json || global.quiet,
                    stop: &stop,
                })
                .await
            }
            verb => {
                let mut engine = engine_for(&verb, &global).await?;
                if let Some(wait) = verb.wait() {
                    engine.allow_each_step(wait);
                }
                let screen = std::io::stdout().is_terminal() && std::io::stdin().is_terminal();
                match verb {
                    Verb::Status(how) if how.watch && !global.json && screen => {
                        status::screen::watch(&engine, &global.name).await
                    }
                    verb => act(&engine, &global, verb, &stop).await,
                }
            }
        }
    })
}

/// The error for the words that other tools have for removing something.
fn no_such_verb() -> anyhow::Error {
    let text = "there is no such command; `cargo xtask cluster down` removes a cluster, and \
                `cargo xtask cluster node rm H` removes a node";
    Exit::error(Exit::USAGE, text)
}

/// Chooses the engine for a subcommand that works on one cluster.
async fn engine_for(verb: &Verb, global: &Global) -> anyhow::Result<Engine> {
    if matches!(verb, Verb::Up(_) | Verb::Snapshot(SnapshotVerb::Restore { .. })) {
        return choose::for_creation(global.engine, &global.name).await;
    }
    let engine = choose::existing(global.engine, &global.name).await;
    match (verb, &engine) {
        (Verb::Status(_) | Verb::Deploy(_) | Verb::Shell { .. }, Ok(engine)) => {
            choose::mention_plain_processes(engine);
        }
        (Verb::Down { .. }, Err(_)) => choose::mention_others(&global.name).await,
        _ => {}
    }
    engine
}

/// Prepares as much of the image for a subcommand as is possible without the agent.
pub fn prefetch(Args { global, verb }: Args) -> anyhow::Result<ExitCode> {
    let (debian, given) = match verb {
        Verb::Up(up) if !up.plan => (up.shape.debian(), up.shape.given),
        Verb::View(_) => (None, image::Given::from_environment()),
        _ => return Ok(ExitCode::SUCCESS),
    };
    given.debian_image.select();
    crate::interrupt::block_on(async move |_| {
        let engine = choose::for_creation(global.engine, &global.name).await?;
        image::prefetch(&engine, &given, debian.as_ref(), &global.ui()).await?;
        Ok(ExitCode::SUCCESS)
    })
}

async fn act(
    engine: &Engine,
    global: &Global,
    verb: Verb,
    stop: &Stop,
) -> anyhow::Result<ExitCode> {
    let ui = global.ui();
    let cluster = global.name.as_str();
    let power = async |nodes: Nodes, power| {
        nodes::power::power(engine, cluster, &nodes.nodes, power, &ui).await?;
        Ok(ExitCode::SUCCESS)
    };
    match verb {
        Verb::Up(up) => {
            if let Some(name) = &up.example {
                let is_harmless = harmless::EXAMPLES.contains(&name.as_str());
                harmless::check(engine, &format!("the example {name}"), is_harmless)?;
            }
            let sent = up.deploy.as_deref().map(|path| Sent::read_for(engine, path)).transpose()?;
            let sent = sent.filter(|_| !up.plan);
            let names_view = !up.no_agents && std::env::var_os(VIEWED).is_none();
            let is_new = bring_up(engine, global, &up, stop, &ui).await?;
            if !up.plan {
                choose::remember(engine, cluster).await?;
            }
            // Nodes that existed before may have another source than the example needs.
            if up.described.is_some() && !up.plan {
                if up.is_for_deploys() {
                    graph_source::prefer_deploys(engine, cluster, (stop, &ui)).await?;
                } else {
                    graph_source::follow_files(engine, cluster, (stop, &ui)).await?;
                }
            }
            let code = match sent {
                Some(sent) => {
                    inside::deploy::deploy(engine, global, &sent, &[], (stop, &ui)).await?
                }
                None => ExitCode::SUCCESS,
            };
            if names_view && is_new {
                ui.line(
                    "watch",
                    &format!("cargo xtask cluster{} view", plan::names::flag(cluster)),
                );
            }
            Ok(code)
        }
        Verb::Deploy(Deploy { directory, flags }) => {
            let sent = Sent::read_for(engine, &directory)?;
            choose::remember(engine, cluster).await?;
            inside::deploy::deploy(engine, global, &sent, &flags, (stop, &ui)).await
        }
        Verb::Status(status) => status::list::status(engine, global, &status).await,
        Verb::View(_) => unreachable!("`run` serves the page"),
        Verb::Logs(of) => {
            let nodes = [of.nodes, of.node].concat();
            let what = inside::logs::What {
                nodes: &nodes,
                follow: of.follow,
                since: of.since,
                tail: of.tail,
                only: of.grep.as_ref(),
                utc: of.utc,
                plain: global.no_color,
            };
            inside::logs::logs(engine, cluster, &what).await
        }
        Verb::Exec(exec) => inside::exec::exec(engine, global, exec, stop).await,
        Verb::Shell { node, command } => {
            inside::shell::shell(engine, cluster, &node, &command).await
        }
        Verb::Cp { source, target } => {
            choose::remember(engine, cluster).await?;
            for line in inside::copy::copy(engine, cluster, &source, &target).await? {
                ui.line("copied", &line);
            }
            if inside::copy::may_write_below(&target, CONFIGURATION) {
                graph_source::follow_files(engine, cluster, (stop, &ui)).await?;
            }
            Ok(ExitCode::SUCCESS)
        }
        Verb::Kill(nodes) => power(nodes, Power::Kill).await,
        Verb::Stop(nodes) => power(nodes, Power::Stop).await,
        Verb::Start(nodes) => power(nodes, Power::Start).await,
        Verb::Restart(nodes) => power(nodes, Power::Restart).await,
        Verb::Pause(nodes) => power(nodes, Power::Pause).await,
        Verb::Unpause(nodes) => power(nodes, Power::Unpause).await,
        Verb::Node(NodeVerb::Add { nodes, count, voter, manner }) => {
            let how = ResizeOptions { voter, ..ResizeOptions::new(&manner) };
            nodes::resize::add(engine, cluster, (&nodes, count), &how, (stop, &ui)).await
        }
        Verb::Node(NodeVerb::Rm { nodes, force, manner }) => {
            let how = ResizeOptions { force, ..ResizeOptions::new(&manner) };
            nodes::resize::remove(engine, cluster, &nodes, &how, (stop, &ui)).await
        }
        Verb::Cut(verb) => cut_off(engine, global, verb, (stop, &ui)).await,
        Verb::Delete { .. } => Err(no_such_verb()),
        Verb::Faults => network::partition::faults(engine, cluster, global.json).await,
        Verb::Snapshot(SnapshotVerb::Save { file }) => {
            nodes::snapshot::save(engine, cluster, &file, global.json).await
        }
        Verb::Snapshot(SnapshotVerb::Restore { file, shape }) => {
            bring_back(engine, global, (&file, *shape), stop, &ui).await
        }
        Verb::Down { volumes, .. } => nodes::down::down(engine, cluster, volumes, &ui).await,
        Verb::Ls => status::list::clusters(std::slice::from_ref(engine), global.json).await,
        Verb::Gc { older_than, dry_run } => {
            nodes::down::collect(std::slice::from_ref(engine), older_than, dry_run, &ui).await
        }
        Verb::Compose { check, preset } => plan::compose::compose(check, preset.as_deref()),
        Verb::Schema { verb, check } => schema::schema(verb.as_deref(), check),
    }
}

async fn cut_off(
    engine: &Engine,
    global: &Global,
    verb: CutVerb,
    (stop, ui): (&Stop, &Ui),
) -> anyhow::Result<ExitCode> {
    let cluster = global.name.as_str();
    match verb {
        CutVerb::Partition(Partition { one, from, one_way, manner }) => {
            let (one, from) = ([one], from.into_iter().collect::<Vec<_>>());
            let manner = CutOptions::new(&manner, one_way);
            let cuts =
                network::partition::partition(engine, cluster, (&one, &from), manner, (stop, ui))
                    .await?;
            print_json(global, "cuts", cuts)
        }
        CutVerb::Isolate(Isolate { nodes, manner }) => {
            let cuts = network::partition::isolate(
                engine,
                cluster,
                &nodes,
                CutOptions::new(&manner, false),
                (stop, ui),
            );
            print_json(global, "cuts", cuts.await?)
        }
        CutVerb::Ring(manner) => print_json(
            global,
            "cuts",
            network::partition::ring(engine, cluster, CutOptions::new(&manner, false), (stop, ui))
                .await?,
        ),
        CutVerb::Bridge { node, manner } => {
            let cuts = network::partition::bridge(
                engine,
                cluster,
                &node,
                CutOptions::new(&manner, false),
                (stop, ui),
            );
            print_json(global, "cuts", cuts.await?)
        }
        CutVerb::Loss { nodes, pct, to, lasting } => {
            let (nodes, pct) = Measure::Loss.take(&nodes, pct)?;
            let what = (plan::network_faults::Kind::Loss(pct), lasting.lasting);
            let made = network::degrade::worsen(engine, cluster, (&nodes, &to), what, (stop, ui));
            print_json(global, "faults", made.await?)
        }
        CutVerb::Delay { nodes, ms, jitter, to, lasting } => {
            let (nodes, ms) = Measure::Delay.take(&nodes, ms)?;
            let what = (plan::network_faults::Kind::Delay(ms, jitter), lasting.lasting);
            let made = network::degrade::worsen(engine, cluster, (&nodes, &to), what, (stop, ui));
            print_json(global, "faults", made.await?)
        }
        CutVerb::Rate { nodes, kbit, to, lasting } => {
            let (nodes, kbit) = Measure::Rate.take(&nodes, kbit)?;
            let what = (plan::network_faults::Kind::Rate(kbit), lasting.lasting);
            let made = network::degrade::worsen(engine, cluster, (&nodes, &to), what, (stop, ui));
            print_json(global, "faults", made.await?)
        }
        CutVerb::Heal { nodes } => print_json(
            global,
            "healed",
            network::partition::heal(engine, cluster, &nodes, ui).await?,
        ),
    }
}

/// Prints the result of a command as JSON if `--json` is set. Text output is left to the caller.
fn print_json(
    global: &Global,
    what: &str,
    done: Vec<serde_json::Value>,
) -> anyhow::Result<ExitCode> {
    if global.json {
        println!("{}", serde_json::json!({"schema": 1, "cluster": global.name, what: done}));
    }
    Ok(ExitCode::SUCCESS)
}

/// Creates a cluster from a snapshot.
async fn bring_back(
    engine: &Engine,
    global: &Global,
    (file, shape): (&Path, Shape),
    stop: &Stop,
    ui: &Ui,
) -> anyhow::Result<ExitCode> {
    // A snapshot holds the deploys of its cluster.
    harmless::check(engine, &format!("the snapshot {}", file.display()), false)?;
    let start = Instant::now();
    let _lock = lock::lock(&global.name)?;
    let mut image = image::prepare(engine, &shape.given, shape.debian().as_ref(), ui).await?;
    let wanted = shape.wanted(&global.name, &image);
    let loaded = stop.race(image::ensure(engine, &mut image, ui)).await?;
    image::report(ui, &image, &loaded, start);
    nodes::snapshot::restore(engine, &wanted, file, stop, ui).await?;
    choose::remember(engine, &global.name).await?;
    let ours = find::cluster(engine, &global.name).await?;
    let view = status::look::view(engine, &global.name, &ours).await;
    print_made(&view, Some(SHOW_STATUS), global, ui);
    Ok(ExitCode::SUCCESS)
}

/// Runs `up`, except for its deploy. Returns whether it has started nodes.
async fn bring_up(
    engine: &Engine,
    global: &Global,
    up: &Up,
    stop: &Stop,
    ui: &Ui,
) -> anyhow::Result<bool> {
    let start = Instant::now();
    if engine.is_local() && up.shape.internal {
        let text = "--internal needs containers; plain processes use the network of this machine";
        return Err(Exit::error(Exit::NO_EFFECT, text));
    }
    if engine.is_local() && up.shape.allow_net_admin {
        let text =
            "--allow-net-admin needs containers; plain processes use the network of this machine";
        return Err(Exit::error(Exit::NO_EFFECT, text));
    }
    if let Some(context) = engine.context()
        && std::env::var_os(RECORDED).is_none()
    {
        ui.line("engine", &format!("docker context {context}"));
    }
    if up.plan {
        return plan(engine, global, up, ui).await.map(|_| false);
    }
    let lock = lock::lock(&global.name)?;
    let mut image = image::prepare(engine, &up.given(), up.shape.debian().as_ref(), ui).await?;
    let mut wanted = up.wanted(&global.name, (&image.tag, &image.key));
    let mut listed = nodes::up::clean_up_and_list(engine, &wanted.cluster).await?;
    let asked_voters = wanted.voters;
    if !up.recreate {
        wanted.keep_fewer_voters_of(&listed);
    }
    if !up.recreate && nodes::marker::restore_network(engine, &global.name, &listed, ui).await? {
        listed = find::all(engine).await?;
    }
    if up.recreate && matches!(plan::plan(&wanted, &listed), Err(plan::Conflict::Differs(_))) {
        nodes::down::remove(engine, &listed.of(&wanted.cluster)).await?;
        listed = find::all(engine).await?;
    }
    let steps = plan::plan(&wanted, &listed).map_err(|c| c.into_error(&wanted.cluster))?;
    let wait = nodes::wait::Wait::of_flags(up.wait, up.no_wait);
    let mut manner = UpOptions {
        wait,
        keep_on_failure: up.keep_on_failure,
        goal: status::Goal::All,
        parallel: usize::from(up.parallel),
        files: BTreeMap::new(),
        logs: None,
    };
    if steps.is_empty() {
        let view = await_quorum(engine, &wanted, &manner, (stop, ui)).await?;
        let has_grown = nodes::resize::grow_voters(engine, &view, asked_voters, (wait, ui)).await?;
        if !has_grown {
            let nodes = counted(wanted.nodes.into(), "node");
            ui.line("unchanged", &format!(" {nodes} with the same image and options"));
        }
        if global.json {
            println!(
                "{}",
                serde_json::json!({"schema": 1, "cluster": wanted.cluster, "changed": has_grown})
            );
        }
        nodes::example::put(engine, &global.name, up.described.as_ref(), ui).await?;
        if up.described.is_some() {
            let down = format!("cargo xtask cluster{} down", plan::names::flag(&global.name));
            ui.line("kept", &format!("the nodes' other data; to start fresh, first run: {down}"));
        }
        return Ok(false);
    }
    let loaded = stop.race(image::ensure(engine, &mut image, ui)).await?;
    image::report(ui, &image, &loaded, start);
    if up.is_for_deploys() && wanted.agent == Agent::Switchable {
        for host in wanted.names() {
            manner.files.insert(host, graph_source::without_graph_file());
        }
    }
    let mut made = nodes::up::up(engine, &wanted, &manner, stop, ui).await?;
    if asked_voters > wanted.voters {
        let ours = find::cluster(engine, &global.name).await?;
        let view = status::look::view(engine, &global.name, &ours).await;
        nodes::resize::grow_voters(engine, &view, asked_voters, (wait, ui)).await?;
        made.view = Some(status::look::view(engine, &global.name, &ours).await);
    }
    nodes::example::put(engine, &global.name, up.described.as_ref(), ui).await?;
    drop(lock);
    let view = match made.view {
        Some(view) => view,
        None => {
            let ours = find::cluster(engine, &global.name).await?;
            status::View::new(&global.name, &ours, lock::now())
        }
    };
    print_made(&view, next_step(up, &wanted).as_deref(), global, ui);
    Ok(true)
}

/// Looks at a cluster whose nodes all run, and fails unless it has or gets a quorum.
async fn await_quorum(
    engine: &Engine,
    wanted: &Wanted,
    manner: &UpOptions,
    (stop, ui): (&Stop, &Ui),
) -> anyhow::Result<status::View> {
    let ours = find::cluster(engine, &wanted.cluster).await?;
    let view = status::look::view(engine, &wanted.cluster, &ours).await;
    if view.has_quorum() {
        return Ok(view);
    }
    // No waiting repairs a partition.
    if !view.cuts.is_empty() || manner.wait.is_none() {
        let mut parts = vec![format!("cluster {} has no quorum", wanted.cluster)];
        parts.extend(view.fault_advice());
        return Err(Exit::error(Exit::FAILED, parts.join(": ")));
    }
    nodes::up::wait_for_goal(engine, wanted, manner, stop, ui).await?;
    Ok(status::look::view(engine, &wanted.cluster, &ours).await)
}

/// The subcommand that `up` suggests. `None` if a deploy follows anyway.
fn next_step(up: &Up, wanted: &Wanted) -> Option<String> {
    if up.deploy.is_some() {
        return None;
    }
    Some(match wanted.agent {
        Agent::Manual => "shell h1".to_owned(),
        // The page of the first site needs busybox, which Debian nodes lack.
        Agent::Switchable if up.described.is_none() && wanted.debian => "deploy DIR".to_owned(),
        Agent::Switchable if up.described.is_none() => format!("deploy {FIRST_SITE}"),
        _ => SHOW_STATUS.to_owned(),
    })
}

fn print_made(view: &status::View, next: Option<&str>, global: &Global, ui: &Ui) {
    if global.json {
        println!("{}", view.json());
        return;
    }
    for (number, line) in table(&view.table()).iter().enumerate() {
        ui.line(if number == 0 { "ready" } else { "" }, line);
    }
    if let Some(next) = next {
        ui.line("next", &format!("cargo xtask cluster{} {next}", plan::names::flag(&global.name)));
    }
}

/// Prints the steps of `up` without running them.
async fn plan(engine: &Engine, global: &Global, up: &Up, ui: &Ui) -> anyhow::Result<ExitCode> {
    let listed = find::all(engine).await?;
    let planned = image::planned(engine, &up.given(), up.shape.debian().as_ref(), ui).await?;
    let (mut wanted, first) = match planned {
        Planned::Known(image) => (up.wanted(&global.name, (&image.tag, &image.key)), Vec::new()),
        Planned::Unknown(mut steps) => {
            // The new image is not built yet, so the plan cannot tell whether existing nodes are up
            // to date.
            let ours = listed.of(&global.name);
            let there = ours
                .nodes()
                .first()
                .map(|(_, node)| plan::labels::get(&node.labels, plan::labels::IMAGE_KEY));
            let again = "compare the image of the existing nodes with the new one";
            steps.extend(there.map(|_| again.to_owned()));
            (up.wanted(&global.name, ("the new image", there.unwrap_or_default())), steps)
        }
    };
    if !up.recreate {
        wanted.keep_fewer_voters_of(&listed);
    }
    print_plan(&wanted, &listed, (up, first), global.json)
}

fn print_plan(
    wanted: &Wanted,
    listed: &plan::Listed,
    (up, mut lines): (&Up, Vec<String>),
    json: bool,
) -> anyhow::Result<ExitCode> {
    let steps = match plan::plan(wanted, listed) {
        Err(plan::Conflict::Differs(_)) if up.recreate => {
            plan::plan(wanted, &plan::Listed::default())
        }
        other => other,
    };
    let steps = steps.map_err(|c| c.into_error(&wanted.cluster))?;
    lines.extend(steps.iter().map(|step| plan::describe(step, wanted)));
    lines.extend(up.described.iter().flat_map(plan::example::Example::steps));
    lines.extend(up.deploy.iter().map(|directory| format!("deploy {}", directory.display())));
    if json {
        println!("{}", serde_json::json!({"schema": 1, "cluster": wanted.cluster, "steps": lines}));
    } else if lines.is_empty() {
        let nodes = counted(wanted.nodes.into(), "node");
        println!("unchanged  {nodes} with the same image and options");
    }
    if !json {
        lines.iter().for_each(|line| println!("would {line}"));
    }
    Ok(ExitCode::SUCCESS)
}
