//! Answers the requests that enable or disable authentication, or change permissions in etcd.

use std::collections::BTreeSet;

use super::Operator;
use crate::etcd::users::{self, ROOT};
use crate::records::keys::PerHost;
use crate::runtime::etcd::users::{
    AuthView, Grants, add_root, admit, asks, client, done, expect, obstacle, outsiders, permitted,
    record, set, share, tell,
};
use crate::runtime::revocation;
use crate::tls::names;
use quorate_base::store::{Store, StoreError};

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
        revocation::end_tokens(&agent, |token| token.reader).await?;
        for name in outsiders(&agent).await?.iter().filter(|it| names::of_reader(it).is_some()) {
            revocation::revoke(&agent, name).await?;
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
