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
use crate::records::keys;
use crate::runtime::{Context, now_seconds, revocation};
use crate::tls::names;
use quorate_base::store::{Op, Store, Txn};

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
pub(in crate::runtime) fn done<T>(answer: Result<T, Error>) -> Result<(), String> {
    match answer.map_err(RequestError::from) {
        Err(error) if error.cause != Cause::AlreadyDone => Err(error.message),
        _ => Ok(()),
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
pub(in crate::runtime) async fn reason_etcd_would_weaken_auth(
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

pub(in crate::runtime) fn obstacle(agent: &Context) -> Option<String> {
    if !agent.tls.by_authority() {
        return Some(
            "this cluster has no CA of its own; a cluster has one only if it was created with \
             https:// URLs and without certificate files"
                .to_owned(),
        );
    }
    match agent.tls.holds_ca_key() {
        true => None,
        false => Some(
            "only a voter can do this, because it needs the CA key; `quorate cluster \
             status` lists the voters"
                .to_owned(),
        ),
    }
}

pub(in crate::runtime) fn permitted(agent: &Context) -> Result<(), String> {
    obstacle(agent).map_or(Ok(()), Err)
}

pub(in crate::runtime) async fn client(agent: &Context) -> Result<Client, String> {
    agent.rpc.client(&agent.own_url).await.ok_or_else(|| "this host's etcd does not answer".into())
}

pub(in crate::runtime) async fn record(agent: &Context) -> Result<Option<AuthRecord>, String> {
    let entry = agent.store.get(&users::key()).await.map_err(|why| why.to_string())?;
    Ok(entry.and_then(|entry| keys::read(&entry.value)))
}

pub(in crate::runtime) async fn tell(
    agent: &Context,
    on: bool,
    channels: BTreeSet<String>,
) -> Result<(), String> {
    let record = AuthRecord::new(on, &agent.host, now_seconds(), channels);
    let put = Op::Put { key: users::key(), value: keys::write(&record), lease: None };
    let txn = Txn { when: Vec::new(), then: vec![put] };
    agent.store.txn(txn).await.map(drop).map_err(|why| why.to_string())
}

/// Whether authentication is enabled. The function connects with this host's ordinary certificate,
/// and sends a request that is reserved for `root`. A denial means that authentication is enabled.
pub(in crate::runtime) async fn asks(agent: &Context) -> Result<bool, String> {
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
    Ok(revocation::logins(agent).await?.deployers().into_iter().collect())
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

pub(in crate::runtime) async fn add_root(client: &mut Client) -> Result<(), String> {
    done(client.user_add(ROOT, "", Some(UserAddOptions::new().with_no_pwd())).await)?;
    done(client.user_grant_role(ROOT, ROOT).await)
}

/// Creates the etcd role that every host has, and sets the permissions of that role.
pub(in crate::runtime) async fn share(client: &mut Client) -> Result<(), String> {
    done(client.role_add(SHARED).await)?;
    set(client, SHARED, &users::shared()).await
}

/// Creates the etcd user of a host if it is missing, and sets the user's rights. `slots` lists the
/// resource kinds that the host may export. If `slots` is `None`, an existing user keeps all its
/// rights.
pub(in crate::runtime) async fn admit(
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

pub(in crate::runtime) async fn set(
    client: &mut Client,
    role: &str,
    wanted: &BTreeSet<Right>,
) -> Result<(), String> {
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
