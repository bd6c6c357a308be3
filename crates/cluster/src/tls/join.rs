//! The protocol and the URLs of the join port, where hosts request certificates. A certificate
//! always identifies the host that requested it. A host with a token can also request extra DNS
//! names and addresses, without proving that it owns them.

use serde::{Deserialize, Serialize};

use super::names;
use super::token::{JoinRefusal, Token};
use crate::StartError;
use crate::address::{Addresses, Url};
use quorate_base::ident::HostName;

/// The flag that sets the join port.
pub const FLAG: &str = "--join-port";
/// The path for certificate requests.
pub const CERTIFICATE: &str = "/1/certificate";
/// The URL path at which a host requests the CA's key.
pub const AUTHORITY: &str = "/1/authority";
/// The path at which a host asks a voter to try its ports.
pub const PORTS: &str = "/1/ports";
/// The default join port is the client port plus this offset. The offset is not 1, because the
/// client port plus 1 is usually the peer port.
const OFFSET: u16 = 2;
/// The maximum number of names in one certificate. No real host has this many addresses.
const NAMES: usize = 64;
/// The length of a public key in bytes. A key is encoded as an uncompressed point on P-256.
pub const KEY: usize = 65;

/// A certificate request, authenticated by a token or by the host's current certificate.
#[derive(Serialize, Deserialize)]
pub struct Request {
    /// The join token as `ID.SECRET`, without the hash of the CA.
    pub token: Option<String>,
    /// The host.
    pub host: String,
    /// The host's names and addresses.
    pub names: Vec<String>,
    /// The host's public key, as hex digits.
    pub key: String,
    /// The host is a member or about to become one. Earlier quorate versions did not send this
    /// field.
    #[serde(default)]
    pub member: bool,
}

/// The answer to [`Request`].
#[derive(Serialize, Deserialize)]
pub struct Grant {
    /// The certificate, in PEM form.
    pub certificate: String,
    /// The CA's certificate, in PEM form.
    pub authority: String,
}

/// A request for the CA's key.
#[derive(Serialize, Deserialize)]
pub struct KeyRequest {
    /// The host.
    pub host: String,
    /// Selects the CA by the SHA-256 of its public key. `None` selects the CA that currently issues
    /// certificates.
    #[serde(default)]
    pub of: Option<String>,
}

/// The answer to [`KeyRequest`].
#[derive(Serialize, Deserialize)]
pub struct KeyGrant {
    /// The key, in PEM form.
    pub key: String,
}

/// Asks a voter to connect to the ports of a host. The answer lists the URLs that it cannot reach.
#[derive(Serialize, Deserialize)]
pub struct PortsRequest {
    /// The host.
    pub host: String,
}

/// The answer to a rejected request.
#[derive(Debug, Serialize, Deserialize)]
pub struct JoinRefused {
    /// The reason for the rejection.
    pub why: String,
    /// Whether the reason is a revoked certificate.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub revoked: bool,
}

impl Request {
    /// Creates a request. Without a token, the host must authenticate with its certificate.
    pub fn new(token: Option<&Token>, host: &str, names: &[String], key: &[u8]) -> Request {
        Request {
            token: token.map(|token| format!("{}.{}", token.id, token.secret.expose())),
            host: host.to_owned(),
            names: names.to_vec(),
            key: hex::encode(key),
            member: false,
        }
    }

    /// Checks the names in the request, and returns the public key.
    pub fn judge(&self) -> Result<Vec<u8>, JoinRefusal> {
        let host = names::identity(&self.host);
        let name = names::of_deployer(&self.host).unwrap_or(&self.host);
        if HostName::parse(name).is_err() || host.len() > 253 {
            return Err(JoinRefusal::Name { name: self.host.clone() });
        }
        if self.names.len() > NAMES {
            return Err(JoinRefusal::Form);
        }
        if let Some(name) = self.names.iter().find(|name| !names::may_be_asked_for(name)) {
            return Err(JoinRefusal::Name { name: name.clone() });
        }
        // The key must be an uncompressed elliptic curve point, which starts with the byte 4.
        let key =
            hex::decode(&self.key).ok().filter(|key| key.len() == KEY && key.first() == Some(&4));
        key.ok_or(JoinRefusal::Form)
    }
}

/// Returns the join port. `named` is the value of `--join-port`, if given. The default is the
/// client port plus 2.
pub fn port(client: u16, named: Option<u16>) -> Option<u16> {
    named.or_else(|| client.checked_add(OFFSET))
}

/// Takes a host's seed URL or client URL, and returns the URL of that host's join port.
pub fn beside(url: &Url, named: Option<u16>) -> Option<Url> {
    let host = if url.host.contains(':') { format!("[{}]", url.host) } else { url.host.clone() };
    let port = port(url.port, named)?;
    Url::parse(FLAG, &format!("https://{host}:{port}"), port).ok()
}

/// Returns the URLs at which this host's join server listens. They equal the client URLs, except
/// for the port.
pub fn urls(addresses: &Addresses, named: Option<u16>) -> Result<Vec<Url>, StartError> {
    let Some(first) = addresses.listen_client.first() else { return Ok(Vec::new()) };
    let value = named.map_or_else(|| format!("for {}", first.text), |port| port.to_string());
    let refuse = |why| StartError::BadUrl { flag: FLAG, url: value.clone(), why };
    let port = port(first.port, named);
    let port = port.ok_or_else(|| {
        refuse(
            "the default join port (client port + 2) exceeds 65535; set another port with \
             --join-port",
        )
    })?;
    let served = addresses.listen_client.iter().chain(&addresses.listen_peer);
    if served.clone().any(|url| url.port == port) {
        return Err(refuse(
            "the join port must differ from the client and peer ports; choose another",
        ));
    }
    let urls = addresses.listen_client.iter().filter_map(|url| beside(url, Some(port)));
    Ok(urls.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn join_port_is_derived_from_the_seed() {
        for (seed, named, want) in [
            ("https://h1:2379", None, Some("https://h1:2381")),
            ("https://[fd00::1]:2379", None, Some("https://[fd00::1]:2381")),
            ("https://h1:2379", Some(7), Some("https://h1:7")),
            ("https://h1:65534", None, None),
        ] {
            let url = Url::parse("--seeds", seed, 2379).unwrap();
            assert_eq!(beside(&url, named).map(|u| u.text).as_deref(), want, "{seed}");
        }
    }

    #[test]
    fn host_can_request_only_its_own_certificate() {
        let key = [4; KEY];
        let judged = |host: &str, names: &[&str], key: &[u8]| {
            let names: Vec<String> = names.iter().map(|n| (*n).to_owned()).collect();
            Request::new(None, host, &names, key).judge()
        };
        assert_eq!(judged("h1", &["h1", "10.0.0.1"], &key), Ok(key.to_vec()));
        let name = |name: &str| Err(JoinRefusal::Name { name: name.into() });
        assert_eq!(judged("h1", &["h2.host.quorate"], &key), name("h2.host.quorate"));
        assert_eq!(judged("h1", &["*.example"], &key), name("*.example"));
        assert_eq!(judged("a/b", &[], &key), name("a/b"));
        assert_eq!(judged("h1", &[], &key[1..]), Err(JoinRefusal::Form));
        assert_eq!(judged("h1", &["x"; NAMES + 1], &key), Err(JoinRefusal::Form));
    }
}
