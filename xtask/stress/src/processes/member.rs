//! A blocking gRPC client of one etcd member. Each request has a deadline and uses a new
//! connection.

use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use etcd_client::{Channel, Client, GetOptions};
use tonic::transport::{ClientTlsConfig, Endpoint};

/// The etcd key for the test requests in [`Member::serves`] and [`Member::accepts_writes`].
const PROBE: &str = "key";
/// How long a member may take to return its status or the member list.
const DESCRIBES: Duration = Duration::from_secs(1);

/// An etcd member, reached through gRPC.
#[derive(Clone)]
pub(crate) struct Member {
    url: String,
    tls: Option<ClientTlsConfig>,
}

impl Member {
    /// A client for a member's UNIX socket. The connection needs no certificates.
    pub(crate) fn socket(path: &Path) -> Member {
        Member { url: format!("unix://{}", path.display()), tls: None }
    }

    /// A client for `ADDRESS:PORT`, with or without TLS.
    pub(crate) fn tcp(address: &str, tls: Option<ClientTlsConfig>) -> Member {
        let scheme = if tls.is_some() { "https" } else { "http" };
        Member { url: format!("{scheme}://{address}"), tls }
    }

    /// Connects, and returns the answer to `request`.
    ///
    /// # Errors
    /// Fails if the member rejects the request or does not answer in time.
    pub(crate) fn ask<T>(
        &self,
        within: Duration,
        request: impl AsyncFnOnce(&mut Client) -> Result<T, etcd_client::Error>,
    ) -> anyhow::Result<T> {
        let mut endpoint = Endpoint::from_shared(self.url.clone())?;
        if let Some(tls) = &self.tls {
            endpoint = endpoint.tls_config(tls.clone())?;
        }
        let answer = async {
            let channel = Channel::Tonic(endpoint.connect().await?);
            anyhow::Ok(request(&mut Client::from_channel(channel, None).await?).await?)
        };

        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let in_time = runtime.block_on(async { tokio::time::timeout(within, answer).await });
        in_time.with_context(|| format!("{} did not answer in time", self.url))?
    }

    /// Counts the keys that start with `prefix`.
    pub(crate) fn count(&self, prefix: &str, within: Duration) -> anyhow::Result<usize> {
        let options = GetOptions::new().with_prefix().with_count_only();
        let answer = self.ask(within, async |etcd| etcd.get(prefix, Some(options)).await)?;
        Ok(answer.count().try_into()?)
    }

    /// The store's revision, according to a linearizable read.
    pub(crate) fn revision(&self, within: Duration) -> anyhow::Result<u64> {
        let answer = self.ask(within, async |etcd| etcd.get(PROBE, None).await)?;
        Ok(answer.header().context("the response has no revision")?.revision().try_into()?)
    }

    /// Whether the member answers a linearizable read.
    pub(crate) fn serves(&self, within: Duration) -> bool {
        self.revision(within).is_ok()
    }

    /// Whether the member accepts a write.
    pub(crate) fn accepts_writes(&self, within: Duration) -> bool {
        self.ask(within, async |etcd| etcd.put(PROBE, PROBE, None).await).is_ok()
    }

    /// Whether the member is the leader.
    pub(crate) fn leads(&self) -> bool {
        let Ok(status) = self.ask(DESCRIBES, async |etcd| etcd.status().await) else {
            return false;
        };
        status.header().is_some_and(|header| header.member_id() == status.leader())
    }

    /// The number of voters in this member's view of the member list.
    pub(crate) fn voters(&self) -> usize {
        let list = self.ask(DESCRIBES, async |etcd| etcd.member_list().await);
        list.map_or(0, |list| list.members().iter().filter(|member| !member.is_learner()).count())
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn silent_member_misses_the_deadline() {
        let silent = TcpListener::bind("127.0.0.1:0").unwrap();
        let member = Member::tcp(&silent.local_addr().unwrap().to_string(), None);
        let why = member.revision(Duration::from_millis(50)).unwrap_err().to_string();
        assert!(why.ends_with("did not answer in time"), "{why}");
    }
}
