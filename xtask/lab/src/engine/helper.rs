//! Helpers are short-lived containers that share the network namespace of a node. A helper has the
//! `NET_ADMIN` capability, so it can change the node's routes. Most nodes cannot.

use bollard::{models, query_parameters as query};
use futures_util::StreamExt;

use super::{Answer, Backend, Engine, EngineError, Labels, Limits, Power, without_time_limit};

/// The capability to change routes.
const RIGHT: &str = "NET_ADMIN";
/// The capability to send raw packets. `ping` needs this capability to measure packet loss, delays
/// and rate limits.
const PROBES: &str = "NET_RAW";
/// Memory limit of a helper. A helper runs only a shell and a few small programs.
const MEMORY: i64 = 32 << 20;

/// The settings of a helper: a short-lived container that runs a script in a node's network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HelperSpec {
    /// Tag of the image.
    pub image: String,
    /// Id of the container whose network the helper joins. With `None`, the helper has only a
    /// loopback device.
    pub beside: Option<String>,
    /// The shell script.
    pub script: String,
    /// Whether the helper sends packets to measure the network.
    pub(crate) probes: bool,
    /// The labels of the helper's container.
    pub labels: Labels,
}

impl Engine {
    /// Runs a helper until it ends. Returns its exit code and its output.
    pub async fn help(&self, spec: &HelperSpec) -> Answer<(i64, Vec<String>)> {
        let id = self.create_helper(spec, false).await?;
        let done = self.run_to_end(&id).await;
        let removed = self.remove_container(&id).await;
        let done = done?;
        removed.map(|()| done)
    }

    /// Starts a helper that is removed when it ends. Returns its id.
    pub(crate) async fn start_helper(&self, spec: &HelperSpec) -> Answer<String> {
        let id = self.create_helper(spec, true).await?;
        match self.power(&id, Power::Start).await {
            Ok(()) => Ok(id),
            Err(failure) => {
                self.remove_container(&id).await?;
                Err(failure)
            }
        }
    }

    /// Starts a helper as [`Engine::start_helper`] does, and returns the first line of the helper's
    /// output.
    pub(crate) async fn hear_helper(&self, spec: &HelperSpec) -> Answer<String> {
        let id = self.start_helper(spec).await?;
        match self.logs(&id, true, 0).next().await {
            Some(line) => Ok(line?.text),
            None => Err(EngineError::other("a helper container ended without output")),
        }
    }

    async fn create_helper(&self, spec: &HelperSpec, passing: bool) -> Answer<String> {
        let docker = match &self.backend {
            Backend::Docker(docker) => docker,
            Backend::Local(_) => {
                let text = "the node is a process on this machine and has no network of its own";
                return Err(EngineError::other(text));
            }
        };
        let options = query::CreateContainerOptionsBuilder::new().build();
        let body = body(spec, passing, self.limits().await?);
        Ok(docker.create_container(Some(options), body).await?.id)
    }

    /// Starts a container and waits until it ends. Returns its exit code and its output.
    pub(crate) async fn run_to_end(&self, id: &str) -> Answer<(i64, Vec<String>)> {
        self.power(id, Power::Start).await?;
        // Wait until the container has ended. Ignore the result, because `wait_container` reports a
        // non-zero exit code as an error. The call to `ended` below reads the exit code.
        if let Backend::Docker(docker) = &self.backend {
            let docker = without_time_limit(docker);
            let _ended =
                docker.wait_container(id, None::<query::WaitContainerOptions>).next().await;
        }
        let ended = self.ended(id).await?;
        let code =
            ended.ok_or_else(|| EngineError::other("a helper container did not end in time"))?.code;
        let mut lines = Vec::new();
        let mut log = std::pin::pin!(self.logs(id, false, 0));
        while let Some(line) = log.next().await {
            lines.push(line?.text);
        }
        Ok((code, lines))
    }
}

fn body(spec: &HelperSpec, passing: bool, limits: Limits) -> models::ContainerCreateBody {
    models::ContainerCreateBody {
        image: Some(spec.image.clone()),
        // A foreign image can have a start command and a user of its own.
        entrypoint: Some(vec!["/bin/sh".to_owned(), "-c".to_owned(), spec.script.clone()]),
        user: Some("0".to_owned()),
        labels: Some(spec.labels.clone().into_iter().collect()),
        host_config: Some(limits.fit(models::HostConfig {
            memory: Some(MEMORY),
            // The init process forwards signals, so that a stop signal ends a sleeping helper
            // immediately.
            init: Some(true),
            auto_remove: Some(passing),
            network_mode: Some(match &spec.beside {
                Some(beside) => format!("container:{beside}"),
                None => "none".to_owned(),
            }),
            cap_drop: Some(vec!["ALL".to_owned()]),
            cap_add: Some(if spec.probes {
                vec![PROBES.to_owned()]
            } else {
                vec![RIGHT.to_owned()]
            }),
            security_opt: Some(vec![super::limits::NO_NEW_PRIVILEGES.to_owned()]),
            ..Default::default()
        })),
        ..Default::default()
    }
}
