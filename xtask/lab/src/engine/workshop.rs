//! A workshop is a temporary container in which the toolkit runs tools that this machine lacks.
//!
//! On a machine without apt, the nodes could use the workshop's own image, which would be faster.
//! But a book's output would then differ between machines.

use bollard::{models, query_parameters as query};
use futures_util::StreamExt as _;

use super::{Answer, Backend, Engine, EngineError, ExecRequest, FileEntry, Power};

/// If the toolkit is killed, its workshop ends and disappears after this many seconds.
const LIFETIME: &str = "10800";

/// What a workshop may use of this machine.
pub(crate) enum Access {
    /// The network, so that mirrors and proxies have the same addresses as for this process.
    Network,
    /// These folders for reading, each as its path here and its path in the container.
    Folders(Vec<(String, &'static str)>),
}

/// A running workshop. Dropping this value removes it.
pub(crate) struct Workshop {
    engine: Engine,
    name: String,
}

impl Workshop {
    /// The empty folder in which all commands start.
    pub(crate) const FOLDER: &str = "/workshop";

    /// Starts a container of `image`. Each of `variables` has the form `NAME=value`.
    pub(crate) async fn start(
        engine: &Engine,
        image: &str,
        access: Access,
        variables: Vec<String>,
    ) -> Answer<Workshop> {
        let Backend::Docker(docker) = &engine.backend else {
            return Err(EngineError::other("this needs Docker or Podman"));
        };
        let (network, folders) = match access {
            Access::Network => ("host", Vec::new()),
            Access::Folders(folders) => ("none", folders),
        };
        let host_config = models::HostConfig {
            auto_remove: Some(true),
            init: Some(true),
            network_mode: Some(network.to_owned()),
            binds: Some(folders.iter().map(|(here, there)| format!("{here}:{there}:ro")).collect()),
            // SELinux would hide the user's folders.
            security_opt: (!folders.is_empty()).then(|| vec!["label=disable".to_owned()]),
            ..Default::default()
        };
        let body = models::ContainerCreateBody {
            image: Some(image.to_owned()),
            entrypoint: Some(vec!["sleep".to_owned(), LIFETIME.to_owned()]),
            user: Some("0".to_owned()),
            env: Some(variables),
            // A volume is faster than the layers of a container.
            volumes: Some(vec![Self::FOLDER.to_owned()]),
            working_dir: Some(Self::FOLDER.to_owned()),
            host_config: Some(engine.limits().await?.fit(host_config)),
            ..Default::default()
        };
        let now = std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos();
        let name = format!("quorate-workshop-{}-{now:x}", std::process::id());
        let workshop = Workshop { engine: engine.clone(), name };
        let options = query::CreateContainerOptionsBuilder::new().name(&workshop.name).build();
        docker.create_container(Some(options), body).await?;
        engine.power(&workshop.name, Power::Start).await?;
        Ok(workshop)
    }

    /// Runs a command, and passes on its output as it comes. Returns whether it has succeeded.
    pub(crate) async fn run(&self, words: &[&str], mut show: impl FnMut(&[u8])) -> Answer<bool> {
        let argv = words.iter().map(|word| (*word).to_owned()).collect();
        let request = ExecRequest { argv, env: Vec::new() };
        let mut command =
            self.engine.attach(&self.name, request, super::Attachment::default()).await?;
        while let Some(piece) = command.shown.next().await {
            show(&piece?);
        }
        Ok(self.engine.ended_terminal(&command.exec).await? == 0)
    }

    /// Writes a file into [`Workshop::FOLDER`].
    pub(crate) async fn write(&self, name: &str, bytes: Vec<u8>) -> Answer<()> {
        let file = FileEntry { path: name.to_owned(), bytes, mode: 0o644 };
        self.engine.upload(&self.name, Self::FOLDER, &[file]).await
    }

    /// Copies a file or a folder from [`Workshop::FOLDER`] into the folder `to` of this machine.
    pub(crate) async fn copy_out(&self, name: &str, to: &std::path::Path) -> anyhow::Result<()> {
        let archive = self.engine.download(&self.name, &format!("{}/{name}", Self::FOLDER)).await?;
        Ok(tar::Archive::new(archive.as_slice()).unpack(to)?)
    }
}

impl Drop for Workshop {
    /// After Ctrl-C, the caller's runtime is about to end. So the removal gets its own.
    fn drop(&mut self) {
        let remove = || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            let engine = runtime.block_on(Engine::connect())?;
            anyhow::Ok(runtime.block_on(engine.remove_container(&self.name))?)
        };
        if let Ok(Err(why)) = std::thread::scope(|scope| scope.spawn(remove).join()) {
            eprintln!("warning: cannot remove the container {}: {why}", self.name);
        }
    }
}
