//! A URL of an agent or of etcd: scheme, host and port.

use std::net::IpAddr;

use hyper::http::uri::Authority;

use crate::StartError;

/// A parsed URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Url {
    /// The URL without a trailing slash. `http://` is added if the URL was typed without a scheme.
    pub text: String,
    /// A host name or an IP address. IPv6 addresses have no brackets here.
    pub host: String,
    /// The port.
    pub port: u16,
    /// Whether the scheme is `https`.
    pub tls: bool,
}

impl Url {
    /// Parses `text`. The parameter `flag` names the option that supplied `text`, for error
    /// messages. If `text` has no port, `default_port` is used.
    pub fn parse(flag: &'static str, text: &str, default_port: u16) -> Result<Url, StartError> {
        let bad = |why| StartError::BadUrl { flag, url: text.into(), why };
        let (tls, rest) = match text.split_once("://") {
            Some(("http", rest)) => (false, rest),
            Some(("https", rest)) => (true, rest),
            Some(_) => return Err(bad("only http and https are supported")),
            None => (false, text),
        };
        let rest = rest.trim_suffix('/');
        if rest.contains(['/', '?', '#', '@', ',']) || rest.contains(char::is_whitespace) {
            return Err(bad("expected only a scheme, a host and a port, such as http://h1:2379"));
        }
        if rest.is_empty() || rest.starts_with(':') {
            return Err(bad("the host is missing"));
        }
        let authority: Authority = rest.parse().map_err(|_| bad("the host is not valid"))?;
        let shown = authority.host();
        let port = match authority.port_u16() {
            Some(port) => port,
            None if shown == rest => default_port,
            None => return Err(bad("the port is not a number")),
        };
        if port == 0 {
            return Err(bad("port 0 cannot be advertised"));
        }
        let host = shown.trim_matches(['[', ']']);
        let scheme = if tls { "https" } else { "http" };
        Ok(Url { text: format!("{scheme}://{shown}:{port}"), host: host.into(), port, tls })
    }

    /// The host as an IP address, if it is one. `localhost` counts as 127.0.0.1.
    pub fn address(&self) -> Option<IpAddr> {
        if self.host == "localhost" {
            return Some(IpAddr::from([127, 0, 0, 1]));
        }
        self.host.parse().ok()
    }

    /// Whether only this machine can reach the URL.
    pub fn is_loopback(&self) -> bool {
        self.address().is_some_and(|a| a.is_loopback())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_split_into_host_and_port() {
        for (text, want) in [
            ("http://127.0.0.1:2381", Some(("127.0.0.1", 2381, "http://127.0.0.1:2381"))),
            ("h1", Some(("h1", 2379, "http://h1:2379"))),
            ("http://h1/", Some(("h1", 2379, "http://h1:2379"))),
            ("[::1]:5", Some(("::1", 5, "http://[::1]:5"))),
            ("https://h1:1", Some(("h1", 1, "https://h1:1"))),
            ("[fe80::1%eth0]", Some(("fe80::1%eth0", 2379, "http://[fe80::1%eth0]:2379"))),
            ("my_host:5", Some(("my_host", 5, "http://my_host:5"))),
            ("fd00::1", None),
            ("[::1]x", None),
            ("ftp://h1", None),
            ("http://h1:x", None),
            ("http://h1:99999", None),
            ("http://:1", None),
            ("http://h1:0", None),
            ("http://h1:1/path", None),
            ("", None),
        ] {
            let got = Url::parse("--seeds", text, 2379).ok();
            let got = got.as_ref().map(|u| (u.host.as_str(), u.port, u.text.as_str()));
            assert_eq!(got, want, "{text:?}");
        }
    }
}
