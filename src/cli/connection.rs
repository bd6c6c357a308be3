//! The flags that choose a cluster, or the local agent.

use std::path::PathBuf;

use super::agents::Which;
use super::flags::CONNECTION;
use quorate_agent::api::socket;
use quorate_cluster::requests::{Answer, Request};
use quorate_fleet::CommandError;
use quorate_fleet::connection::portable::PortableLogin;
use quorate_fleet::connection::{Connected, Login, Target, block_on, logins, parse_name};
use quorate_fleet::recipient::Recipient;

/// The flags that choose a cluster.
#[derive(clap::Args, Clone)]
pub(super) struct Connection {
    // Do not declare that `--seeds` conflicts with `--hostname` or `--prefix`. Environment
    // variables can set those two options, so clap could report a conflict with an option that the
    // user never typed.
    #[command(flatten)]
    pub(super) which: Which,
    /// Use this cluster, if you are logged in to several. With --seeds, remember the cluster under
    /// this name [default: the host in --seeds]
    #[arg(long, value_name = "NAME", value_parser = parse_name, help_heading = CONNECTION)]
    cluster: Option<String>,
    /// Connect to the cluster at these client URLs. Once this machine has a certificate, later
    /// commands reuse the URLs
    #[arg(long, value_name = "URL", value_delimiter = ',', help_heading = CONNECTION)]
    seeds: Vec<String>,
    /// File with a token from `quorate cluster token --deployer` or `--reader`. This machine needs
    /// the token only the first time, to get a certificate
    #[arg(long, value_name = "FILE", requires = "seeds", conflicts_with = "cert_file")]
    #[arg(help_heading = CONNECTION)]
    token_file: Option<PathBuf>,
    /// Port on which the cluster issues certificates [default: the port in --seeds plus 2]
    #[arg(long, value_name = "PORT", requires = "seeds", help_heading = CONNECTION)]
    pub(super) join_port: Option<u16>,
    /// Client certificate for the connection to the cluster
    #[arg(long, value_name = "FILE", requires = "seeds", requires = "key_file")]
    #[arg(help_heading = CONNECTION)]
    cert_file: Option<PathBuf>,
    /// Private key of the client certificate
    #[arg(long, value_name = "FILE", requires = "cert_file", help_heading = CONNECTION)]
    key_file: Option<PathBuf>,
    /// CA certificate for verifying the cluster's certificates
    #[arg(long, value_name = "FILE", requires = "seeds", help_heading = CONNECTION)]
    trusted_ca_file: Option<PathBuf>,
}

impl Connection {
    /// Returns the options for connecting through a local agent. The parameter `which` selects the
    /// agent.
    pub(super) fn here(which: Which) -> Self {
        let (seeds, token_file, join_port) = (Vec::new(), None, None);
        let (cert_file, key_file, trusted_ca_file) = (None, None, None);
        Connection {
            which,
            cluster: None,
            seeds,
            token_file,
            join_port,
            cert_file,
            key_file,
            trusted_ca_file,
        }
    }

    /// The options of a command that has only `--cluster`.
    pub(super) fn to(cluster: Option<String>) -> Self {
        Connection { cluster, ..Connection::here(Which::default()) }
    }

    pub(super) fn login(&self) -> Login {
        Login {
            cluster: self.cluster.clone(),
            seeds: self.seeds.clone(),
            token_file: self.token_file.clone(),
            cert_file: self.cert_file.clone(),
            key_file: self.key_file.clone(),
            trusted_ca_file: self.trusted_ca_file.clone(),
        }
    }

    /// Whether no flag, no login and no local agent leads to a cluster.
    pub(super) fn lacks_login(&self) -> bool {
        // A login in the environment that cannot be read has an error of its own.
        let has_login = !logins().is_empty() || PortableLogin::of_environment().is_err();
        self.seeds.is_empty() && !has_login && !self.which.means_an_agent()
    }

    /// Connects to the store of [`Connection::cluster_target`].
    pub(super) async fn open(&self) -> Result<Connected, CommandError> {
        self.login().open(self.cluster_target()?).await
    }

    /// Like [`Connection::target`], for a command that needs a cluster. A login comes before a
    /// standalone agent, which the package also starts on an operator's own machine.
    pub(super) fn cluster_target(&self) -> Result<Target, CommandError> {
        let target = self.target()?;
        if let Target::Agent(folder) = &target
            && !self.which.is_selected()
            && !logins().is_empty()
            && let Ok(Answer::Alone) = socket::ask_cluster(folder, &Request::StoreAccess)
        {
            return self.login().remembered(None);
        }
        Ok(target)
    }

    /// Finds who carries out a request. A standalone agent can be that too.
    pub(super) fn recipient(&self, target: Target) -> Result<Recipient, CommandError> {
        match target {
            Target::Agent(folder) => Ok(Recipient::Agent(folder)),
            target => block_on(async {
                let connected = self.login().open(target).await?;
                connected.announce();
                connected.recipient().await
            }),
        }
    }

    /// Chooses whom to talk to. Flags come first, then a login in the environment, a local agent,
    /// and the chosen or the only cluster that this machine remembers.
    pub(super) fn target(&self) -> Result<Target, CommandError> {
        if !self.seeds.is_empty() {
            return Ok(Target::Cluster(self.seeds.clone(), self.join_port));
        }
        let mut no_agent = None;
        if self.cluster.is_none() {
            if !self.which.is_selected()
                && let Some(login) = PortableLogin::of_environment()?
            {
                return Ok(Target::Cluster(login.seeds, None));
            }
            match self.which.folder() {
                Ok(folder) => return Ok(Target::Agent(folder)),
                Err(why) if self.which.means_an_agent() => return Err(CommandError::failed(why)),
                Err(why) => no_agent = Some(why),
            }
        }
        self.login().remembered(no_agent)
    }
}
