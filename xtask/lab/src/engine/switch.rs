//! The parts of an isolated network that passes all traffic between its nodes, as a switch does.
//!
//! On an internal bridge, Docker's firewall drops each packet with an address outside the subnet,
//! even between two nodes. That includes multicast. A macvlan network has no such filter, and no
//! connection to this machine. It needs a parent device, for which we use an internal bridge
//! without an address. That bridge has a carrier only while a container is connected to it.

use std::collections::HashMap;

use bollard::{Docker, models, query_parameters as query};

use super::{Answer, Backend, Engine, EngineError, Labels};

/// The memory limit of a container that only sleeps.
const MEMORY: i64 = 32 << 20;

/// The name of the device of one of Docker's bridge networks.
pub(super) fn device(network_id: &str) -> String {
    format!("br-{network_id:.12}")
}

impl Engine {
    /// Whether the engine's firewall can drop packets within an internal bridge.
    pub(crate) fn filters_bridges(&self) -> bool {
        !self.is_local() && self.podman.is_none()
    }

    /// Creates a network for [`super::NetworkSpec::parent`], and returns its id.
    pub(crate) async fn create_parent(&self, name: &str, labels: &Labels) -> Answer<String> {
        let no_address = ("com.docker.network.bridge.inhibit_ipv4".to_owned(), "true".to_owned());
        let request = models::NetworkCreateRequest {
            name: name.to_owned(),
            driver: Some("bridge".to_owned()),
            internal: Some(true),
            options: Some(HashMap::from([no_address])),
            labels: Some(labels.clone().into_iter().collect()),
            ..Default::default()
        };
        Ok(self.switch_api()?.create_network(request).await?.id)
    }

    /// Creates the container that gives the network `name` its carrier, and returns its id.
    pub(crate) async fn create_carrier(
        &self,
        name: &str,
        image: &str,
        labels: &Labels,
    ) -> Answer<String> {
        let host_config = models::HostConfig {
            memory: Some(MEMORY),
            init: Some(true),
            network_mode: Some(name.to_owned()),
            cap_drop: Some(vec!["ALL".to_owned()]),
            security_opt: Some(vec![super::limits::NO_NEW_PRIVILEGES.to_owned()]),
            // A node may have the same address as this container, which therefore never answers.
            sysctls: Some(HashMap::from([("net.ipv4.conf.all.arp_ignore".into(), "8".into())])),
            // After a restart of the engine, the user starts only the nodes again.
            restart_policy: Some(models::RestartPolicy {
                name: Some(models::RestartPolicyNameEnum::ALWAYS),
                ..Default::default()
            }),
            ..Default::default()
        };
        let body = models::ContainerCreateBody {
            image: Some(image.to_owned()),
            entrypoint: Some(["/bin/sh", "-c", "exec sleep 2147483647"].map(str::to_owned).into()),
            labels: Some(labels.clone().into_iter().collect()),
            host_config: Some(self.limits().await?.fit(host_config)),
            ..Default::default()
        };

        let options = query::CreateContainerOptionsBuilder::new().name(name).build();
        Ok(self.switch_api()?.create_container(Some(options), body).await?.id)
    }

    fn switch_api(&self) -> Answer<&Docker> {
        match &self.backend {
            Backend::Docker(docker) => Ok(docker),
            Backend::Local(_) => Err(EngineError::other("plain processes have no network devices")),
        }
    }
}
