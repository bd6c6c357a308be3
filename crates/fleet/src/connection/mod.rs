//! Connects a command to the store of the cluster. If the machine runs an agent, the command uses
//! the agent's credentials. Otherwise, the command needs its own certificate. A machine remembers
//! each cluster for which it has one.

mod certificate;
pub mod portable;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use futures_util::future::LocalBoxFuture;

use self::certificate::{Remembered, Saved};
pub use self::certificate::{choose, name_of_authority, parse_name, replaced_by};
pub(crate) use self::certificate::{names_with_seed, replace_seeds};
use self::portable::PortableLogin;
use crate::CommandError;
use crate::invitation::{Invitation, voter_urls};
use crate::progress::warn;
use crate::recipient::Recipient;
use quorate_agent::api::socket;
use quorate_base::ident::listed;
use quorate_base::stderr::tell;
use quorate_base::store::Store;
use quorate_cluster::requests::{Answer, Request, StoreAccess};
use quorate_cluster::runtime::store_access::connect;
use quorate_cluster::runtime::{Deployer, Standing};
use quorate_cluster::time::date_to_minute;
use quorate_cluster::tls::Secret;

/// How long a command waits for an agent that does not know the address of its store yet.
const STARTING: Duration = Duration::from_secs(10);
/// If the store does not answer a deployer within this time, the command looks for the reason.
const AT_ONCE: Duration = Duration::from_secs(1);
/// A command warns this long before the end of a login that cannot be renewed.
const NOTICE: Duration = Duration::from_hours(30 * 24);

/// What the user has said about a cluster and about this machine's certificate for it.
#[derive(Default)]
pub struct Login {
    /// The name of the cluster on this machine.
    pub cluster: Option<String>,
    /// The seeds that the user has typed.
    pub seeds: Vec<String>,
    pub token_file: Option<PathBuf>,
    pub cert_file: Option<PathBuf>,
    pub key_file: Option<PathBuf>,
    pub trusted_ca_file: Option<PathBuf>,
}

/// A connected store.
pub struct Connected {
    pub store: Arc<dyn Store>,
    pub access: StoreAccess,
    /// `USER@MACHINE`, which is recorded as the author of a deploy or rollback.
    pub by: String,
    /// The state directory of the local agent. `None` with `--seeds`.
    pub state_dir: Option<PathBuf>,
    /// The name of the cluster, if this machine remembers several.
    name: Option<String>,
}

impl Connected {
    /// Adds the voters to a token. A new cluster may not have recorded them yet.
    pub async fn with_seeds(&self, token: &Secret) -> Result<Secret, CommandError> {
        let urls = voter_urls(&*self.store).await.map_err(crate::known::silent)?;
        Ok(Invitation::new(token, if urls.is_empty() { &self.access.urls } else { &urls })?.text())
    }

    /// The access for a command that takes hosts down. The voter that answers now may be the next.
    pub async fn with_all_voters(&self) -> Result<StoreAccess, CommandError> {
        let mut others = voter_urls(&*self.store).await.map_err(crate::known::silent)?;
        others.retain(|url| !self.access.urls.contains(url));
        Ok(StoreAccess { urls: [self.access.urls.clone(), others].concat(), ..self.access.clone() })
    }

    /// Who carries out the requests of this command.
    pub async fn recipient(&self) -> Result<Recipient, CommandError> {
        Ok(match &self.state_dir {
            Some(folder) => Recipient::Agent(folder.clone()),
            None => {
                let access = Box::new(self.with_all_voters().await?);
                Recipient::Voters { access, by: self.by.clone() }
            }
        })
    }

    /// Adds hosts that are about to get a vote, also for the next command. Otherwise, this machine
    /// would lose the cluster together with the only voter that it knows.
    pub(crate) fn expect_voters(&mut self, urls: Vec<String>) {
        let saved = certificate::all(&self.access.urls).into_iter().find(|saved| saved.knows_seed);
        self.access.urls.extend(urls);
        if let Some(saved) = saved.filter(|_| self.state_dir.is_none()) {
            saved.note_voters(&self.access.urls);
        }
        self.store = connect(self.access.clone());
    }

    /// The name of the cluster on this machine, or else one of its addresses.
    pub fn title(&self) -> String {
        let urls = &self.access.urls;
        let is_used = |known: &Remembered| known.seeds.iter().any(|seed| urls.contains(seed));
        let name = certificate::remembered().into_iter().find(is_used).map(|known| known.name);
        name.or_else(|| urls.first().cloned()).unwrap_or_default()
    }

    /// Tells the user which cluster a command is about to change, if there is a choice.
    pub fn announce(&self) {
        self.name.iter().for_each(|name| tell(format_args!("cluster   {name}\n")));
    }
}

/// Whom a command talks to.
pub enum Target {
    /// The agent with this state directory.
    Agent(PathBuf),
    /// The cluster with these seeds and this join port.
    Cluster(Vec<String>, Option<u16>),
}

/// Runs the asynchronous part of a command.
pub fn block_on<T>(work: impl Future<Output = Result<T, CommandError>>) -> Result<T, CommandError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|why| CommandError::failed(why.to_string()))?;
    // With the box, commands of the same result type share one copy of the scheduler's code.
    let work: LocalBoxFuture<'_, _> = Box::pin(work);
    let done = runtime.block_on(work);
    runtime.shutdown_background();
    done
}

impl Login {
    /// Connects to the store. If no member answers, this call still succeeds, but the first request
    /// fails.
    pub async fn open(&self, target: Target) -> Result<Connected, CommandError> {
        let (access, state_dir) = match target {
            Target::Agent(folder) => (ask_until_known(&folder).await?, Some(folder)),
            Target::Cluster(seeds, port) => (self.outside(seeds, port).await?, None),
        };
        let known = if state_dir.is_none() { certificate::remembered() } else { Vec::new() };
        let is_used = |it: &&Remembered| it.seeds.iter().any(|seed| access.urls.contains(seed));
        let name = known.iter().find(is_used).filter(|_| known.len() > 1).map(|it| it.name.clone());
        let by = format!("{}@{}", user(), access.host);
        Ok(Connected { store: connect(access.clone()), access, by, state_dir, name })
    }

    /// The chosen or the only cluster that this machine remembers. `no_agent` says why no local
    /// agent was found.
    pub fn remembered(&self, no_agent: Option<String>) -> Result<Target, CommandError> {
        let known = certificate::remembered();
        let chosen = certificate::chosen().filter(|_| known.len() > 1);
        let wanted = self.cluster.clone().or(chosen);
        let is_meant = |it: &&Remembered| wanted.as_ref().is_none_or(|name| *name == it.name);
        let names = listed(known.iter().map(|it| &it.name));
        Err(CommandError::failed(
            match (&known.iter().filter(is_meant).collect::<Vec<_>>()[..], no_agent) {
                ([only], _) => return Ok(Target::Cluster(only.seeds.clone(), only.join_port)),
                ([], Some(why)) if known.is_empty() => why,
                _ if known.is_empty() => {
                    "this machine remembers no cluster; pass --seeds".to_owned()
                }
                _ => format!("this machine remembers {names}; choose one with --cluster NAME"),
            },
        ))
    }

    /// Returns the URLs and credentials for reaching the store from a machine that runs no agent.
    pub async fn outside(
        &self,
        seeds: Vec<String>,
        port: Option<u16>,
    ) -> Result<StoreAccess, CommandError> {
        let mut access = StoreAccess { urls: seeds, host: machine(), ..StoreAccess::default() };
        if self.trusted_ca_file.is_some() || self.cert_file.is_some() {
            return self.with_files(access);
        }
        if access.urls.iter().all(|url| url.starts_with("http://")) {
            return Ok(access);
        }
        if self.token_file.is_none()
            && self.cluster.is_none()
            && let Some(login) = PortableLogin::of_environment()?
        {
            return with_portable(access, port, login.deployer()).await;
        }
        let deployer = self.certificate(&mut access, port).await?;
        if !self.seeds.is_empty() {
            certificate::label(&self.seeds, self.cluster.as_deref(), port)?;
        }
        Ok(with_certificate(access, deployer))
    }

    fn with_files(&self, access: StoreAccess) -> Result<StoreAccess, CommandError> {
        let authority = self.trusted_ca_file.as_ref().map(|file| read(file)).transpose()?;
        let own = self.cert_file.as_ref().zip(self.key_file.as_ref());
        let own = own
            .map(|(cert, key)| Ok::<_, CommandError>((read(cert)?, Secret::new(read(key)?))))
            .transpose()?;
        Ok(StoreAccess { authority, certificate: own, ..access })
    }

    /// Returns this machine's client certificate. With `--token-file`, requests a new certificate
    /// from the cluster. Otherwise uses the saved certificate, and renews it when due. Adds the
    /// voters to `access`.
    async fn certificate(
        &self,
        access: &mut StoreAccess,
        port: Option<u16>,
    ) -> Result<Deployer, CommandError> {
        let seeds = &access.urls.clone();
        let name = name(&access.host);
        if let Some(file) = &self.token_file {
            let made = Deployer::admit(seeds, port, &name, file).await;
            let made = made.map_err(CommandError::failed)?;
            certificate::save(seeds, &made)?;
            if let Some(saved) = certificate::all(seeds).first() {
                learn_voters(access, saved).await;
            }
            return Ok(made);
        }
        let Saved { folder, deployer: known, .. } = self.saved(access, port, &name).await?;
        if !known.is_due() {
            return Ok(known);
        }
        // If the renewal fails, use the old certificate, which may still be valid.
        match known.renew(&access.urls, port, &name).await {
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
    async fn saved(
        &self,
        access: &mut StoreAccess,
        port: Option<u16>,
        name: &str,
    ) -> Result<Saved, CommandError> {
        let seeds = access.urls.join(", ");
        let locked_out = |why: String| {
            CommandError::failed(format!(
                "{why}; run `quorate cluster token --deployer` on a host in the cluster, and pass \
                 the token with --token-file"
            ))
        };
        let mut missing = format!("this machine has no certificate for {seeds}");
        let given = access.urls.clone();
        for saved in certificate::all(&given) {
            // A typed seed comes first, because it may belong to another cluster by now.
            let is_remembered = saved.knows_seed && self.seeds.is_empty();
            access.urls = if is_remembered { saved.with_voters(&given) } else { given.clone() };
            if saved.knows_seed && learn_voters(access, &saved).await {
                return Ok(saved);
            }
            match saved.deployer.standing(&access.urls, port, name).await {
                Standing::Fits => {
                    // The list of seeds only saves time, so a read-only home is no obstacle.
                    drop(certificate::save_in(&saved.folder, &given, &saved.deployer));
                    return Ok(saved);
                }
                Standing::Unknown if saved.knows_seed => {
                    access.urls = saved.with_voters(&given);
                    return Ok(saved);
                }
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

/// The clusters to which this machine is logged in, for a message.
pub fn logins() -> Vec<String> {
    if matches!(PortableLogin::of_environment(), Ok(Some(_))) {
        return vec![format!("the cluster in {}", portable::VARIABLE)];
    }
    certificate::remembered().into_iter().map(|cluster| cluster.name).collect()
}

/// Uses the login from the environment. If the cluster does not answer, the error says why.
async fn with_portable(
    access: StoreAccess,
    port: Option<u16>,
    deployer: Deployer,
) -> Result<StoreAccess, CommandError> {
    let variable = portable::VARIABLE;
    let next = "get another with `quorate cluster auth issue`";
    let access = with_certificate(access, deployer.clone());
    let store = connect(access.clone());
    if !matches!(tokio::time::timeout(AT_ONCE, voter_urls(&*store)).await, Ok(Ok(_))) {
        let why = match deployer.standing(&access.urls, port, "login").await {
            Standing::Fits | Standing::Unknown => return Ok(access),
            Standing::Failed(why) => return Err(CommandError::failed(why.to_string())),
            Standing::Revoked => "was revoked".to_owned(),
            Standing::Expired(at) => format!("expired on {}", date_to_minute(at)),
            Standing::OtherAuthority => "is from another cluster, or from a replaced CA".to_owned(),
        };
        return Err(CommandError::failed(format!("the login in {variable} {why}; {next}")));
    }
    let soon = UNIX_EPOCH.elapsed().unwrap_or_default() + NOTICE;
    if let Some(at) = deployer.expiry().filter(|at| deployer.is_due() && *at < soon.as_secs()) {
        warn(&format!("the login in {variable} expires on {}; {next}", date_to_minute(at)));
    }
    Ok(access)
}

/// Gets a certificate, and remembers the cluster. Returns its name on this machine.
pub async fn log_in(
    invitation: &Invitation,
    cluster: Option<&str>,
) -> Result<String, CommandError> {
    let seeds = invitation.urls();
    cluster.map_or(Ok(()), |name| certificate::may_name(&seeds, name))?;
    let made = Deployer::with_token(&seeds, None, &name(&machine()), &invitation.token).await;
    certificate::save(
        &seeds,
        &made.map_err(|why| CommandError::of("log in")(crate::ask::plain(&why)))?,
    )?;
    certificate::label(&seeds, cluster, None)?;
    let own = certificate::remembered()
        .into_iter()
        .find(|known| known.seeds.iter().any(|seed| seeds.contains(seed)));
    Ok(own.map(|own| own.name).unwrap_or_default())
}

/// Like [`log_in`], for a cluster that takes the place of the one with this name.
pub(crate) async fn replace_login(
    invitation: &Invitation,
    cluster: Option<&str>,
) -> Result<String, CommandError> {
    let Some(name) = cluster else { return log_in(invitation, None).await };
    let seeds = invitation.urls();
    certificate::may_name(&seeds, name)?;

    log_in(invitation, None).await?;
    certificate::free_name(name, &seeds)?;
    certificate::label(&seeds, cluster, None)?;
    Ok(name.to_owned())
}

/// Connects with the login that has this name.
pub(crate) async fn open_named(name: &str) -> Result<Connected, CommandError> {
    let login = Login { cluster: Some(name.to_owned()), ..Login::default() };
    login.open(login.remembered(None)?).await
}

fn with_certificate(access: StoreAccess, deployer: Deployer) -> StoreAccess {
    let Deployer { authority, certificate, key } = deployer;
    let (authority, certificate) = (Some(authority), Some((certificate, key)));
    StoreAccess { authority, certificate, ours: true, ..access }
}

/// Saves the URLs of the voters. Returns false unless the store answers at once.
async fn learn_voters(access: &StoreAccess, saved: &Saved) -> bool {
    let store = connect(with_certificate(access.clone(), saved.deployer.clone()));
    let Ok(Ok(urls)) = tokio::time::timeout(AT_ONCE, voter_urls(&*store)).await else {
        return false;
    };
    saved.note_voters(&urls);
    true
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
            "deploys and --on need a cluster, but this host's agent is standalone; to ask this \
             agent, leave out --on; to apply a directory locally, use \
             `quorate run yaml DIRECTORY/site.yaml`",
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

/// `USER@MACHINE` for a command that does not open the store.
pub fn operator() -> String {
    format!("{}@{}", user(), machine())
}

fn machine() -> String {
    nix::unistd::gethostname().ok().and_then(|name| name.into_string().ok()).unwrap_or_default()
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
