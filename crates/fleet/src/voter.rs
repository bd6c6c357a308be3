//! Lets a voter do what a deployer has no right to do in the store, such as creating a join token.
//! Only a voter that receives deploys agrees, because a deployer is root there anyway.

use std::time::Duration;

use serde::de::DeserializeOwned;

use super::CommandError;
use super::ask::{Asking, NoAnswer, plain};
use super::known::Known;
use super::progress::Waiting;
use quorate_base::ident::HostName;
use quorate_cluster::Role;
use quorate_cluster::report::HostReport;
use quorate_cluster::requests::StoreAccess;
use quorate_cluster::runtime::store_access;
use quorate_exchange::questions::Query;

/// How long one voter may take for a quick request.
const PATIENCE: Duration = Duration::from_secs(10);

/// Asks one voter after the other, until one answers.
pub async fn ask<T: DeserializeOwned>(
    access: &StoreAccess,
    query: &Query,
) -> Result<T, CommandError> {
    ask_about(access, query, None, PATIENCE).await
}

/// Like [`ask`]. The voter `subject` is asked last, because the request may stop it.
pub(super) async fn ask_about<T: DeserializeOwned>(
    access: &StoreAccess,
    query: &Query,
    subject: Option<&str>,
    patience: Duration,
) -> Result<T, CommandError> {
    let store = store_access::connect(access.clone());
    let mut waiting = Waiting::new(PATIENCE);
    let mut known = Known::read(&*store).await?;
    // The first host of a new cluster may not have reported yet.
    while known.hosts.values().all(|host| host.record.is_none())
        && waiting.again("for a voter").await
    {
        known = Known::read(&*store).await?;
    }
    let cluster = store_access::report(access.clone()).await.and_then(|report| report.cluster);
    let hosts = cluster.into_iter().flat_map(|cluster| cluster.hosts);
    let is_up = |host: &HostReport| host.member.as_ref().is_some_and(|member| member.up);
    let mut voters: Vec<_> =
        hosts.filter(|host| host.role == Some(Role::Voter) && is_up(host)).collect();
    voters.sort_by_key(|voter| Some(&*voter.host) == subject);

    let signer = access.certificate.as_ref().map(|(_, key)| key);
    let asking = Asking { signer, ..Asking::new(&*store, patience) };
    let mut error = CommandError::refused(
        "only a voter that receives deploys does this for a deployer, and none is online; run \
         the command on a member",
    );
    for voter in voters.iter().flat_map(|voter| HostName::parse(&voter.host)) {
        if known.job_obstacle(&voter).is_some() {
            continue;
        }
        match asking.ask(&[voter], query).await?.pop_first() {
            Some((_, Ok(answer))) => return Ok(answer),
            Some((voter, Err(NoAnswer::Failed(why)))) => {
                error = CommandError::refused(format!(
                    "{voter}: {}; or run the command on a voter",
                    plain(&why)
                ));
            }
            _ => {
                error = CommandError::failed("no voter has answered; see `quorate cluster status`")
            }
        }
    }
    Err(error)
}
