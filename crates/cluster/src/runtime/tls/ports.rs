//! Finds closed ports. A host cannot see its own firewall, so a voter tries its ports for it.

use std::time::Duration;

use futures_util::future::join_all;
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::grant::{self, Asker, Denied};
use crate::address::{CLIENT_PORT, Url};
use crate::records::keys::{self, HostRecord, PerHost};
use crate::runtime::Context;
use crate::tls::join::{self, PortsRequest};
use crate::tls::token::JoinRefusal;
use quorate_base::store::Store;

/// Allows for one lost packet, and ends before the host gives up on its request.
const CONNECT: Duration = Duration::from_secs(2);

/// Returns the URLs that accept no connection from this machine.
pub async fn closed_among(urls: &[Url]) -> Vec<String> {
    let attempts = urls.iter().map(|url| async {
        let connected = timeout(CONNECT, TcpStream::connect((url.host.as_str(), url.port))).await;
        (!matches!(connected, Ok(Ok(_)))).then(|| url.text.clone())
    });
    join_all(attempts).await.into_iter().flatten().collect()
}

/// Tries the three ports that the asking host advertises, at the addresses in its certificate.
pub(super) async fn try_for(
    agent: &Context,
    asker: &Asker,
    body: &[u8],
) -> Result<Vec<String>, Denied> {
    let PortsRequest { host } = serde_json::from_slice(body).map_err(|_| JoinRefusal::Form)?;
    asker.is(agent, &host)?;
    grant::in_service(agent, &host, &[&asker.key().unwrap_or_default()]).await?;
    let claim = agent.store.get(&PerHost::Host.of(&host)).await?;
    let claim: Option<HostRecord> = claim.and_then(|entry| keys::read(&entry.value));
    let claim = claim.ok_or_else(|| Denied::Unable("the host is not registered".to_owned()))?;

    let first = |urls: &[String]| Url::parse("", urls.first()?, CLIENT_PORT).ok();
    let client = first(&claim.client);
    let join_port = agent.tls.asking.as_ref().and_then(|asking| asking.port);
    let for_joins = client.as_ref().and_then(|client| join::beside(client, join_port));
    let mut urls: Vec<Url> =
        [client, first(&claim.peer), for_joins].into_iter().flatten().collect();
    urls.retain(|url| asker.holds(agent, &url.host).unwrap_or(false));
    Ok(closed_among(&urls).await)
}
