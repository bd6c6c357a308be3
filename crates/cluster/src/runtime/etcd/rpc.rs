//! Requests to individual etcd members, each with a time limit. Membership changes are never
//! retried here, since applying a change twice could do harm.

use std::sync::Arc;
use std::time::Duration;

use etcd_client::{
    AlarmAction, AlarmMember, AlarmOptions, AlarmType, Client, CompactionOptions, GetOptions,
    MemberAddOptions, ResponseHeader,
};
use tokio::time::timeout;

use super::peer_port;
use crate::etcd::flags::Version;
use crate::etcd_store::{
    Access, Cause, Connections, RequestError, read_cluster_key, reports_full_database,
    requires_root,
};
use crate::topology::UNKNOWN_LEADER;
pub(crate) use crate::topology::{Member, MemberStatus};

/// How long a member of a quick store may take to report its status.
pub(crate) const PROBE: Duration = quorate_base::store::retry::SHORTEST_LIMIT;
/// The interval of keep-alive pings while a request waits for its response.
const PING: Duration = Duration::from_secs(5);
/// How long a membership change may take. etcd itself gives up after 7 s.
const ORDER: Duration = Duration::from_secs(8);
/// How long a member may take to defragment its database. A database of 2 GiB needs a few seconds.
const DEFRAGMENT: Duration = Duration::from_secs(60);

/// Connections to members, by URL.
pub(crate) struct Rpc {
    access: Arc<Access>,
    clients: Connections,
}

/// A member answered with an error.
struct Refused;

impl Rpc {
    /// Creates a client. Connections are opened on first use.
    pub(crate) fn new(access: Arc<Access>) -> Self {
        let clients = Connections::new(Arc::clone(&access), PING, false);
        Rpc { access, clients }
    }

    /// Returns the status of the member at `url`, or `None` if it does not answer in time.
    pub(crate) async fn probe(&self, url: &str) -> Option<MemberStatus> {
        match self.probe_once(url).await {
            // The member returned an error, perhaps because the login has expired. Retry on a new
            // connection, which logs in again.
            Err(Refused) => self.probe_once(url).await.ok().flatten(),
            Ok(found) => found,
        }
    }

    async fn probe_once(&self, url: &str) -> Result<Option<MemberStatus>, Refused> {
        let Some(mut client) = self.client(url).await else { return Ok(None) };
        let status = match timeout(self.patience(), client.status()).await {
            Ok(Ok(status)) => status,
            Ok(Err(error)) if requires_root(&error) => {
                return self.probe_as_host(url, client).await;
            }
            other => return self.failed(url, other.is_ok()),
        };
        let Some(header) = status.header() else { return Ok(None) };
        Ok(Some(MemberStatus {
            cluster: header.cluster_id(),
            member: header.member_id(),
            leader: status.leader(),
            term: status.raft_term(),
            index: status.raft_index(),
            applied: status.raft_applied_index(),
            learner: status.is_learner(),
            version: Version::parse(status.version()),
            db_bytes: bytes(status.db_size()),
            db_used_bytes: bytes(status.raft_used_db_size()),
            full: reports_full_database(status.errors()),
        }))
    }

    /// Infers a member's status from ordinary reads. This is needed because some members accept
    /// etcd's status request only from `root`.
    ///
    /// The function uses the key `cluster`, which every host may read. It makes three reads, each
    /// for a different part of the status. The first read gives the cluster ID, the member ID and
    /// the Raft term. The second read succeeds only if there is a leader. The third read fails with
    /// a specific error if the member is a learner. A voter answers it only once it has caught up.
    async fn probe_as_host(
        &self,
        url: &str,
        mut client: Client,
    ) -> Result<Option<MemberStatus>, Refused> {
        let any = || GetOptions::new().with_serializable();
        let header = match read_cluster_key(&mut client, any(), self.patience()).await {
            Some(Ok(header)) => header,
            other => return self.failed(url, other.is_some()),
        };
        let Ok(mut demanding) = self.access.share(url, PING, true).await else {
            return Ok(None);
        };
        let led = read_cluster_key(&mut demanding, any(), self.patience())
            .await
            .is_some_and(|answer| answer.is_ok());
        let full = read_cluster_key(&mut demanding, GetOptions::new(), self.patience()).await;
        let learner = matches!(full, Some(Err(Cause::Learner)));
        Ok(Some(MemberStatus {
            cluster: header.cluster_id(),
            member: header.member_id(),
            leader: if led && full.is_some() { UNKNOWN_LEADER } else { 0 },
            term: header.raft_term(),
            learner,
            ..MemberStatus::default()
        }))
    }

    /// Returns the status of the member `id` through its peer port. This port answers even before
    /// etcd has found a leader. Versions 3.6 and later serve only the member list on this port. For
    /// these versions, the function fills in only the cluster ID and the member ID.
    ///
    /// Versions before 3.6 also serve the status on this port. But etcd 3.4 panics on a status
    /// request if it has not yet added itself to its member list. So the function requests the
    /// status only after the member list contains `id`.
    pub(crate) async fn probe_early(&self, url: &str, id: u64) -> Option<MemberStatus> {
        let (cluster, members) = self.members_early(url).await?;
        if members.iter().all(|one| one.id != id) {
            return None;
        }
        let there = MemberStatus { cluster, member: id, ..MemberStatus::default() };
        Some(self.probe(url).await.unwrap_or(there))
    }

    /// Asks the peer port at `url` for the cluster ID and the member list.
    pub(crate) async fn members_early(&self, url: &str) -> Option<(u64, Vec<Member>)> {
        match self.members(url).await {
            Some(listed) => Some(listed),
            None => self.members_over_http(url).await,
        }
    }

    /// Like [`Rpc::members_early`], with the one request that every peer port answers.
    pub(crate) async fn members_over_http(&self, url: &str) -> Option<(u64, Vec<Member>)> {
        peer_port::members(url, &self.access, PROBE * 2).await
    }

    /// Returns the cluster ID and the members, as the member at `url` knows them.
    pub(crate) async fn members(&self, url: &str) -> Option<(u64, Vec<Member>)> {
        let mut client = self.client(url).await?;
        let limit = self.access.limit().max(PROBE * 2);
        match self.access.timed(limit, Box::pin(client.member_list())).await {
            Some(Ok(list)) => return members_of(&list),
            Some(Err(_)) => self.clients.forget(url),
            None => {}
        }
        None
    }

    /// Returns the members' names, from the first of `urls` that answers.
    pub(crate) async fn names(&self, urls: &[String]) -> Option<Vec<String>> {
        for url in urls {
            if let Some((_, members)) = self.members(url).await {
                return Some(members.into_iter().map(|member| member.name).collect());
            }
        }
        None
    }

    /// Adds a learner. Returns its ID and the new list of members.
    pub(crate) async fn add_learner(
        &self,
        url: &str,
        peer: &[String],
    ) -> Result<(u64, Vec<Member>), RequestError> {
        let mut client = self.client(url).await.ok_or("cannot connect to etcd")?;
        let options = MemberAddOptions::new().with_is_learner();
        let answer = self.order(url, client.member_add(peer, Some(options))).await?;
        let id = answer
            .member()
            .map(etcd_client::Member::id)
            .ok_or("etcd's response does not include the new member")?;
        Ok((id, answer.member_list().iter().map(member).collect()))
    }

    /// Makes a learner a voter.
    pub(crate) async fn promote(&self, url: &str, id: u64) -> Result<(), RequestError> {
        let mut client = self.client(url).await.ok_or("cannot connect to etcd")?;
        self.order(url, client.member_promote(id)).await.map(drop)
    }

    /// Removes a member.
    pub(crate) async fn remove(&self, url: &str, id: u64) -> Result<(), RequestError> {
        let mut client = self.client(url).await.ok_or("cannot connect to etcd")?;
        self.order(url, client.member_remove(id)).await.map(drop)
    }

    /// Changes the peer URLs of a member.
    pub(crate) async fn update(
        &self,
        url: &str,
        id: u64,
        peer: &[String],
    ) -> Result<(), RequestError> {
        let mut client = self.client(url).await.ok_or("cannot connect to etcd")?;
        self.order(url, client.member_update(id, peer)).await.map(drop)
    }

    /// Moves the leadership to another member. `url` must be the URL of the current leader.
    pub(crate) async fn move_leader(&self, url: &str, to: u64) -> Result<(), RequestError> {
        let mut client = self.client(url).await.ok_or("cannot connect to etcd")?;
        self.order(url, client.move_leader(to)).await.map(drop)
    }

    /// Returns the members that have raised etcd's `NOSPACE` alarm (the store is full).
    pub(crate) async fn full_members(&self, url: &str) -> Result<Vec<u64>, RequestError> {
        let mut client = self.client(url).await.ok_or("cannot connect to etcd")?;
        let (get, any) = (AlarmAction::Get, AlarmType::None);
        let answer = self.order(url, client.alarm(get, any, None)).await?;
        let full = answer.alarms().iter().filter(|a| a.alarm() == AlarmType::Nospace);
        Ok(full.map(AlarmMember::member_id).collect())
    }

    /// Clears one member's `NOSPACE` alarm.
    pub(crate) async fn disarm(&self, url: &str, id: u64) -> Result<(), RequestError> {
        let mut client = self.client(url).await.ok_or("cannot connect to etcd")?;
        let mut options = AlarmOptions::new();
        options.with_member(id);
        let (end, full) = (AlarmAction::Deactivate, AlarmType::Nospace);
        self.order(url, client.alarm(end, full, Some(options))).await.map(drop)
    }

    /// Compacts the history before `revision`. When this function returns, the space used by that
    /// history is free.
    pub(crate) async fn compact(&self, url: &str, revision: i64) -> Result<(), RequestError> {
        let mut client = self.client(url).await.ok_or("cannot connect to etcd")?;
        let options = CompactionOptions::new().with_physical();
        match self.order(url, client.compact(revision, Some(options))).await {
            // Somebody else has compacted the store already, which counts as success.
            Err(error) if error.cause == Cause::Compacted => Ok(()),
            answer => answer.map(drop),
        }
    }

    /// Defragments a member's database, which frees disk space. The member does not answer during
    /// that time.
    pub(crate) async fn defragment(&self, url: &str) -> Result<(), String> {
        let mut client = self.client(url).await.ok_or("cannot connect to etcd")?;
        match timeout(DEFRAGMENT, client.defragment()).await {
            Ok(answer) => answer.map(drop).map_err(|error| error.to_string()),
            Err(_) => Err("the request timed out".into()),
        }
    }

    /// Reads the database of the member at `url` in chunks. Each chunk has its own time limit,
    /// since the total size is not known.
    pub(crate) async fn snapshot(
        &self,
        url: &str,
        mut take: impl FnMut(&[u8]) -> std::io::Result<()>,
    ) -> Result<(), String> {
        let mut client = self.client(url).await.ok_or("cannot connect to etcd")?;
        let mut stream = self.order(url, client.snapshot()).await?;
        while let Some(piece) = self.order(url, stream.message()).await? {
            take(piece.blob()).map_err(|why| why.to_string())?;
        }
        Ok(())
    }

    async fn order<T>(
        &self,
        url: &str,
        order: impl Future<Output = Result<T, etcd_client::Error>>,
    ) -> Result<T, RequestError> {
        match timeout(ORDER, order).await {
            Ok(Ok(answer)) => Ok(answer),
            Ok(Err(error @ etcd_client::Error::GRpcStatus(_))) => Err(error.into()),
            Ok(Err(error)) => {
                self.clients.forget(url);
                Err(error.into())
            }
            Err(_) => {
                self.clients.forget(url);
                Err("the request timed out".into())
            }
        }
    }

    /// Returns a connection to the member at `url`. Other modules use it to send their own
    /// requests.
    pub(crate) async fn client(&self, url: &str) -> Option<Client> {
        self.clients.get(url).await.ok()
    }

    /// How long a working member may take to report its status.
    fn patience(&self) -> Duration {
        self.access.pace().usual_limit(tokio::time::Instant::now().into_std())
    }

    /// Drops all connections, so that the next requests use the current certificate.
    pub(crate) fn renew(&self) {
        self.clients.clear();
    }

    /// The result of a probe that has failed, with an error or without any answer.
    fn failed(&self, url: &str, is_refused: bool) -> Result<Option<MemberStatus>, Refused> {
        if is_refused {
            self.clients.forget(url);
            return Err(Refused);
        }
        Ok(None)
    }
}

/// Asks one etcd member, through `client`, for the cluster ID and the member list.
pub(crate) async fn listed(mut client: Client) -> Option<(u64, Vec<Member>)> {
    members_of(&timeout(PROBE * 2, client.member_list()).await.ok()?.ok()?)
}

fn members_of(list: &etcd_client::MemberListResponse) -> Option<(u64, Vec<Member>)> {
    let cluster = list.header().map(ResponseHeader::cluster_id)?;
    Some((cluster, list.members().iter().map(member).collect()))
}

fn member(member: &etcd_client::Member) -> Member {
    Member {
        id: member.id(),
        name: member.name().to_owned(),
        peer: member.peer_urls().to_vec(),
        client: member.client_urls().to_vec(),
        learner: member.is_learner(),
        status: None,
    }
}

/// Converts a size from etcd's `i64` to `u64`. A negative size becomes 0.
fn bytes(count: i64) -> u64 {
    u64::try_from(count).unwrap_or_default()
}
