//! Lists, creates, changes and removes containers, networks and volumes.

use std::collections::HashMap;
use std::net::Ipv4Addr;

use bollard::{Docker, models, query_parameters as query};
use futures_util::StreamExt;

use super::podman::with_docker_states;
use super::{
    Answer, Backend, Container, ContainerSpec, Engine, EngineError, Labels, Limits, Network,
    NetworkSpec, State, Trouble, Volume, switch,
};

/// Maximum number of processes in a node. It is enough for etcd, the agent and a shell.
const PIDS: i64 = 200;
/// Like [`PIDS`], for a node with systemd. systemd allows each service 15 % of this number.
const SYSTEMD_PIDS: i64 = 4096;
/// Like [`PIDS`], for a node that runs other software than the agent.
const MACHINE_PIDS: i64 = 2000;
/// Docker gives root these capabilities by default, and Podman does not. `sudo`, sshd and `ping`
/// use them.
const USUAL_CAPABILITIES: [&str; 2] = ["AUDIT_WRITE", "NET_RAW"];
/// systemd mounts file systems. Without `SYS_PTRACE`, `usermod` overlooks running processes.
const SYSTEMD_CAPABILITIES: [&str; 2] = ["SYS_ADMIN", "SYS_PTRACE"];
/// Let a node change its own network, and announce a floating address.
const NETWORK_CAPABILITIES: [&str; 2] = ["NET_ADMIN", "NET_RAW"];
/// The time between the request to stop and the kill. The defaults of the engines differ.
const STOP_SECONDS: i32 = 10;
/// Limits the size and number of each node's log files, so that they cannot fill the disk.
const LOG_OPTIONS: [(&str, &str); 2] = [("max-size", "5m"), ("max-file", "2")];

/// How a container ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ended {
    /// Exit code of the main process.
    pub code: i64,
    /// Whether the kernel killed the container for reaching its memory limit.
    pub(crate) out_of_memory: bool,
}

/// A change to the state of a container's processes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Power {
    /// Send SIGKILL and wait until the container has exited.
    Kill,
    /// Send SIGTERM, and SIGKILL after ten seconds.
    Stop,
    /// Start a stopped container. It keeps its disk and address.
    Start,
    /// Stop, then start.
    Restart,
    /// Freeze all processes.
    Pause,
    /// Resume all processes.
    Unpause,
}

impl Engine {
    /// All containers, running or not.
    pub async fn containers(&self) -> Answer<Vec<Container>> {
        let docker = match &self.backend {
            Backend::Docker(docker) => docker,
            Backend::Local(local) => return local.containers(),
        };
        let options = query::ListContainersOptionsBuilder::new().all(true).build();
        let listed = with_docker_states(docker.list_containers(Some(options)).await)?;
        Ok(listed.into_iter().map(container).collect())
    }

    /// All networks.
    pub async fn networks(&self) -> Answer<Vec<Network>> {
        let docker = match &self.backend {
            Backend::Docker(docker) => docker,
            Backend::Local(local) => return local.networks(),
        };
        let listed = docker.list_networks(None::<query::ListNetworksOptions>).await?;
        Ok(listed.into_iter().map(network).collect())
    }

    /// All volumes.
    pub(crate) async fn volumes(&self) -> Answer<Vec<Volume>> {
        let docker = match &self.backend {
            Backend::Docker(docker) => docker,
            Backend::Local(local) => return local.volumes(),
        };
        let listed = docker.list_volumes(None::<query::ListVolumesOptions>).await?;
        let volumes = listed.volumes.unwrap_or_default();
        Ok(volumes
            .into_iter()
            .map(|v| Volume { name: v.name, labels: labels(Some(v.labels)) })
            .collect())
    }

    /// Creates a network and returns its id.
    pub(crate) async fn create_network(&self, spec: &NetworkSpec) -> Answer<String> {
        let docker = match &self.backend {
            Backend::Docker(docker) => docker,
            Backend::Local(local) => return local.create_network(spec),
        };
        let pool = models::IpamConfig { subnet: Some(spec.subnet.clone()), ..Default::default() };
        // Podman would copy the MTU of the default route, which is 64 KiB without root. A limit on
        // the rate drops such packets.
        let usual_mtu = HashMap::from([("mtu".to_owned(), "1500".to_owned())]);
        let mut request = models::NetworkCreateRequest {
            options: if self.podman.is_some() { Some(usual_mtu) } else { None },
            name: spec.name.clone(),
            driver: Some("bridge".to_owned()),
            internal: Some(spec.internal),
            ipam: Some(models::Ipam { config: Some(vec![pool]), ..Default::default() }),
            labels: Some(spec.labels.clone().into_iter().collect()),
            ..Default::default()
        };
        if let Some(parent) = &spec.parent {
            request.driver = Some("macvlan".to_owned());
            request.options = Some(HashMap::from([("parent".to_owned(), switch::device(parent))]));
        }
        Ok(docker.create_network(request).await?.id)
    }

    /// Creates a volume.
    pub(crate) async fn create_volume(&self, name: &str, labels: &Labels) -> Answer<()> {
        let docker = match &self.backend {
            Backend::Docker(docker) => docker,
            Backend::Local(local) => return local.create_volume(name, labels),
        };
        let request = models::VolumeCreateRequest {
            name: Some(name.to_owned()),
            labels: Some(labels.clone().into_iter().collect()),
            ..Default::default()
        };
        docker.create_volume(request).await?;
        Ok(())
    }

    /// Creates a container and returns its id. Does not start it.
    pub(crate) async fn create_container(&self, spec: &ContainerSpec) -> Answer<String> {
        let docker = match &self.backend {
            Backend::Docker(docker) => docker,
            Backend::Local(local) => return local.create_container(spec),
        };
        let options = query::CreateContainerOptionsBuilder::new().name(&spec.name).build();
        Ok(docker.create_container(Some(options), body(spec, self.limits().await?)).await?.id)
    }

    /// Starts, stops, kills or freezes a container.
    pub async fn power(&self, id: &str, power: Power) -> Answer<()> {
        let docker = match &self.backend {
            Backend::Docker(docker) => docker,
            Backend::Local(local) => return local.power(id, power).await,
        };
        let grace = query::StopContainerOptionsBuilder::new().t(STOP_SECONDS).build();
        let stop = async || -> Answer<()> {
            unless_already(docker.stop_container(id, Some(grace)).await)?;
            stopped(docker, id).await;
            Ok(())
        };
        let start = async || {
            unless_already(docker.start_container(id, None::<query::StartContainerOptions>).await)
        };
        match power {
            Power::Kill => unless_already(kill(docker, id).await),
            Power::Stop => stop().await,
            Power::Start => start().await,
            // Podman's own restart would keep `/dev/shm`, which a reboot empties.
            Power::Restart => {
                stop().await?;
                start().await
            }
            Power::Pause => unless_already(docker.pause_container(id).await),
            Power::Unpause => unless_already(docker.unpause_container(id).await),
        }
    }

    /// Sends SIGINT to a container's main process and waits until the container has stopped.
    pub async fn interrupt(&self, id: &str) -> Answer<()> {
        let docker = match &self.backend {
            Backend::Docker(docker) => docker,
            Backend::Local(local) => return local.interrupt(id).await,
        };
        let options = query::KillContainerOptionsBuilder::new().signal("INT").build();
        docker.kill_container(id, Some(options)).await?;
        stopped(docker, id).await;
        Ok(())
    }

    /// Whether a container runs, and is not paused.
    pub(crate) async fn is_awake(&self, id: &str) -> Answer<bool> {
        let Backend::Docker(docker) = &self.backend else { return Ok(false) };
        let state = inspect(docker, id).await?.state.unwrap_or_default();
        Ok(state.running == Some(true) && state.paused != Some(true))
    }

    /// How a container has ended. `None` if it is still running.
    pub async fn ended(&self, id: &str) -> Answer<Option<Ended>> {
        let docker = match &self.backend {
            Backend::Docker(docker) => docker,
            Backend::Local(local) => return local.ended(id),
        };
        let seen = inspect(docker, id).await?;
        let state = seen.state.unwrap_or_default();
        if state.running == Some(true) {
            return Ok(None);
        }
        Ok(Some(Ended {
            code: state.exit_code.unwrap_or_default(),
            out_of_memory: state.oom_killed.unwrap_or_default(),
        }))
    }

    /// Force-removes a container and its anonymous volumes. A missing container is not an error.
    pub(crate) async fn remove_container(&self, id: &str) -> Answer<()> {
        let docker = match &self.backend {
            Backend::Docker(docker) => docker,
            Backend::Local(local) => return local.remove_container(id).await,
        };
        let options = query::RemoveContainerOptionsBuilder::new().force(true).v(true).build();
        match gone(docker.remove_container(id, Some(options.clone())).await) {
            // Another program is removing the container. Wait until the container is gone.
            Err(failure) if failure.trouble == Trouble::Conflict => {
                removed(docker, id).await;
                gone(docker.remove_container(id, Some(options)).await)
            }
            done => done,
        }
    }

    /// Removes a network. A missing network is not an error. If the network still lists containers
    /// that no longer exist, this function disconnects them. If an existing container uses the
    /// network, the function returns an error that names the container.
    pub(crate) async fn remove_network(&self, id: &str) -> Answer<()> {
        let docker = match &self.backend {
            Backend::Docker(docker) => docker,
            Backend::Local(local) => return local.remove_network(id),
        };
        let refused = match gone(docker.remove_network(id).await) {
            Err(failure) if failure.trouble == Trouble::Refused => failure,
            done => return done,
        };
        let inside = disconnect_dead(docker, id).await?;
        if inside.is_empty() {
            return gone(docker.remove_network(id).await);
        }
        let names = inside.join(" and ");
        let message = format!("{refused} ({names}; remove or disconnect these containers)");
        Err(EngineError { message, ..refused })
    }

    /// Whether a container is connected to any network.
    pub(crate) async fn plugged(&self, id: &str) -> Answer<bool> {
        let Backend::Docker(docker) = &self.backend else { return Ok(true) };
        let seen = inspect(docker, id).await?;
        let networks = seen.network_settings.and_then(|settings| settings.networks);
        Ok(networks.is_some_and(|networks| !networks.is_empty()))
    }

    /// Disconnects a container from its network, as if its cable were unplugged. It stays
    /// disconnected after a restart.
    pub(crate) async fn unplug(&self, id: &str, network: &str) -> Answer<()> {
        let Backend::Docker(docker) = &self.backend else {
            let text = "the node is a process on this machine and has no network of its own";
            return Err(EngineError::other(text));
        };
        let request =
            models::NetworkDisconnectRequest { container: id.to_owned(), force: Some(false) };
        Ok(docker.disconnect_network(network, request).await?)
    }

    /// Reconnects a container to its network, with its old address and name. The container keeps
    /// its published port.
    pub(crate) async fn plug_in(
        &self,
        id: &str,
        network: &str,
        (address, host): (String, String),
    ) -> Answer<()> {
        let Backend::Docker(docker) = &self.backend else { return Ok(()) };
        let request = models::NetworkConnectRequest {
            container: id.to_owned(),
            endpoint_config: Some(endpoint(address, host)),
        };
        Ok(docker.connect_network(network, request).await?)
    }

    /// Removes a volume. Succeeds if it does not exist.
    pub(crate) async fn remove_volume(&self, name: &str) -> Answer<()> {
        let docker = match &self.backend {
            Backend::Docker(docker) => docker,
            Backend::Local(local) => return local.remove_volume(name),
        };
        let options = query::RemoveVolumeOptionsBuilder::new().force(true).build();
        gone(docker.remove_volume(name, Some(options)).await)
    }
}

async fn inspect(docker: &Docker, id: &str) -> Answer<models::ContainerInspectResponse> {
    let answer = docker.inspect_container(id, None::<query::InspectContainerOptions>).await;
    Ok(with_docker_states(answer)?)
}

/// Waits until a container has stopped, and the engine's list shows that.
async fn stopped(docker: &Docker, id: &str) {
    // An error reports an exit code other than 0, or a container that no longer exists.
    drop(docker.wait_container(id, None::<query::WaitContainerOptions>).next().await);
    // Docker ends the wait before it updates its list. An inspection waits for that update.
    drop(inspect(docker, id).await);
}

/// Waits until a container has been removed.
async fn removed(docker: &Docker, id: &str) {
    let options = query::WaitContainerOptionsBuilder::new().condition("removed").build();
    // An error means that the container no longer exists.
    let ended = docker.wait_container(id, Some(options)).next().await;
    drop(ended);
}

/// A network may still list containers that have been removed. This function disconnects them by
/// force. Returns the names of the containers that remain connected.
async fn disconnect_dead(docker: &Docker, network: &str) -> Answer<Vec<String>> {
    let seen = docker.inspect_network(network, None::<query::InspectNetworkOptions>).await;
    let ends = match seen.map_err(EngineError::from) {
        Err(failure) if failure.trouble == Trouble::Missing => return Ok(Vec::new()),
        seen => seen?.containers.unwrap_or_default(),
    };
    let mut inside = Vec::new();
    for (id, end) in ends {
        let name = end.name.unwrap_or_else(|| id.clone());
        match inspect(docker, &id).await {
            Err(failure) if failure.trouble == Trouble::Missing => {
                // Pass the container's name, because the engine cannot disconnect a removed
                // container by its id.
                let request =
                    models::NetworkDisconnectRequest { container: name, force: Some(true) };
                gone(docker.disconnect_network(network, request).await)?;
            }
            _ => inside.push(name),
        }
    }
    inside.sort();
    Ok(inside)
}

async fn kill(docker: &Docker, id: &str) -> Result<(), bollard::errors::Error> {
    let options = query::KillContainerOptionsBuilder::new().signal("KILL").build();
    docker.kill_container(id, Some(options)).await?;
    stopped(docker, id).await;
    Ok(())
}

/// Counts it as success if the container is in the requested state already.
fn unless_already<T>(done: Result<T, bollard::errors::Error>) -> Answer<()> {
    match done.map_err(EngineError::from) {
        Err(failure) if failure.trouble == Trouble::Already => Ok(()),
        other => other.map(drop),
    }
}

/// Turns a "not found" error into success, because the object to remove is already gone.
pub(super) fn gone(done: Result<(), bollard::errors::Error>) -> Answer<()> {
    match done.map_err(EngineError::from) {
        Err(failure) if failure.trouble == Trouble::Missing => Ok(()),
        other => other,
    }
}

/// Converts the optional label map in the engine's response to [`Labels`].
pub(super) fn labels(listed: Option<HashMap<String, String>>) -> Labels {
    listed.unwrap_or_default().into_iter().collect()
}

fn container(listed: models::ContainerSummary) -> Container {
    use models::ContainerSummaryStateEnum as Listed;
    let name = listed.names.unwrap_or_default().into_iter().next().unwrap_or_default();
    Container {
        id: listed.id.unwrap_or_default(),
        name: name.trim_start_matches('/').to_owned(),
        image: listed.image.unwrap_or_default(),
        labels: labels(listed.labels),
        state: match listed.state {
            Some(Listed::CREATED) => State::Created,
            Some(Listed::RUNNING) => State::Running,
            Some(Listed::PAUSED) => State::Paused,
            // A killed container is `stopped` until Podman has cleaned up after it.
            Some(Listed::EXITED | Listed::DEAD | Listed::STOPPED) => State::Exited,
            _ => State::Other,
        },
        created: listed.created.unwrap_or_default(),
    }
}

fn network(listed: models::Network) -> Network {
    let pools = listed.ipam.and_then(|ipam| ipam.config).unwrap_or_default();
    Network {
        id: listed.id.unwrap_or_default(),
        name: listed.name.unwrap_or_default(),
        labels: labels(listed.labels),
        subnets: pools.into_iter().filter_map(|pool| pool.subnet).collect(),
    }
}

/// The MAC address that older versions of Docker choose. Newer engines would choose a random one at
/// each start, but the filters of a cut recognise a node by it.
fn mac_address(address: Ipv4Addr) -> String {
    let [a, b, c, d] = address.octets();
    format!("02:42:{a:02x}:{b:02x}:{c:02x}:{d:02x}")
}

/// A container's connection to its network.
fn endpoint(address: String, host: String) -> models::EndpointSettings {
    models::EndpointSettings {
        aliases: Some(vec![host]),
        mac_address: address.parse().ok().map(mac_address),
        ipam_config: Some(models::EndpointIpamConfig {
            ipv4_address: Some(address),
            ..Default::default()
        }),
        ..Default::default()
    }
}

fn body(spec: &ContainerSpec, limits: Limits) -> models::ContainerCreateBody {
    let endpoint = endpoint(spec.address.clone(), spec.host.clone());
    let body = models::ContainerCreateBody {
        hostname: Some(spec.host.clone()),
        image: Some(spec.image.clone()),
        cmd: Some(spec.command.clone()),
        labels: Some(spec.labels.clone().into_iter().collect()),
        exposed_ports: port_bindings(spec).map(|ports| ports.into_keys().collect()),
        host_config: Some(limits.fit(host_config(spec))),
        networking_config: Some(models::NetworkingConfig {
            endpoints_config: Some(HashMap::from([(spec.network.clone(), endpoint)])),
        }),
        ..Default::default()
    };
    if spec.machine.is_none() {
        return body;
    }
    // Overrides what a foreign image says about its start, its user, its health and its end.
    models::ContainerCreateBody {
        entrypoint: Some(spec.command.clone()),
        cmd: None,
        user: Some("0".to_owned()),
        healthcheck: Some(models::HealthConfig {
            test: Some(vec!["NONE".to_owned()]),
            ..Default::default()
        }),
        stop_signal: Some(if spec.systemd { "SIGRTMIN+3" } else { "SIGTERM" }.to_owned()),
        ..body
    }
}

fn port_bindings(spec: &ContainerSpec) -> Option<models::PortMap> {
    let mut ports = models::PortMap::new();
    for (inside, outside) in spec.publish.into_iter().chain(spec.publish_web) {
        let binding = models::PortBinding {
            host_ip: Some("127.0.0.1".to_owned()),
            host_port: Some(outside.to_string()),
        };
        ports.insert(format!("{inside}/tcp"), Some(vec![binding]));
    }
    (!ports.is_empty()).then_some(ports)
}

fn host_config(spec: &ContainerSpec) -> models::HostConfig {
    let log_options = LOG_OPTIONS.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let plain = models::HostConfig {
        memory: Some(spec.memory),
        nano_cpus: Some(spec.nano_cpus),
        pids_limit: Some(PIDS),
        init: Some(true),
        network_mode: Some(spec.network.clone()),
        binds: spec.state.as_ref().map(|(volume, folder)| vec![format!("{volume}:{folder}")]),
        port_bindings: port_bindings(spec),
        cap_drop: Some(vec!["ALL".to_owned()]),
        security_opt: Some(vec![super::limits::NO_NEW_PRIVILEGES.to_owned()]),
        log_config: Some(models::HostConfigLogConfig {
            typ: Some("json-file".to_owned()),
            config: Some(HashMap::from(log_options)),
        }),
        ..Default::default()
    };
    let plain = match &spec.machine {
        None => plain,
        Some(machine) => models::HostConfig {
            // The command of a machine adopts the orphans itself.
            init: Some(false),
            pids_limit: Some(MACHINE_PIDS),
            extra_hosts: Some(machine.hosts.clone()),
            dns_options: machine.is_offline.then(|| vec!["timeout:1".into(), "attempts:1".into()]),
            cap_drop: None,
            cap_add: Some(USUAL_CAPABILITIES.map(str::to_owned).into()),
            // `sudo` gains privileges.
            security_opt: None,
            ..plain
        },
    };

    let mut config = if spec.systemd { with_systemd(plain) } else { plain };
    if spec.net_admin {
        let capabilities = config.cap_add.get_or_insert_default();
        capabilities.extend(NETWORK_CAPABILITIES.map(str::to_owned));
        capabilities.sort();
        capabilities.dedup();
    }
    config
}

/// Changes the settings of a container, so that systemd can be its first process.
fn with_systemd(plain: models::HostConfig) -> models::HostConfig {
    let capabilities = [USUAL_CAPABILITIES, SYSTEMD_CAPABILITIES].concat();
    let tmpfs = [("/run", "exec,mode=755"), ("/run/lock", "mode=1777")];
    models::HostConfig {
        init: Some(false),
        pids_limit: Some(SYSTEMD_PIDS),
        // The container sees only its own cgroups, with both versions of cgroups.
        cgroupns_mode: Some(models::HostConfigCgroupnsModeEnum::PRIVATE),
        tmpfs: Some(tmpfs.map(|(path, options)| (path.to_owned(), options.to_owned())).into()),
        cap_drop: None,
        cap_add: Some(capabilities.into_iter().map(str::to_owned).collect()),
        // The engine's AppArmor profile forbids all mounts, and its SELinux type those of cgroups.
        security_opt: Some(vec!["apparmor=unconfined".to_owned(), "label=disable".to_owned()]),
        ..plain
    }
}
