//! Labs for books: nodes that run other software than the agent, and the events that happen to the
//! nodes of any lab.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context as _;
use futures_util::future::join_all;

use super::{
    Agent, ENDING, Event, EventKind, Lab, LabSpec, Lease, Machines, Packages, Power, STEP_LIMIT,
    progress, quoted, remember, runtime, undisturbed, up_options, wanted, watch_signals,
};
use crate::cluster::inside::shell;
use crate::cluster::network::partition::{self, Scene};
use crate::cluster::nodes::down;
use crate::cluster::nodes::up::{self, UpOptions};
use crate::cluster::plan::addresses::Place;
use crate::cluster::plan::{labels, leftovers, names};
use crate::cluster::{find, lock};
use crate::engine::{Engine, HelperSpec, State};
use crate::image::debian::installed::{self, Builder};
use crate::image::{self, Debian, Given};
use crate::paths::Exit;
use crate::surroundings::Hint;
use crate::ui::Ui;

/// Ends when systemd has started all enabled services, whether or not they work.
const BOOTED: &str = "until systemctl is-active --quiet basic.target 2>/dev/null; do sleep 0.1; \
                      done; systemctl is-system-running --wait >/dev/null; true";

/// What nodes without an agent run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Software {
    /// Debian with these packages.
    Debian(Packages),
    /// An image that the engine already has.
    Image(String),
}

/// What the engine knows about a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeState {
    /// The host name.
    pub name: String,
    /// Whether the processes run, are frozen, or have ended.
    pub state: State,
    /// The nodes that this node cannot send to.
    pub cut_from: BTreeSet<String>,
}

/// Returns the ID of the image with this software. Builds the image if that is needed, and reports
/// the progress to `ui`.
///
/// # Errors
/// Fails if no engine answers, if it lacks the image, or if the packages cannot be installed.
pub fn machine_image(software: &Software, ui: Ui) -> anyhow::Result<String> {
    match software {
        Software::Debian(packages) => build(ui, async |builder| builder.image(packages).await),
        Software::Image(name) => runtime()?.block_on(async {
            Engine::connect().await?.image_id(name).await?.ok_or_else(|| {
                let text = format!(
                    "the container engine has no image {name}; get it with `docker pull {name}`, \
                     or make it with `docker build --tag {name} .`"
                );
                Exit::error(Exit::MISSING, text)
            })
        }),
    }
}

/// Whether the engine can put nodes on a switch that has no connection to this machine.
///
/// # Errors
/// Fails if no engine answers.
pub fn has_own_switches() -> anyhow::Result<bool> {
    Ok(runtime()?.block_on(Engine::connect())?.filters_bridges())
}

/// Makes [`machine_image`] install today's versions of all packages.
///
/// # Errors
/// The same as for [`machine_image`].
pub fn update_machines(ui: Ui) -> anyhow::Result<()> {
    build(ui, async |builder| builder.base(true).await).map(drop)
}

/// Downloads packages and their dependencies for Debian nodes that already run. Returns the path of
/// a tar archive that has them in `srv/repo`.
///
/// # Errors
/// Fails if Debian lacks one of the packages, or if the mirror does not answer.
pub fn package_archive(packages: &BTreeSet<&str>, ui: Ui) -> anyhow::Result<PathBuf> {
    build(ui, async |_| image::debian::repository(packages, &ui).await)
}

/// The installing container counts as a cluster, so that it is removed after a signal or by `gc`.
fn build<T>(
    ui: Ui,
    work: impl AsyncFnOnce(&Builder<'_>) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    watch_signals();
    let name = format!("image-{}", std::process::id());
    // Other threads may still build under this name, so it is never forgotten.
    remember(&name);
    undisturbed(async {
        let engine = Engine::connect().await?;
        let labels = labels::common(&name, "helper", Lease::Book, &lock::me(), lock::now());
        ENDING.1.race(work(&Builder { engine: &engine, labels, ui })).await
    })
}

/// Removes the nodes that a killed command has left behind, and images that were not used for a
/// week. With `all`, removes all images of books that no node uses.
///
/// # Errors
/// Fails if no engine answers, or if something cannot be removed.
pub fn clean(all: bool) -> anyhow::Result<ExitCode> {
    runtime()?.block_on(async {
        let (engine, ui) = (Engine::connect().await?, Ui::new(false, true));
        let mut left = Vec::new();
        let any = down::collect_from(&engine, leftovers::OLDER_THAN, false, &ui, &mut left).await?;
        let images = installed::remove_unused(&engine, all).await?;
        images.iter().for_each(|tag| ui.line("removed", tag));
        if !any && images.is_empty() {
            ui.line("nothing to remove", "");
        }
        down::whole(&left)
    })
}

impl Lab {
    /// Starts nodes without an agent. If they do not start, their logs are saved in `logs`.
    ///
    /// # Errors
    /// The same as for [`Lab::up`].
    pub fn of_machines(name: String, machines: Machines, logs: PathBuf) -> anyhow::Result<Lab> {
        let nodes = u8::try_from(machines.names.len())?;
        let spec = LabSpec {
            name,
            nodes,
            voters: nodes,
            lease: Lease::Book,
            agent: Agent::Manual,
            debian: None,
            logs: Some(logs),
        };
        let internal = !machines.internet;
        let lab = Lab::start(spec, Some(machines), internal)?;
        lab.finish_boot()?;
        Ok(lab)
    }

    /// Replaces all machines with new ones. Their network may get other addresses.
    ///
    /// # Errors
    /// The same as for [`Lab::up`].
    pub fn replace_machines(&self) -> anyhow::Result<()> {
        let machines = self.machines.as_ref().context("the lab has no machines")?;
        undisturbed(super::remove_cluster(&self.engine, self.name()))?;
        undisturbed(super::make(&self.spec, Some(machines), !machines.internet))?;
        self.finish_boot()
    }

    fn finish_boot(&self) -> anyhow::Result<()> {
        self.wait_for_systemd(&self.nodes())?;
        if let Some(machines) = self.machines.as_ref().filter(|machines| machines.ssh) {
            self.set_up_ssh(machines)?;
        }
        Ok(())
    }

    /// Starts Debian nodes that have the program `agent`, but whose service is off. The image and
    /// the first process in `machines` do not matter.
    ///
    /// # Errors
    /// The same as for [`Lab::up`].
    pub fn of_servers(
        name: String,
        machines: Machines,
        agent: PathBuf,
        debian: &Debian,
        ui: Ui,
    ) -> anyhow::Result<Lab> {
        let image = build(ui, async |Builder { engine, .. }| {
            let given = Given { agent: Some(agent), ..Given::from_environment() };
            let mut image = image::prepare(engine, &given, Some(debian), &ui).await?;
            image::ensure(engine, &mut image, &ui).await?;
            Ok(image.tag)
        })?;
        let machines = Machines { image, systemd: true, ..machines };
        let logs = crate::surroundings::get().cache.join("logs");
        Lab::of_machines(name, machines, logs)
    }

    /// Starts one more machine like the others. They need [`Lab::update_hosts_file`] afterwards.
    ///
    /// # Errors
    /// Fails if the lab is full, or if the node does not start.
    pub fn add_machine(&self, name: &str) -> anyhow::Result<()> {
        let mut roster = self.roster().clone();
        let number = roster.add(name);
        let most = names::MOST_NODES;
        anyhow::ensure!(number <= most, "cannot add {name}: a cluster has at most {most} nodes");

        let mut machines = self.machines.clone().context("the lab has no machines")?;
        machines.names.clone_from(&roster.names);
        let count = u8::try_from(machines.names.len())?;
        let spec = LabSpec { nodes: count, voters: count, ..self.spec.clone() };
        let image = machines.image.clone();
        let wanted = wanted(&spec, Some(&machines), !machines.internet, image.clone(), image);
        // To wait for the whole cluster would fail if another node is off.
        let options = UpOptions { wait: None, ..up_options(&spec) };
        let _lock = lock::lock(self.name())?;
        undisturbed(up::add_nodes(
            &self.engine,
            &wanted,
            &options,
            &[number],
            &ENDING.1,
            &progress(),
        ))?;

        *self.roster() = roster;
        self.wait_for_systemd(&[name.to_owned()])?;
        self.update_hosts_file(name)
    }

    /// Removes a machine with its disk. The others need [`Lab::update_hosts_file`] afterwards.
    ///
    /// # Errors
    /// Fails if the lab has no such machine, or if the engine cannot remove it.
    pub fn remove_machine(&self, name: &str) -> anyhow::Result<()> {
        let number = self.number(name)?;
        let container = self.container(name)?;
        undisturbed(async {
            // The next machine with this address would inherit its partitions.
            let quiet = Ui::new(true, true);
            partition::heal(&self.engine, self.name(), &[names::node(number)], &quiet).await?;
            Ok(self.engine.remove_container(&container).await?)
        })?;
        self.roster().remove(name, number);
        Ok(())
    }

    /// Makes the `/etc/hosts` of a running machine list today's machines. The engine's name server
    /// knows them too, but a firewall that flushes the rules of a node cuts it off from that.
    ///
    /// # Errors
    /// Fails if the node does not run, or cannot write the file.
    pub fn update_hosts_file(&self, node: &str) -> anyhow::Result<()> {
        let place = self.place()?;
        let roster = self.roster().clone();
        let line = |(name, number): &(String, u8)| format!("{}\t{name}", place.address(*number));

        let mut script = "set -e; cd /etc".to_owned();
        for old in roster.removed.iter().map(line) {
            let pattern = old.replace('.', "[.]");
            script += &format!("; sed -i {} hosts", quoted(&format!("/^{pattern}$/d")));
        }
        for new in roster.nodes().iter().map(line) {
            script += &format!("; grep -qxF {0} hosts || echo {0} >>hosts", quoted(&new));
        }

        let output = self.exec(node, &script, STEP_LIMIT)?;
        let why = output.lines.join("; ");
        anyhow::ensure!(output.exit == 0, "cannot update /etc/hosts on {node}: {why}");
        Ok(())
    }

    /// The IP address of a node.
    ///
    /// # Errors
    /// Fails if the lab has no such node, or if the engine does not answer.
    pub fn address(&self, node: &str) -> anyhow::Result<String> {
        Ok(self.place()?.address(self.number(node)?))
    }

    fn place(&self) -> anyhow::Result<Place> {
        let ours = runtime()?.block_on(find::all(&self.engine))?.of(self.name());
        ours.place().ok_or_else(|| names::no_cluster(self.name()))
    }

    /// Makes an event happen. Returns when the nodes that it starts are ready.
    ///
    /// # Errors
    /// Fails if the state of a node does not allow the event, or if a cut has no effect.
    pub fn cause(&self, event: &Event) -> anyhow::Result<()> {
        let numbered = |nodes: &[String]| -> anyhow::Result<Vec<String>> {
            if nodes == [names::ALL] {
                return Ok(nodes.to_vec());
            }
            nodes.iter().map(|node| self.numbered(node)).collect()
        };
        let mut own = event.clone();
        own.nodes = numbered(&event.nodes)?;
        own.others = numbered(&event.others)?;
        undisturbed(own.cause(&self.engine, self.name(), &ENDING.1))?;
        match event.kind {
            EventKind::Power(Power::Start | Power::Restart) => {
                let nodes = if event.nodes.is_empty() { &self.nodes() } else { &event.nodes };
                self.wait_for_systemd(nodes)?;
                self.resume_ssh(nodes)
            }
            EventKind::Power(Power::Kill | Power::Stop) if self.machines.is_some() => {
                undisturbed(self.forget_neighbours())
            }
            _ => Ok(()),
        }
    }

    /// The state of each node.
    ///
    /// # Errors
    /// Fails if the engine does not answer.
    pub fn states(&self) -> anyhow::Result<Vec<NodeState>> {
        let scene = runtime()?.block_on(Scene::look(&self.engine, self.name()))?;
        let cuts = scene.cuts().0;
        let is_cut = |from: u8, to: u8| {
            let pairs = [(from, to), (from, from), (to, to)];
            from != to && cuts.iter().any(|cut| pairs.contains(&(cut.node, cut.peer)))
        };
        let nodes = || self.roster().nodes().into_iter();
        let state = |(name, number): (String, u8)| NodeState {
            name,
            state: scene.node(number).map_or(State::Other, |node| node.state),
            cut_from: nodes().filter(|(_, to)| is_cut(number, *to)).map(|(to, _)| to).collect(),
        };
        Ok(nodes().map(state).collect())
    }

    /// Runs a shell command in a node on the user's terminal, and returns its exit code.
    ///
    /// # Errors
    /// Fails without a terminal, or if the node does not run.
    pub fn interact(&self, node: &str, script: &str) -> anyhow::Result<ExitCode> {
        let command = ["sh", "-c", script].map(str::to_owned);
        runtime()?.block_on(shell::shell(
            &self.engine,
            self.name(),
            &self.numbered(node)?,
            &command,
        ))
    }

    fn wait_for_systemd(&self, nodes: &[String]) -> anyhow::Result<()> {
        let has_systemd =
            self.machines.as_ref().map_or(self.spec.debian.is_some(), |it| it.systemd);
        for node in nodes.iter().filter(|_| has_systemd) {
            if self.exec(node, BOOTED, STEP_LIMIT)?.exit != 0 {
                let text = format!("systemd does not become ready in {node}; run {}", Hint::Doctor);
                return Err(Exit::error(Exit::TIMED_OUT, text));
            }
        }
        Ok(())
    }

    /// Empties the ARP cache of the running nodes. A connection to a dead node then fails after
    /// 3 s. Otherwise it hangs for up to a minute, depending on when the two last talked.
    async fn forget_neighbours(&self) -> anyhow::Result<()> {
        let scene = Scene::look(&self.engine, self.name()).await?;
        let nodes = scene.ours.nodes();
        let running = nodes.iter().filter(|(_, node)| node.state == State::Running);
        let helpers: Vec<HelperSpec> = running
            .map(|(_, node)| HelperSpec {
                image: node.image.clone(),
                beside: Some(node.id.clone()),
                script: "ip neigh flush dev eth0".to_owned(),
                probes: false,
                labels: scene.helper_labels(""),
            })
            .collect();
        // A foreign image may lack `ip`, so the exit codes do not matter.
        for done in join_all(helpers.iter().map(|helper| self.engine.help(helper))).await {
            done?;
        }
        Ok(())
    }
}
