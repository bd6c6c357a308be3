//! Answers the requests about the cluster that reach the agent through its socket.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::etcd::snapshots;
use super::status_report::{may_admit_reader, records, status};
use super::tls::{self, mint_like};
use super::{Context, store_access, topology};
use crate::Role;
use crate::etcd::snapshot::ASKED;
use crate::leader::explanation::Explanation;
use crate::records::keys;
use crate::report;
use crate::requests::permit::RequestContext;
use crate::requests::{Answer, LoginTerms, Request};
use crate::tls::succession::Step;
use crate::tls::token::{NewToken, TokenRecord};
use quorate_base::store::Store;

mod auth;
pub mod expel;
mod members;
mod recover;
mod size;

/// The maximum number of concurrent requests. It is low because each request may query all members
/// and the store.
const AT_ONCE: usize = 4;
/// How many times to try to read the controller's view of the cluster from the store. The attempts
/// are [`PAUSE`] apart. After an election, the new controller needs a moment to write that view.
const LOOKS: usize = 12;
const PAUSE: Duration = Duration::from_millis(250);

/// The answer to requests that would change the members of an external etcd.
const FOREIGN: &str = "quorate does not manage the members of this external etcd cluster; change \
    them with `etcdctl member`";

/// Answers cluster requests until the agent stops.
#[derive(Clone)]
pub struct Operator {
    pub(super) agent: Weak<Context>,
    places: Arc<Semaphore>,
}

impl Operator {
    pub(super) fn new(agent: &Arc<Context>) -> Self {
        Operator { agent: Arc::downgrade(agent), places: Arc::new(Semaphore::new(AT_ONCE)) }
    }

    /// Updates the status of the cluster now. Returns whether the cluster has a quorum.
    pub async fn look(&self) -> bool {
        let Some(agent) = self.agent.upgrade() else { return false };
        topology::status::refresh(&agent).await;
        agent.status.borrow().cluster.as_ref().is_some_and(|view| view.quorum)
    }

    /// Returns a warning if the etcd of a member lets hosts bypass their permissions.
    pub async fn permission_warning(&self) -> Option<String> {
        let agent = self.agent.upgrade()?;
        topology::status::refresh(&agent).await;
        report::permission_warning(&status(&agent).await.cluster?.hosts)
    }

    /// Whether this host has a vote.
    pub fn is_voter(&self) -> bool {
        self.agent.upgrade().is_some_and(|agent| agent.status.borrow().role == Role::Voter)
    }

    /// Creates a join token for a deployer.
    pub async fn asked_token(
        &self,
        (seconds, uses): (u64, u16),
        shared: &[String],
        labels: &BTreeMap<String, String>,
    ) -> Result<NewToken, String> {
        let agent = self.agent.upgrade().ok_or("the agent is stopping")?;
        let terms = (Duration::from_secs(seconds), uses);
        let kind = TokenRecord { asked: true, ..for_hosts(shared, labels) };
        mint_like(agent.store.as_ref(), agent.folder.path(), &agent.host, terms, kind).await
    }

    /// Answers a request within its time limit.
    pub async fn answer(&self, request: Request) -> Answer {
        let Ok(_place) = self.places.try_acquire() else {
            let why = format!("the agent is busy with {AT_ONCE} other cluster requests; try again");
            return Answer::Refused(why);
        };
        let Some(agent) = self.agent.upgrade() else {
            return Answer::Failed("the agent is stopping".into());
        };
        // Refresh the cluster status first, except for `StoreAccess`, which does not use it.
        if request != Request::StoreAccess {
            topology::status::refresh(&agent).await;
        }
        match timeout(request.patience(), serve(&agent, &request)).await {
            Ok(Ok(answer) | Err(answer)) => answer,
            Err(_) => {
                let seconds = request.patience().as_secs();
                Answer::Failed(format!("the cluster did not answer within {seconds} s"))
            }
        }
    }
}

/// The result of handling a request. Both variants hold the answer to send; `Err` lets a handler
/// return early with `?`.
type Served = Result<Answer, Answer>;

async fn serve(agent: &Context, request: &Request) -> Served {
    match request {
        Request::Status => Ok(Answer::Status(Box::new(status(agent).await))),
        Request::Explain => explain(agent).await,
        &Request::Token { seconds, uses } => {
            token(agent, (seconds, uses), TokenRecord::default()).await
        }
        Request::SharedToken { seconds, uses, shared } => {
            token(agent, (*seconds, *uses), for_hosts(shared, &BTreeMap::new())).await
        }
        Request::LabelledToken { seconds, uses, shared, labels } => {
            token(agent, (*seconds, *uses), for_hosts(shared, labels)).await
        }
        &Request::DeployerToken { seconds, uses } => {
            login_token(agent, LoginTerms { seconds, uses, ..LoginTerms::default() }).await
        }
        &Request::ReaderToken { seconds, uses } => {
            let terms = LoginTerms { seconds, uses, reader: true, ..LoginTerms::default() };
            login_token(agent, terms).await
        }
        Request::LoginToken(terms) => login_token(agent, terms.clone()).await,
        Request::Size { n, dry } => size::answer(agent, *n, *dry).await,
        Request::Leave { host, dry } => members::leave(agent, host.as_deref(), *dry).await,
        Request::Remove { host, force, dry } => members::remove(agent, host, *force, *dry).await,
        Request::MoveLeader { host } => members::move_leader(agent, host).await,
        Request::Away { host, seconds } => members::away(agent, host, *seconds).await,
        Request::Restart { host } => members::restart(agent, host).await,
        Request::Recover { request, recovery } => recover::answer(agent, request, recovery).await,
        Request::Rehearse { file } => Box::pin(recover::rehearse(agent, file)).await,
        Request::SnapshotSave => save_snapshot(agent).await,
        Request::StoreAccess => Ok(Answer::StoreAccess(Box::new(store_access::of(agent)))),
        Request::History => history(agent).await,
        Request::Authority { step } => authority(agent, *step).await,
    }
}

/// Reads the cluster's state, so that the caller can check whether a change is allowed. The
/// controller publishes this state in the store, as an [`Explanation`].
///
/// During an election, the controller may write an explanation with the state "no quorum". But a
/// successful read from the store proves that the cluster has a quorum now. So an explanation that
/// still says "no quorum" is outdated. The function then waits briefly for a newer explanation.
async fn context(agent: &Context) -> Result<RequestContext, Answer> {
    for look in 1..=LOOKS {
        let Some(records) = records(agent).await else {
            return Err(Answer::Refused(format!("cannot change the cluster: {}", silence(agent))));
        };
        let explanation = Explanation::current(&records);
        if let Some(explanation) =
            explanation.filter(|explanation| explanation.seen.has_quorum() || look == LOOKS)
        {
            return Ok(RequestContext { seen: explanation.seen, records });
        }
        // An agent that creates its own etcd cluster writes the keys `cluster` and `size` together.
        // An agent that uses an external etcd writes only `cluster`. So if `cluster` exists without
        // `size`, the etcd is external.
        if records.cluster.is_some() && records.size.is_none() {
            return Err(Answer::Refused(FOREIGN.into()));
        }
        tokio::time::sleep(PAUSE).await;
    }
    Err(Answer::Refused(
        "the cluster has no controller at the moment; see `quorate cluster status`".into(),
    ))
}

/// Returns a message that explains why the store does not answer. The message is generic if the
/// reason is unknown.
fn silence(agent: &Context) -> String {
    let view = agent.status.borrow().cluster.clone().unwrap_or_default();
    crate::missing_voters(&view).unwrap_or_else(|| "the store does not answer".into())
}

/// `quorate cluster explain`: returns the reasons that the controller last gave for its decisions.
/// This host cannot work them out, because only the controller knows how long a voter has been
/// unreachable.
async fn explain(agent: &Context) -> Served {
    let Some(records) = records(agent).await else {
        return Err(Answer::Refused(format!("cannot explain the membership: {}", silence(agent))));
    };
    let explanation = Explanation::last(&records).ok_or_else(|| {
        Answer::Refused(
            "no explanation yet: the controller has not read the state of the whole cluster; try \
             again later"
                .into(),
        )
    })?;
    Ok(Answer::Explain(Box::new(explanation)))
}

fn for_hosts(shared: &[String], labels: &BTreeMap<String, String>) -> TokenRecord {
    TokenRecord { shared: shared.to_vec(), labels: labels.clone(), ..TokenRecord::default() }
}

async fn login_token(agent: &Context, terms: LoginTerms) -> Served {
    let LoginTerms { seconds, uses, reader, lasts, creator } = terms;
    if reader {
        may_admit_reader(agent).await.map_err(Answer::Refused)?;
    }
    let kind = TokenRecord {
        deployer: true,
        reader,
        lasts: lasts.map(|seconds| seconds.min(crate::tls::lifetime::AUTHORITY)),
        asked: creator.is_some(),
        creator,
        ..TokenRecord::default()
    };
    token(agent, (seconds, uses), kind).await
}

/// `quorate cluster token`: creates a token for joining or for deploying.
async fn token(agent: &Context, (seconds, uses): (u64, u16), record: TokenRecord) -> Served {
    let kind = match record {
        TokenRecord { reader: true, .. } => "reader",
        TokenRecord { deployer: true, .. } => "deployer",
        _ => "join",
    };
    let (host, terms) = (&agent.host, (Duration::from_secs(seconds), uses));
    let made = mint_like(agent.store.as_ref(), agent.folder.path(), host, terms, record).await;
    let made = made.map_err(Answer::Refused)?;
    tracing::info!(uses, lifetime_seconds = seconds, "{kind} token created");
    Ok(Answer::Token(made))
}

/// `quorate cluster history`: lists the stored membership changes, oldest first.
async fn history(agent: &Context) -> Served {
    let found = agent.store.range(&keys::histories()).await;
    let found = found.map_err(|error| Answer::Failed(error.to_string()))?;
    Ok(Answer::History(found.entries.iter().filter_map(|one| keys::read(&one.value)).collect()))
}

/// `quorate cluster authority`: runs one step of replacing the CA.
async fn authority(agent: &Context, step: Step) -> Served {
    tls::succession::step(agent, step).await.map(Answer::Authority).map_err(Answer::Refused)
}

/// `quorate cluster snapshot save`
async fn save_snapshot(agent: &Context) -> Served {
    let saved = snapshots::save_from_any(agent, ASKED).await;
    saved.map(Answer::Saved).map_err(|why| Answer::Failed(format!("cannot save a snapshot: {why}")))
}

/// Saves a snapshot before a risky change, and returns a note about the result.
async fn save_before(agent: &Context, change: &str) -> String {
    match snapshots::save_from_any(agent, &format!("before-{change}")).await {
        Ok(saved) => format!("saved a snapshot before the change: {}", saved.file),
        Err(why) => format!("cannot save a snapshot before the change: {why}"),
    }
}
