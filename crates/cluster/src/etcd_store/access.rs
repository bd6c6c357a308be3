//! Credentials for etcd: certificates, and the name and password of a user. The certificates can be
//! replaced at any time. gRPC channels that are already open keep using the old ones.

use std::collections::HashMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use etcd_client::{Certificate, Channel, Client, ConnectOptions, Error, Identity, TlsOptions};
use tokio::time::{Instant, timeout};
use tonic::transport::Endpoint;
use zeroize::Zeroizing;

use super::channel::{self, Pings};
use super::login::{ConnectError, LoginHistory};
use quorate_base::store::retry::{Pace, SHORTEST_LIMIT};

/// Credentials that all channels to etcd use, and what they have seen of its speed.
#[derive(Default)]
pub struct Access {
    pace: Mutex<Pace>,
    inner: Mutex<Inner>,
    user: Option<(String, Zeroizing<String>)>,
    is_of_agent: bool,
}

#[derive(Default)]
struct Inner {
    tls: Option<TlsOptions>,
    client: Option<Credentials>,
    host: Option<Credentials>,
    alias: Option<(String, String)>,
    /// Caches the connection settings for each URL, with their creation time. Building these
    /// settings requires parsing certificates, which costs more than a failed connection attempt. A
    /// host makes many such attempts while it waits for its cluster.
    prepared: HashMap<String, (Endpoint, Instant)>,
    /// The shared channels, by their URL and the interval of their pings.
    channels: HashMap<(String, Duration), tonic::transport::Channel>,
    /// The recent logins with the password, by URL.
    logins: HashMap<String, LoginHistory>,
}

impl Inner {
    /// Makes later clients open new connections, with the current settings.
    fn start_afresh(&mut self) {
        self.prepared.clear();
        self.channels.clear();
    }
}

/// The trusted CA, and a certificate with its key, all in PEM form.
pub(crate) type Credentials = (String, Option<(String, Zeroizing<String>)>);

/// A copy of the agent's etcd credentials. A `quorate` command on the same host uses them to
/// connect to the store.
pub(crate) struct Exported {
    /// The trusted CA and the client certificate with its key, as passed to [`Access::set_tls`].
    pub(crate) tls: Option<Credentials>,
    /// The user name and password for etcd.
    pub(crate) user: Option<(String, Zeroizing<String>)>,
    /// A server's URL, and the host name to expect in its certificate. See [`Access::set_alias`].
    pub(crate) alias: Option<(String, String)>,
}

/// The maximum number of cached endpoints. Without a limit, the cache would grow as members change
/// their URLs.
const MAX_PREPARED: usize = 64;
/// How long the connection settings for a URL (an `Endpoint`) are cached. With cached settings, a
/// new connection resumes an earlier TLS session. A resumed session does not check the server's
/// certificate. When the cache entry expires, the next connection checks the certificate again.
const PREPARED_FOR: Duration = Duration::from_secs(60);
/// How long a quick server may take to answer a ping.
const PING_TIMEOUT: Duration = Duration::from_secs(2);

/// Options of a channel.
#[derive(Clone, Copy, Debug, Default)]
pub struct ChannelOptions {
    /// The interval of keep-alive pings while a request is pending. The pings detect a server that
    /// hangs. By default, etcd closes connections that send more than one ping in 5 s.
    pub ping_interval: Option<Duration>,
    /// Whether a member without a leader should reject requests.
    pub require_leader: bool,
}

fn credentials(authority: &str, own: Option<(&str, &str)>) -> Credentials {
    let own = own.map(|(cert, key)| (cert.to_owned(), Zeroizing::new(key.to_owned())));
    (authority.to_owned(), own)
}

impl Access {
    /// Creates credentials without certificates. `user` is a user name and its password.
    pub fn new(user: Option<(String, Zeroizing<String>)>) -> Arc<Self> {
        Arc::new(Access { user, ..Access::default() })
    }

    /// Like [`Access::new`], for an agent. It refreshes a lease every few seconds, and so needs no
    /// other probes to find out that a member hangs.
    pub(crate) fn of_agent(user: Option<(String, Zeroizing<String>)>) -> Arc<Self> {
        Arc::new(Access { user, is_of_agent: true, ..Access::default() })
    }

    pub(super) fn is_of_agent(&self) -> bool {
        self.is_of_agent
    }

    /// Sets the certificates for TLS connections. The parameter `authority` is the certificate of
    /// the trusted CA. The parameter `own` is an optional client certificate with its key. All are
    /// in PEM format.
    pub fn set_tls(&self, authority: &str, own: Option<(&str, &str)>) {
        let options = TlsOptions::new().ca_certificate(Certificate::from_pem(authority));
        let options = match own {
            Some((cert, key)) => options.identity(Identity::from_pem(cert, key)),
            None => options,
        };
        let mut inner = self.guard();
        inner.tls = Some(options);
        inner.client = Some(credentials(authority, own));
        inner.start_afresh();
    }

    /// Sets this host's own certificate and key, for connections to peer ports. On client ports,
    /// the host may use another certificate, such as that of the etcd user `root`.
    pub fn set_host_credentials(&self, authority: &str, own: Option<(&str, &str)>) {
        self.guard().host = Some(credentials(authority, own));
    }

    /// Returns the credentials from [`Access::set_host_credentials`]. If none were set, this method
    /// returns the credentials from [`Access::set_tls`].
    pub fn host_credentials(&self) -> Option<Credentials> {
        let inner = self.guard();
        inner.host.as_ref().or(inner.client.as_ref()).cloned()
    }

    /// Returns the credentials, so that another process can connect with the same identity.
    pub(crate) fn export(&self) -> Exported {
        let inner = self.guard();
        Exported { tls: inner.client.clone(), user: self.user.clone(), alias: inner.alias.clone() }
    }

    /// Verifies the certificate of the server at `url` against the name `host`, instead of the name
    /// in the URL.
    pub fn set_alias(&self, url: &str, host: &str) {
        let mut inner = self.guard();
        inner.alias = Some((url.to_owned(), host.to_owned()));
        inner.start_afresh();
    }

    /// The name of the user, if there is one.
    pub fn user(&self) -> Option<&str> {
        self.user.as_ref().map(|(name, _)| name.as_str())
    }

    /// Opens a channel. `url` can also name a Unix socket (`unix://`), which needs no certificates.
    /// If a password is set, this function logs in to the server. Otherwise it sends nothing yet.
    ///
    /// # Errors
    /// Fails if the URL is invalid, the password is wrong, or there is no answer within `limit`.
    pub async fn connect(
        &self,
        url: &str,
        options: ChannelOptions,
        limit: Duration,
    ) -> Result<Client, Error> {
        let mut endpoint = self.prepared(url)?.connect_timeout(limit);
        if let Some(interval) = options.ping_interval {
            endpoint = self.pings(interval).apply(endpoint);
        }
        let login = self.log_in(endpoint.connect_lazy(), options.require_leader);
        let connected = timeout(limit, login).await;
        connected.unwrap_or_else(|_| Err(Error::Internal("the request timed out".into())))
    }

    /// Like [`Access::connect`], but all such clients of one member share one connection, and
    /// earlier logins decide the time limit and the pause of this one.
    pub(crate) async fn share(
        &self,
        url: &str,
        ping_interval: Duration,
        require_leader: bool,
    ) -> Result<Client, ConnectError> {
        let (endpoint, pings) = (self.prepared(url)?, self.pings(ping_interval));
        let open = || channel::lasting(url, endpoint, pings);
        let key = (url.to_owned(), pings.interval);
        let channel = self.guard().channels.entry(key).or_insert_with(open).clone();
        if self.user.is_none() {
            return Ok(self.log_in(channel, require_leader).await?);
        }

        let sent = Instant::now().into_std();
        let limit = self.guard().logins.entry(url.to_owned()).or_default().limit(sent)?;
        let login = timeout(limit.max(self.limit()), self.log_in(channel, require_leader));
        let result = match login.await {
            Ok(answer) => answer.map_err(ConnectError::from),
            Err(_) => Err(ConnectError::TimedOut),
        };
        if let Some(history) = self.guard().logins.get_mut(url) {
            history.note(result.as_ref().err(), sent, Instant::now().into_std());
        }
        result
    }

    /// Makes later clients of this member open a new connection.
    pub(super) fn forget(&self, url: &str) {
        self.guard().channels.retain(|(known, _), _| known != url);
    }

    /// Makes later clients of all members open new connections.
    pub(super) fn forget_all(&self) {
        self.guard().channels.clear();
    }

    fn pings(&self, interval: Duration) -> Pings {
        if self.is_of_agent {
            return Pings::OF_AGENT;
        }
        Pings { interval, timeout: PING_TIMEOUT.max(self.limit() * 2) }
    }

    async fn log_in(
        &self,
        channel: tonic::transport::Channel,
        require_leader: bool,
    ) -> Result<Client, Error> {
        let mut connect = ConnectOptions::new().with_require_leader(require_leader);
        if let Some((name, password)) = &self.user {
            connect = connect.with_user(name.as_str(), password.as_str());
        }
        Client::from_channel(Channel::Tonic(channel), Some(connect)).await
    }

    pub(crate) fn pace(&self) -> MutexGuard<'_, Pace> {
        self.pace.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The time limit of the next attempt.
    pub(crate) fn limit(&self) -> Duration {
        self.pace().limit(Instant::now().into_std())
    }

    /// Awaits a request for at most `limit`, and notes how long it took.
    pub(crate) async fn timed<T>(
        &self,
        limit: Duration,
        request: impl Future<Output = Result<T, Error>>,
    ) -> Option<Result<T, Error>> {
        let sent = Instant::now().into_std();
        let result = timeout(limit, request).await.ok();
        let now = Instant::now().into_std();
        match &result {
            Some(Ok(_)) => self.pace().answered(sent, now),
            // A connection that does not open in time ends with an error, too.
            Some(Err(_)) if now - sent < SHORTEST_LIMIT => {}
            Some(Err(_)) | None => self.pace().timed_out(sent),
        }
        result
    }

    fn prepared(&self, url: &str) -> Result<Endpoint, Error> {
        let mut inner = self.guard();
        if let Some((endpoint, since)) = inner.prepared.get(url)
            && since.elapsed() < PREPARED_FOR
        {
            return Ok(endpoint.clone());
        }
        let mut endpoint = Endpoint::from_shared(url.to_owned())?;
        if url.starts_with("https://") {
            let alias = inner.alias.as_ref().filter(|(own, _)| own == url);
            let tls = inner.tls.clone().unwrap_or_default();
            endpoint = endpoint.tls_config(match alias {
                Some((_, host)) => tls.domain_name(host.as_str()),
                None => tls,
            })?;
        }
        if inner.prepared.len() >= MAX_PREPARED {
            inner.start_afresh();
        }
        inner.prepared.insert(url.to_owned(), (endpoint.clone(), Instant::now()));
        Ok(endpoint)
    }

    fn guard(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for Access {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Access").field("user", &self.user()).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn access_debug_output_hides_secrets() {
        let access = Access::new(Some(("ann".into(), Zeroizing::new("sesame".into()))));
        access.set_tls("authority", Some(("certificate", "private")));
        let shown = format!("{access:?}");
        assert!(shown.contains("ann"), "{shown}");
        assert!(!shown.contains("sesame") && !shown.contains("private"), "{shown}");
    }
}
