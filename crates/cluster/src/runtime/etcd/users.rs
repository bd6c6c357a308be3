//! Enables and disables authentication in etcd, and grants rights to hosts.
//!
//! Authentication works only in a cluster that has its own CA. With authentication, only `root` may
//! change the membership. So the controller needs a certificate for `root`, and it has to issue
//! that certificate with the CA's key.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use etcd_client::{
    Client, Error, Permission, PermissionType, RoleRevokePermissionOptions, UserAddOptions,
};
use futures_util::future::{join_all, select_ok};

use super::process::Program;
use super::rpc::Rpc;
use crate::address::Url;
use crate::etcd::users::{self, AuthRecord, ROOT, Right, SHARED, Slot};
use crate::etcd_store::{Access, Cause, ChannelOptions, RequestError};
use crate::records::keys::{self, PerHost};
use crate::runtime::requests::{Operator, expel};
use crate::runtime::{Context, now_seconds};
use crate::tls::names;
use quorate_base::store::{Op, Store, StoreError, Txn};

/// How long a request to etcd may take.
const PATIENCE: Duration = Duration::from_secs(5);

/// The resource kinds that each host may export.
pub type Grants = BTreeMap<String, BTreeSet<Slot>>;

/// The state of authentication in etcd.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AuthView {
    /// Authentication is enabled.
    pub on: bool,
    /// The authentication settings, as read from the store.
    pub record: Option<AuthRecord>,
    /// The etcd users. Empty if this host may not list them.
    pub users: Vec<String>,
    /// Why this host cannot enable or disable authentication, if there is such a reason.
    pub obstacle: Option<String>,
}

/// Returns `Ok` if the request succeeded, or if etcd was already in the requested state.
fn done<T>(answer: Result<T, Error>) -> Result<(), String> {
    match answer.map_err(RequestError::from) {
        Err(error) if error.cause != Cause::AlreadyDone => Err(error.message),
        _ => Ok(()),
    }
}

impl Operator {
    /// Whether authentication is enabled. Finds out by sending a request that only `root` may make.
    pub async fn is_asked(&self) -> Result<bool, String> {
        let agent = self.agent.upgrade().ok_or("the agent is stopping")?;
        asks(&agent).await
    }

    /// Returns the state of authentication.
    pub async fn auth_view(&self) -> Result<AuthView, String> {
        let agent = self.agent.upgrade().ok_or("the agent is stopping")?;
        let obstacle = obstacle(&agent);
        let users = match obstacle {
            None => {
                let listed = client(&agent).await?.user_list().await;
                listed.map(|list| list.users().to_vec()).unwrap_or_default()
            }
            Some(_) => Vec::new(),
        };
        let (on, record) = (asks(&agent).await?, record(&agent).await?);
        Ok(AuthView { on, record, users, obstacle })
    }

    /// Creates users for these hosts, grants their rights and enables authentication. Returns the
    /// paths of the operator's certificate and key.
    pub async fn auth_enable(
        &self,
        hosts: &Grants,
        channels: BTreeSet<String>,
    ) -> Result<[std::path::PathBuf; 2], String> {
        let agent = self.agent.upgrade().ok_or("the agent is stopping")?;
        permitted(&agent)?;
        if hosts.contains_key(ROOT) {
            return Err(format!(
                "a host is named `{ROOT}`, which etcd reserves; rename the host first"
            ));
        }
        let mut client = client(&agent).await?;
        add_root(&mut client).await?;
        share(&mut client).await?;
        for (host, slots) in hosts {
            admit(&mut client, host, Some(slots)).await?;
        }
        for outsider in outsiders(&agent).await? {
            admit(&mut client, &outsider, None).await?;
        }
        let files = agent.tls.save_operator().map_err(|why| why.to_string())?;
        let enabled = client.auth_enable().await;
        enabled.map_err(|why| why.to_string())?;
        tracing::warn!("etcd authentication enabled");
        tell(&agent, true, channels).await?;
        Ok(files)
    }

    /// Returns the names of the deployers whose certificate is not revoked.
    pub async fn deployers(&self) -> Result<Vec<String>, String> {
        let all = self.outsiders().await?;
        Ok(all.iter().filter_map(|name| names::of_deployer(name)).map(str::to_owned).collect())
    }

    /// Returns the deployers and the readers, each with the prefix of its kind.
    pub async fn outsiders(&self) -> Result<Vec<String>, String> {
        outsiders(&*self.agent.upgrade().ok_or("the agent is stopping")?).await
    }

    /// Gives each host exactly the rights that `hosts` lists for it.
    pub async fn auth_grant(&self, hosts: &Grants) -> Result<(), String> {
        let agent = self.agent.upgrade().ok_or("the agent is stopping")?;
        permitted(&agent)?;
        let mut client = client(&agent).await?;
        share(&mut client).await?;
        for (host, slots) in hosts {
            admit(&mut client, host, Some(slots)).await?;
        }
        // An older version may have given the deployers fewer rights.
        if client.role_get(users::DEPLOYER).await.is_ok() {
            set(&mut client, users::DEPLOYER, &users::deployer()).await?;
        }
        Ok(())
    }

    /// Removes all rights from decommissioned hosts.
    pub async fn auth_remove(&self, hosts: &BTreeSet<String>) -> Result<(), String> {
        let agent = self.agent.upgrade().ok_or("the agent is stopping")?;
        permitted(&agent)?;
        let mut client = client(&agent).await?;
        for host in hosts {
            done(client.user_delete(host.as_str()).await)?;
        }
        Ok(())
    }

    /// Recreates the etcd user of a host that was decommissioned. Does nothing if authentication is
    /// disabled.
    pub async fn auth_readmit(&self, host: &str) -> Result<(), String> {
        let agent = self.agent.upgrade().ok_or("the agent is stopping")?;
        match record(&agent).await? {
            Some(record) if record.on => expect(&agent, host).await,
            _ => Ok(()),
        }
    }

    /// Disables authentication. Users and roles stay as they are. Readers are revoked, because
    /// nothing would keep them from writing.
    pub async fn auth_disable(&self) -> Result<(), String> {
        let agent = self.agent.upgrade().ok_or("the agent is stopping")?;
        permitted(&agent)?;
        expel::end_tokens(&agent, |token| token.reader).await?;
        for name in outsiders(&agent).await?.iter().filter(|it| names::of_reader(it).is_some()) {
            expel::revoke(&agent, name).await?;
        }
        let was_on = record(&agent).await?.is_some_and(|record| record.on);
        tell(&agent, false, BTreeSet::new()).await?;
        let mut client = client(&agent).await?;
        client.auth_disable().await.map(drop).map_err(|why| why.to_string())?;
        if was_on {
            tracing::warn!("etcd authentication disabled");
        }
        Ok(())
    }

    /// Whether this host may manage etcd's users and their permissions. That requires the CA's key.
    pub fn may_grant(&self) -> bool {
        self.agent.upgrade().is_some_and(|agent| obstacle(&agent).is_none())
    }

    /// Returns all hosts that are etcd members or have a running agent.
    pub async fn hosts(&self) -> Result<BTreeSet<String>, String> {
        self.read_hosts().await.map_err(|why| why.to_string())
    }

    /// Like [`Self::hosts`], but returns the store's own error.
    pub async fn read_hosts(&self) -> Result<BTreeSet<String>, StoreError> {
        let stopping = || StoreError::Unavailable("the agent is stopping".to_owned());
        let agent = self.agent.upgrade().ok_or_else(stopping)?;
        let mut hosts = BTreeSet::new();
        for of in [PerHost::Host, PerHost::Volunteer, PerHost::Nominate] {
            let found = agent.store.range(&of.all()).await?;
            hosts.extend(found.entries.iter().filter_map(|entry| of.host(&entry.key)));
        }
        if let Some((_, members)) = agent.rpc.members(&agent.own_url).await {
            let names = members.iter().map(|one| crate::etcd::flags::host_of(&one.name));
            hosts.extend(names.filter(|name| !name.is_empty()).map(str::to_owned));
        }
        Ok(hosts)
    }
}

/// Creates a user for a host that is about to join, if authentication is enabled.
pub(in crate::runtime) async fn expect(agent: &Context, host: &str) -> Result<(), String> {
    if host == ROOT {
        return Err(format!("a host cannot be named `{ROOT}`: etcd reserves this name"));
    }
    match record(agent).await? {
        Some(record) if record.on => admit(&mut client(agent).await?, host, None).await,
        _ => Ok(()),
    }
}

/// Says why a host with this etcd must not become a member: it would let every host bypass the
/// permissions that all members enforce today. `None` also if no member at `urls` answers.
pub(in crate::runtime) async fn would_weaken(
    rpc: &Rpc,
    urls: &[String],
    etcd: &Program,
) -> Option<String> {
    if etcd.version.enforces_permissions() {
        return None;
    }
    let ask = |url: &String| {
        let url = url.clone();
        Box::pin(
            async move { rpc.members(&url).await.map(|(_, members)| (url, members)).ok_or(()) },
        )
    };
    let asked = Vec::from_iter(urls.iter().filter(|url| url.starts_with("https://")).map(ask));
    if asked.is_empty() {
        return None;
    }
    let ((url, members), _) = select_ok(asked).await.ok()?;

    let mut client = rpc.client(&url).await?;
    let answer = tokio::time::timeout(PATIENCE, client.get(users::key(), None)).await.ok()?.ok()?;
    keys::read::<AuthRecord>(answer.kvs().first()?.value()).filter(|record| record.on)?;

    let probes =
        members.iter().filter_map(|member| member.client.first()).map(|url| rpc.probe(url));
    let mut versions = join_all(probes).await.into_iter().filter_map(|status| status?.version);
    versions.all(|version| version.enforces_permissions()).then(|| {
        format!(
            "its etcd {} would let hosts bypass their permissions (CVE-2026-33343), so it stays a \
             client until it has a newer one",
            etcd.version
        )
    })
}

fn obstacle(agent: &Context) -> Option<String> {
    if !agent.tls.by_authority() {
        return Some(
            "this cluster has no CA of its own; a cluster has one only if it was created with \
             https:// URLs and without certificate files"
                .to_owned(),
        );
    }
    match agent.tls.holds_key() {
        true => None,
        false => Some(
            "only a voter can do this, because it needs the CA key; `quorate cluster \
             status` lists the voters"
                .to_owned(),
        ),
    }
}

fn permitted(agent: &Context) -> Result<(), String> {
    obstacle(agent).map_or(Ok(()), Err)
}

async fn client(agent: &Context) -> Result<Client, String> {
    agent.rpc.client(&agent.own_url).await.ok_or_else(|| "this host's etcd does not answer".into())
}

async fn record(agent: &Context) -> Result<Option<AuthRecord>, String> {
    let entry = agent.store.get(&users::key()).await.map_err(|why| why.to_string())?;
    Ok(entry.and_then(|entry| keys::read(&entry.value)))
}

async fn tell(agent: &Context, on: bool, channels: BTreeSet<String>) -> Result<(), String> {
    let record = AuthRecord::new(on, &agent.host, now_seconds(), channels);
    let put = Op::Put { key: users::key(), value: keys::write(&record), lease: None };
    let txn = Txn { when: Vec::new(), then: vec![put] };
    agent.store.txn(txn).await.map(drop).map_err(|why| why.to_string())
}

/// Whether authentication is enabled. The function connects with this host's ordinary certificate,
/// and sends a request that is reserved for `root`. A denial means that authentication is enabled.
async fn asks(agent: &Context) -> Result<bool, String> {
    let Some((authority, own)) = agent.tls.shown() else { return Ok(false) };
    let access: Arc<Access> = Access::new(None);
    access.set_tls(&authority, Some((own.0.as_str(), own.1.expose())));
    let urls = agent.endpoints.urls();
    let mut last = "no client URL of the cluster is known".to_owned();
    for url in urls.iter().filter(|url| url.starts_with("https://")) {
        // The agent connects to the listen address of the local etcd, but etcd's certificate is for
        // the advertised address. So verify the certificate against the advertised address.
        let advertised = agent.addresses.client.first().filter(|_| *url == agent.own_url);
        if let Some(host) = advertised.and_then(|one| Url::parse("", one, 1).ok()) {
            access.set_alias(url, &host.host);
        }
        let asked = async {
            let mut client = access.connect(url, ChannelOptions::default(), PATIENCE).await?;
            client.user_list().await.map(drop)
        };
        match tokio::time::timeout(PATIENCE, asked).await {
            Ok(Ok(())) => return Ok(false),
            Ok(Err(error)) if Cause::of(&error) == Cause::PermissionDenied => return Ok(true),
            Ok(Err(why)) => last = why.to_string(),
            Err(_) => last = "the request timed out".to_owned(),
        }
    }
    Err(last)
}

/// Lists the deployers and readers that have a certificate which is not revoked.
pub(in crate::runtime) async fn outsiders(agent: &Context) -> Result<Vec<String>, String> {
    Ok(expel::logins(agent).await?.deployers().into_iter().collect())
}

/// Brings the users of a restored etcd up to date: adds those in `admitted`, and removes those in
/// `barred`. With `enable`, also enables authentication. The agents grant the rights to export.
pub(in crate::runtime) async fn restore(
    client: &mut Client,
    (admitted, barred): (BTreeSet<String>, BTreeSet<String>),
    enable: bool,
) -> Result<(), String> {
    add_root(client).await?;
    share(client).await?;
    let listed = client.user_list().await.map_err(|why| why.to_string())?;
    for name in admitted.iter().filter(|name| !listed.users().contains(name)) {
        admit(client, name, None).await?;
    }
    for name in barred {
        done(client.user_delete(name).await)?;
    }
    if enable { done(client.auth_enable().await) } else { Ok(()) }
}

async fn add_root(client: &mut Client) -> Result<(), String> {
    done(client.user_add(ROOT, "", Some(UserAddOptions::new().with_no_pwd())).await)?;
    done(client.user_grant_role(ROOT, ROOT).await)
}

/// Creates the etcd role that every host has, and sets the permissions of that role.
async fn share(client: &mut Client) -> Result<(), String> {
    done(client.role_add(SHARED).await)?;
    set(client, SHARED, &users::shared()).await
}

/// Creates the etcd user of a host if it is missing, and sets the user's rights. `slots` lists the
/// resource kinds that the host may export. If `slots` is `None`, an existing user keeps all its
/// rights.
async fn admit(
    client: &mut Client,
    host: &str,
    slots: Option<&BTreeSet<Slot>>,
) -> Result<(), String> {
    let role = users::role_of(host);
    done(client.user_add(host, "", Some(UserAddOptions::new().with_no_pwd())).await)?;
    if names::is_outsider(host) {
        let (role, rights) = match names::of_reader(host) {
            Some(_) => (users::READER, users::reader()),
            None => (users::DEPLOYER, users::deployer()),
        };
        done(client.role_add(role).await)?;
        set(client, role, &rights).await?;
        return done(client.user_grant_role(host, role).await);
    }
    done(client.role_add(role.as_str()).await)?;
    done(client.user_grant_role(host, SHARED).await)?;
    done(client.user_grant_role(host, role.as_str()).await)?;
    match slots {
        Some(slots) => set(client, &role, &users::rights(host, slots)).await,
        None => {
            let wanted = users::rights(host, &BTreeSet::new());
            let has = rights(client, &role).await?;
            set(client, &role, &has.union(&wanted).cloned().collect()).await
        }
    }
}

async fn rights(client: &mut Client, role: &str) -> Result<BTreeSet<Right>, String> {
    let answer = client.role_get(role).await.map_err(|why| why.to_string())?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let right = |one: &Permission| Right {
        write: one.get_type() != PermissionType::Read as i32,
        key: text(one.key()),
        end: text(one.range_end()),
    };
    Ok(answer.permissions().iter().map(right).collect())
}

async fn set(client: &mut Client, role: &str, wanted: &BTreeSet<Right>) -> Result<(), String> {
    let has = rights(client, role).await?;
    let (grant, revoke) = users::change(&has, wanted);
    for one in revoke {
        let end = RoleRevokePermissionOptions::new().with_range_end(one.end.as_str());
        done(client.role_revoke_permission(role, one.key.as_str(), Some(end)).await)?;
    }
    for one in grant {
        let permission = match one.write {
            true => Permission::read_write(one.key.as_str()),
            false => Permission::read(one.key.as_str()),
        };
        let permission = permission.with_range_end(one.end.as_str());
        done(client.role_grant_permission(role, permission).await)?;
    }
    Ok(())
}
