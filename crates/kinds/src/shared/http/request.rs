//! Sends the HTTP requests of downloads and probes, and explains their failures.
//!
//! A URL can hold secrets in its user name, path and query. So messages show only its server.

use std::sync::Arc;
use std::time::Duration;

use tokio_rustls::rustls::crypto::CryptoProvider;
use ureq::http::{Response, Uri};
use ureq::tls::{Certificate, RootCerts, TlsConfig};
use ureq::{Agent, Body, Error};

use super::download::server_of;
use super::route;
use super::tls_failure::{self, Trust};
use quorate_machine::os_error::reason;

/// The limit of curl.
const REDIRECTS_MAX: usize = 50;

/// How long a server may stay silent.
const PATIENCE: Option<Duration> = Some(Duration::from_secs(60));

/// One request in a chain of redirects.
pub(crate) struct Hop {
    pub(crate) url: Uri,
    /// The status of each redirect that has led here.
    pub(crate) redirects: Vec<u16>,
}

impl Hop {
    pub(crate) fn first(url: &Uri) -> Hop {
        Hop { url: url.clone(), redirects: Vec::new() }
    }

    /// Moves on to the target of a redirect. `first` is the URL at the start of the chain.
    pub(crate) fn follow(&mut self, first: &Uri, redirect: &Response<Body>) -> Result<(), Error> {
        if self.redirects.len() >= REDIRECTS_MAX {
            return Err(Error::TooManyRedirects);
        }
        let location = redirect.headers().get("location").ok_or(Error::RedirectFailed)?;
        let next = route::redirected(first, &self.url, location.as_bytes());
        self.url = next.ok_or(Error::RedirectFailed)?;
        self.redirects.push(redirect.status().as_u16());
        Ok(())
    }

    /// Says which server has the problem, unless it is the one that the user has named.
    pub(crate) fn locate(&self, problem: &str) -> String {
        if self.redirects.is_empty() {
            return problem.to_owned();
        }
        format!("after a redirect to {}: {problem}", server_of(&self.url))
    }
}

/// Follows the redirects of a download, and returns the answer with its content. Each URL has its
/// own choice of a proxy.
pub(super) fn download(first: &Uri) -> Result<(Response<Body>, Hop), String> {
    let roots = rustls_native_certs::load_native_certs().certs;
    let roots: Vec<_> = roots.iter().map(|der| Certificate::from_der(der).to_owned()).collect();
    let client = client_config(&roots).new_agent();

    let mut hop = Hop::first(first);
    loop {
        let proxy = route::proxy(&hop.url, &route::variables());
        let error = match client.get(&hop.url).config().proxy(proxy.clone()).build().call() {
            Ok(response) if response.status().as_u16() < 300 => return Ok((response, hop)),
            Ok(response) if response.status().is_redirection() => {
                match hop.follow(first, &response) {
                    Ok(()) => continue,
                    Err(error) => error,
                }
            }
            Ok(response) => Error::StatusCode(response.status().as_u16()),
            Err(error) => error,
        };

        let mut problem = explain(&error, Trust::Download);
        if let Some(proxy) = &proxy {
            problem = format!("through {}, {problem}, or `no_proxy`", route::mention(proxy));
        }
        return Err(hop.locate(&problem));
    }
}

#[expect(deprecated, reason = "the other provider, AWS-LC, is much larger and slower to build")]
pub(crate) fn crypto_provider() -> Arc<CryptoProvider> {
    Arc::new(tokio_rustls::rustls::crypto::ring::default_provider())
}

pub(crate) fn client_config(roots: &[Certificate<'static>]) -> ureq::config::Config {
    let tls = TlsConfig::builder()
        .root_certs(RootCerts::new_with_certs(roots))
        .unversioned_rustls_crypto_provider(crypto_provider());
    Agent::config_builder()
        .tls_config(tls.build())
        .max_redirects(0)
        // Over an old connection, a probe would not notice that the port has closed.
        .max_idle_connections(0)
        .http_status_as_error(false)
        .user_agent(concat!("quorate/", env!("CARGO_PKG_VERSION")))
        .timeout_connect(PATIENCE)
        .timeout_per_read(PATIENCE)
        .timeout_per_write(PATIENCE)
        .build()
}

/// The cause and the next step. The library's own texts may quote the URL.
pub(crate) fn explain(error: &Error, trust: Trust<'_>) -> String {
    if let Some(error) = tls_failure::inside(error) {
        return tls_failure::explain(error, trust);
    }
    match error {
        Error::StatusCode(code @ 500..) => {
            format!("the server answered with status {code}; see its log, or try again")
        }
        Error::StatusCode(code) => format!("the server answered with status {code}; check `url`"),
        Error::HostNotFound => "the name of the server is unknown; check `url`".to_owned(),
        Error::Timeout(_) => "the server does not answer; try again".to_owned(),
        Error::Io(error) => format!("{}; check `url` and the network", reason(error)),
        Error::ConnectionFailed => "cannot connect; check `url` and the network".to_owned(),
        Error::TooManyRedirects | Error::RedirectFailed | Error::BadUri(_) => {
            "the server's redirects lead nowhere; check `url`".to_owned()
        }
        Error::InvalidProxyUrl | Error::ConnectProxyFailed(_) => {
            "the connection is refused; check the proxy".to_owned()
        }
        _ => "the answer is not valid HTTP; check `url`".to_owned(),
    }
}
