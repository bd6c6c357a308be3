//! Sends a request about the cluster to the local agent, or else to a voter.

use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::de::DeserializeOwned;

use super::ask::plain;
use super::{CommandError, voter};
use quorate_agent::api::socket::{self, Question};
use quorate_base::task;
use quorate_cluster::report::Report;
use quorate_cluster::requests::{Answer, Request, StoreAccess};
use quorate_cluster::runtime::store_access;
use quorate_exchange::exports::requests as site;
use quorate_exchange::questions::Query;

/// Who carries out a request.
#[derive(Clone)]
pub enum Recipient {
    /// The agent with this state directory.
    Agent(PathBuf),
    /// Any voter, for the deployer `by`.
    Voters { access: Box<StoreAccess>, by: String },
}

impl Recipient {
    /// Sends a request about the membership. A refusal is an error.
    pub async fn cluster(&self, request: Request) -> Result<Answer, CommandError> {
        let (access, by) = match self {
            Recipient::Agent(folder) => {
                let folder = folder.clone();
                return blocking(move || ask_agent(&folder, &request)).await;
            }
            Recipient::Voters { access, by } => (access, by),
        };
        let subject = match &request {
            Request::Leave { host: None, .. } => {
                let why = "no agent runs on this machine; name the host that should leave";
                return Err(CommandError::usage(why));
            }
            Request::Leave { host: Some(host), .. }
            | Request::Remove { host, .. }
            | Request::Restart { host } => Some(host.clone()),
            _ => None,
        };
        let patience = request.patience();
        let question = Question::Cluster(request);
        of_cluster(through_voter(access, by, &question, subject.as_deref(), patience).await?)
    }

    /// Sends a request that changes the settings of hosts, the exports or the logins.
    pub async fn site(&self, request: site::Request) -> Result<site::Answer, CommandError> {
        let (access, by) = match self {
            Recipient::Agent(folder) => {
                let folder = folder.clone();
                let ask = move || socket::ask_site(&folder, &request).map_err(silence(&folder));
                return of_site(blocking(ask).await?);
            }
            Recipient::Voters { access, by } => (access, by),
        };
        let subject = match request {
            site::Request::Label { host, set, unset } => {
                let query = Query::Label { host, set, unset, by: by.clone() };
                return of_site(voter::ask(access, &query).await?);
            }
            site::Request::Expel { ref host } | site::Request::Decommission { ref host, .. } => {
                Some(host.clone())
            }
            _ => None,
        };
        let question = Question::Site(request);
        of_site(through_voter(access, by, &question, subject.as_deref(), site::PATIENCE).await?)
    }

    /// The hosts and the members, as they are now.
    pub async fn report(&self) -> Result<Report, CommandError> {
        if let Recipient::Voters { access, .. } = self {
            let report = store_access::report(StoreAccess::clone(access)).await;
            return report.ok_or_else(|| CommandError::failed("no member answers"));
        }
        match self.cluster(Request::Status).await? {
            Answer::Status(report) => Ok(*report),
            _ => Err(CommandError::unexpected()),
        }
    }
}

/// Sends a request about the membership to the agent with this state directory.
pub fn ask_agent(folder: &Path, request: &Request) -> Result<Answer, CommandError> {
    of_cluster(socket::ask_cluster(folder, request).map_err(silence(folder))?)
}

/// Meanwhile, this thread renews a lock and handles Ctrl-C.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, CommandError> + Send + 'static,
) -> Result<T, CommandError> {
    task::spawn_blocking(work).await.map_err(CommandError::of("ask the agent"))?
}

fn silence(folder: &Path) -> impl FnOnce(std::io::Error) -> CommandError {
    move |why| {
        CommandError::failed(format!("the agent in {} does not answer: {why}", folder.display()))
    }
}

async fn through_voter<T: DeserializeOwned>(
    access: &StoreAccess,
    by: &str,
    question: &Question,
    subject: Option<&str>,
    patience: Duration,
) -> Result<T, CommandError> {
    let query = Query::ForDeployer { request: serde_json::json!(question), by: by.to_owned() };
    voter::ask_about(access, &query, subject, patience + socket::PATIENCE).await
}

/// Like [`of_site`], for an answer about the membership.
pub fn of_cluster(answer: Answer) -> Result<Answer, CommandError> {
    match answer {
        Answer::Refused(why) => Err(CommandError::refused(plain(&why))),
        Answer::Failed(why) => Err(CommandError::failed(plain(&why))),
        Answer::Said(text) => Ok(Answer::Said(plain(&text))),
        Answer::Alone => Err(CommandError::refused(
            "this agent is not in a cluster; restart it with --ideal-cluster-size to create one, \
             or with --seeds to join one",
        )),
        answer => Ok(answer),
    }
}

/// Turns a refusal into an error, and makes a text safe for a terminal.
pub fn of_site(answer: site::Answer) -> Result<site::Answer, CommandError> {
    match answer {
        site::Answer::Refused(why) => Err(CommandError::refused(plain(&why))),
        site::Answer::Failed(why) => Err(CommandError::failed(plain(&why))),
        site::Answer::Said(text) => Ok(site::Answer::Said(plain(&text))),
        answer => Ok(answer),
    }
}
