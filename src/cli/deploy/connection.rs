//! Connects a command to the store of the cluster. If the machine runs an agent, the command uses
//! the agent's credentials. Otherwise, the command needs its own certificate.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use super::certificate::{self, Saved};
use crate::agent::requests::socket;
use crate::agent::tell;
use crate::cli::agents::Which;
use crate::cli::site::CommandError;
use crate::cluster::records::keys;
use crate::cluster::requests::{Answer, Request, StoreAccess};
use crate::cluster::shell::store_access::connect;
use crate::cluster::shell::{Deployer, Standing};
use crate::cluster::time::date_to_minute;
use crate::cluster::tls::Secret;
use crate::store::Store;

/// How long a command waits for an agent that does not know the address of its store yet.
const STARTING: Duration = Duration::from_secs(10);
/// If the store does not answer a deployer within this time, the command looks for the reason.
const AT_ONCE: Duration = Duration::from_secs(1);

/// The flags that choose a cluster.
#[derive(clap::Args)]
pub(super) struct Connection {
    // Do not declare that `--seeds` conflicts with `--hostname` or `--prefix`. Environment
    // variables can set those two options, so clap could report a conflict with an option that the
    // user never typed.
    #[command(flatten)]
    which: Which,
    /// Client URLs of the cluster; needed if no agent runs on this machine
    #[arg(long, value_name = "URL", value_delimiter = ',')]
    seeds: Vec<String>,
    /// File with a token from `quorate cluster token --deployer`. This machine needs it only the
    /// first time, to get its certificate
    #[arg(long, value_name = "FILE", requires = "seeds", conflicts_with = "cert_file")]
    token_file: Option<PathBuf>,
    /// Port on which the cluster issues certificates [default: the port in --seeds plus 2]
    #[arg(long, value_name = "PORT", requires = "seeds")]
    join_port: Option<u16>,
    /// Client certificate for the connection to the cluster
    #[arg(long, value_name = "FILE", requires = "seeds", requires = "key_file")]
    cert_file: Option<PathBuf>,
    /// Private key of the client certificate
    #[arg(long, value_name = "FILE", requires = "cert_file")]
    key_file: Option<PathBuf>,
    /// CA certificate for verifying the cluster's certificates
    #[arg(long, value_name = "FILE", requires = "seeds")]
    trusted_ca_file: Option<PathBuf>,
}

/// A connected store.
pub(super) struct Connected {
    pub(super) store: Arc<dyn Store>,
    /// `USER@MACHINE`, which is recorded as the author of a deploy or rollback.
    pub(super) by: String,
    /// The state directory of the local agent. `None` with `--seeds`.
    pub(super) state_dir: Option<PathBuf>,
}

impl Connection {
    /// Returns the options for connecting through a local agent. The parameter `which` selects the
    /// agent.
    pub(super) fn here(which: Which) -> Self {
        let (seeds, token_file, join_port) = (Vec::new(), None, None);
        let (cert_file, key_file, trusted_ca_file) = (None, None, None);
        Connection { which, seeds, token_file, join_port, cert_file, key_file, trusted_ca_file }
    }

    /// Connects to the store. If no member answers, this call still succeeds, but the first request
    /// fails.
    pub(super) async fn open(&self) -> Result<Connected, CommandError> {
        let (access, state_dir) = match self.seeds.is_empty() {
            true => {
                let folder = self.which.folder().map_err(CommandError::failed)?;
                (ask_until_known(&folder).await?, Some(folder))
            }
            false => (self.outside().await?, None),
        };
        let by = format!("{}@{}", user(), access.host);
        Ok(Connected { store: connect(access), by, state_dir })
    }

    /// Returns the URLs and credentials for reaching the store from a machine that runs no agent.
    async fn outside(&self) -> Result<StoreAccess, CommandError> {
        let host = nix::unistd::gethostname().ok();
        let host = host.and_then(|name| name.into_string().ok()).unwrap_or_default();
        let access = StoreAccess { urls: self.seeds.clone(), host, ..StoreAccess::default() };
        if self.trusted_ca_file.is_some() || self.cert_file.is_some() {
            return self.with_files(access);
        }
        if self.seeds.iter().all(|url| url.starts_with("http://")) {
            return Ok(access);
        }
        let deployer = self.certificate(&access).await?;
        Ok(with_certificate(access, deployer))
    }

    fn with_files(&self, access: StoreAccess) -> Result<StoreAccess, CommandError> {
        let authority = self.trusted_ca_file.as_ref().map(|file| read(file)).transpose()?;
        let own = self.cert_file.as_ref().zip(self.key_file.as_ref());
        let own = own.map(|(cert, key)| Ok((read(cert)?, Secret::new(read(key)?)))).transpose()?;
        Ok(StoreAccess { authority, certificate: own, ..access })
    }

    /// Returns this machine's client certificate. With `--token-file`, requests a new certificate
    /// from the cluster. Otherwise uses the saved certificate, and renews it when due.
    async fn certificate(&self, access: &StoreAccess) -> Result<Deployer, CommandError> {
        let (seeds, port) = (&self.seeds, self.join_port);
        let name = name(&access.host);
        if let Some(file) = &self.token_file {
            let made = Deployer::admit(seeds, port, &name, file).await;
            let made = made.map_err(CommandError::failed)?;
            certificate::save(seeds, &made)?;
            return Ok(made);
        }
        let Saved { folder, deployer: known, .. } = self.saved(access, &name).await?;
        if !known.is_due() {
            return Ok(known);
        }
        // If the renewal fails, use the old certificate, which may still be valid.
        match known.renew(seeds, port, &name).await {
            Ok(renewed) => certificate::save_in(&folder, seeds, &renewed).map(|()| renewed),
            Err(why) => {
                tell(format_args!(
                    "warning: the certificate of this machine was not renewed: {why}\n"
                ));
                Ok(known)
            }
        }
    }

    /// Chooses the saved certificate that belongs to the CA of the seeds. If the cluster would not
    /// accept it, the error says why.
    async fn saved(&self, access: &StoreAccess, name: &str) -> Result<Saved, CommandError> {
        let seeds = self.seeds.join(", ");
        let locked_out = |why: String| {
            CommandError::failed(format!(
                "{why}; run `quorate cluster token --deployer` on a host in the cluster, and pass \
                 the token with --token-file"
            ))
        };
        let mut missing = format!("this machine has no certificate for {seeds}");
        for saved in certificate::all(&self.seeds) {
            if saved.knows_seed && is_accepted(access, &saved.deployer).await {
                return Ok(saved);
            }
            match saved.deployer.standing(&self.seeds, self.join_port, name).await {
                Standing::Fits => {
                    // The list of seeds only saves time, so a read-only home is no obstacle.
                    drop(certificate::save_in(&saved.folder, &self.seeds, &saved.deployer));
                    return Ok(saved);
                }
                Standing::Unknown if saved.knows_seed => return Ok(saved),
                Standing::Unknown => {
                    return Err(CommandError::failed(format!(
                        "cannot connect to {seeds}; check --seeds, or name another voter"
                    )));
                }
                Standing::Failed(why) => return Err(CommandError::failed(why.to_string())),
                Standing::Revoked => {
                    return Err(locked_out("the certificate of this machine was revoked".into()));
                }
                Standing::Expired(at) => {
                    let at = date_to_minute(at);
                    let why = format!("the certificate of this machine expired on {at}");
                    return Err(locked_out(why));
                }
                Standing::OtherAuthority => {
                    missing = format!(
                        "this machine has no certificate from the CA of {seeds}: the CA was \
                         replaced, or this is another cluster"
                    );
                }
            }
        }
        Err(locked_out(missing))
    }
}

fn with_certificate(access: StoreAccess, deployer: Deployer) -> StoreAccess {
    let Deployer { authority, certificate, key } = deployer;
    let (authority, certificate) = (Some(authority), Some((certificate, key)));
    StoreAccess { authority, certificate, ours: true, ..access }
}

/// Whether the store answers a read with this certificate at once.
async fn is_accepted(access: &StoreAccess, deployer: &Deployer) -> bool {
    let store = connect(with_certificate(access.clone(), deployer.clone()));
    matches!(tokio::time::timeout(AT_ONCE, store.range(&keys::cluster())).await, Ok(Ok(_)))
}

fn read(file: &Path) -> Result<String, CommandError> {
    std::fs::read_to_string(file)
        .map_err(|why| CommandError::failed(format!("cannot read {}: {why}", file.display())))
}

/// Returns `USER-HOST`, with `-` in place of each character that is invalid in a host name.
fn name(host: &str) -> String {
    let allowed = |c: char| if c.is_ascii_alphanumeric() || "-_.".contains(c) { c } else { '-' };
    let name: String = format!("{}-{host}", user()).chars().map(allowed).take(200).collect();
    name.trim_start_matches(|c: char| !c.is_ascii_alphanumeric()).to_owned()
}

/// Like [`ask`], but gives an agent that has just started time to find its store. The agent's
/// socket has no request that waits for this.
async fn ask_until_known(folder: &Path) -> Result<StoreAccess, CommandError> {
    let start = std::time::Instant::now();
    loop {
        let access = ask(folder)?;
        if !access.urls.is_empty() || start.elapsed() >= STARTING {
            return Ok(access);
        }
        tokio::time::sleep(STARTING / 100).await;
    }
}

/// Asks a local agent how to reach the store. `folder` is the agent's state directory.
fn ask(folder: &Path) -> Result<StoreAccess, CommandError> {
    let answer = socket::ask_cluster(folder, &Request::StoreAccess);
    match answer {
        Ok(Answer::StoreAccess(access)) => Ok(*access),
        Ok(Answer::Alone) => Err(CommandError::failed(
            "deploys need a cluster, but this host's agent is standalone; to apply a directory \
             locally, use `quorate run yaml DIRECTORY/site.yaml`",
        )),
        Ok(Answer::Refused(why) | Answer::Failed(why)) => Err(CommandError::failed(why)),
        Ok(_) => Err(CommandError::unexpected()),
        Err(why) => Err(CommandError::failed(format!(
            "cannot get the store's address from the agent in {}: {why}; the agent may run another \
             version of quorate",
            folder.display()
        ))),
    }
}

/// The name of the person who runs this command. Under `sudo`, this is the original user.
fn user() -> String {
    let named =
        ["SUDO_USER", "USER", "LOGNAME"].into_iter().find_map(|name| std::env::var(name).ok());
    named.filter(|name| !name.is_empty()).unwrap_or_else(|| {
        let uid = nix::unistd::getuid();
        if uid.is_root() { "root".to_owned() } else { uid.to_string() }
    })
}
