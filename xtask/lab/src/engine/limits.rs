//! Finds out which limits an engine can enforce. Each needs a cgroup controller, and a rootless
//! engine has only those that were delegated to its user. Engines reject a container that asks for
//! more. Docker's snap also kills each container that has the option `no-new-privileges`.

use bollard::models::HostConfig;

use super::{Answer, Backend, Engine, podman};

/// The option that keeps setuid programs from gaining privileges.
pub(super) const NO_NEW_PRIVILEGES: &str = "no-new-privileges";
/// A snap keeps its data below this folder.
const SNAP_DATA: &str = "/var/snap/";

/// The limits that an engine can enforce on a container.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Limits {
    /// The amount of memory.
    pub memory: bool,
    /// The share of the processors.
    pub cpu: bool,
    /// The number of processes.
    pub processes: bool,
    /// Whether the engine is Docker's snap, whose AppArmor profile needs a change of privileges to
    /// start a container.
    is_snap: bool,
}

impl Limits {
    fn of_controllers(controllers: &[String]) -> Limits {
        let has = |name: &str| controllers.iter().any(|controller| controller == name);
        Limits { memory: has("memory"), cpu: has("cpu"), processes: has("pids"), is_snap: false }
    }

    /// Removes the limits that the engine cannot enforce from the settings of a container.
    pub(super) fn fit(self, mut settings: HostConfig) -> HostConfig {
        if !self.memory {
            settings.memory = None;
        }
        if !self.cpu {
            settings.nano_cpus = None;
        }
        if !self.processes {
            // Without a value, Podman would try to set its default limit.
            settings.pids_limit = Some(0);
        }
        // Containers with this option run as root and without further capabilities, so a setuid
        // program has nothing to give them.
        if self.is_snap
            && let Some(options) = &mut settings.security_opt
        {
            options.retain(|option| option != NO_NEW_PRIVILEGES);
        }
        settings
    }

    /// Tells the user which limits the nodes lack. `None` if they have all.
    pub(crate) fn shortfall(self) -> Option<String> {
        let all = [(self.memory, "memory"), (self.cpu, "CPU time"), (self.processes, "processes")];
        let missing = all.iter().filter(|(is_enforced, _)| !is_enforced).map(|(_, name)| *name);
        let names = match &Vec::from_iter(missing)[..] {
            [] => return None,
            [only] => (*only).to_owned(),
            [first @ .., last] => format!("{} or {last}", first.join(", ")),
        };
        Some(format!("nodes have no limit on {names}, because the engine lacks cgroup controllers"))
    }
}

impl Engine {
    /// The limits that this engine can enforce. Plain processes have none.
    pub async fn limits(&self) -> Answer<Limits> {
        let Backend::Docker(docker) = &self.backend else { return Ok(Limits::default()) };
        let ask = async || {
            if let Some(socket) = &self.podman {
                let controllers = podman::controllers(socket, self.step_limit).await?;
                return Ok(Limits::of_controllers(&controllers));
            }
            let info = docker.info().await?;
            Ok(Limits {
                memory: info.memory_limit.unwrap_or_default(),
                cpu: info.cpu_cfs_quota.unwrap_or_default(),
                processes: info.pids_limit.unwrap_or_default(),
                is_snap: info.docker_root_dir.is_some_and(|folder| folder.starts_with(SNAP_DATA)),
            })
        };
        self.limits.get_or_try_init(ask).await.copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_limit_on_processes_is_turned_off_if_impossible() {
        assert_eq!(Limits::default().fit(HostConfig::default()).pids_limit, Some(0));
    }

    #[test]
    fn only_the_snap_loses_no_new_privileges() {
        let options = Some(vec![NO_NEW_PRIVILEGES.to_owned()]);
        let wanted = HostConfig { security_opt: options.clone(), ..HostConfig::default() };
        let snap = Limits { is_snap: true, ..Limits::default() };

        assert_eq!(Limits::default().fit(wanted.clone()).security_opt, options);
        assert_eq!(snap.fit(wanted).security_opt, Some(Vec::new()));
    }

    #[test]
    fn only_limits_without_a_controller_are_left_out() {
        let wanted = HostConfig {
            memory: Some(1),
            nano_cpus: Some(2),
            pids_limit: Some(3),
            ..HostConfig::default()
        };
        let all = Limits::of_controllers(&["cpu", "memory", "pids"].map(String::from));
        assert_eq!(all.fit(wanted.clone()), wanted);
        assert_eq!(all.shortfall(), None);

        let rootless = Limits::of_controllers(&["cpuset", "memory", "pids"].map(String::from));
        assert_eq!(rootless.fit(wanted.clone()), HostConfig { nano_cpus: None, ..wanted });
        assert_eq!(
            rootless.shortfall().unwrap(),
            "nodes have no limit on CPU time, because the engine lacks cgroup controllers"
        );
    }
}
