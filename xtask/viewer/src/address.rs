//! The addresses at which a browser may reach the server: this machine's loopback address, and at
//! most one that forwards to it.

use lab::paths::Exit;
use url::{Position, Url};

/// Where the pages are.
pub(crate) struct Address {
    port: u16,
    forwarded: Option<Url>,
}

impl Address {
    /// `flag` is the value of `--forwarded-url`. Without it, a codespace names its own address.
    pub(crate) fn new(port: u16, flag: Option<&str>) -> anyhow::Result<Address> {
        let forwarded = flag.map(str::to_owned).or_else(|| of_codespace(port));
        Ok(Address { port, forwarded: forwarded.as_deref().map(parse).transpose()? })
    }

    /// The start of a link for a browser on this machine.
    pub(crate) fn local(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    /// The start of a link for the reader's browser.
    pub(crate) fn public(&self) -> String {
        match &self.forwarded {
            Some(url) => url.origin().ascii_serialization(),
            None => self.local(),
        }
    }

    /// Judges the headers `Host` and `Origin`. Rejects other names of this machine, because another
    /// site could point its own name at it, and requests from other sites.
    pub(crate) fn allows(&self, host: &str, origin: Option<&str>) -> bool {
        let is_forwarded = |url: &Url| url[Position::BeforeHost..Position::AfterPort] == *host;
        // A tunnel may change the port and the scheme. A proxy may replace either header with the
        // local address; that of Codespaces does so.
        let local_host = match host.split(':').next() {
            Some(name) if is_loopback(name) => host.to_owned(),
            _ if self.forwarded.as_ref().is_some_and(is_forwarded) => {
                format!("localhost:{}", self.port)
            }
            _ => return false,
        };
        let Some(origin) = origin else { return true };
        if self.forwarded.is_some() && origin == self.public() {
            return true;
        }
        ["http", "https"].iter().any(|scheme| origin == format!("{scheme}://{local_host}"))
    }
}

/// Whether a name can only mean this machine. No site can own a name below `localhost`.
pub(crate) fn is_loopback(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    name == "127.0.0.1" || name == "localhost" || name.ends_with(".localhost")
}

fn of_codespace(port: u16) -> Option<String> {
    let variable = |name| std::env::var(name).ok().filter(|value| !value.is_empty());
    let name = variable("CODESPACE_NAME")?;
    let domain = variable("GITHUB_CODESPACES_PORT_FORWARDING_DOMAIN")?;
    Some(format!("https://{name}-{port}.{domain}"))
}

fn parse(text: &str) -> anyhow::Result<Url> {
    let is_origin = |url: &Url| {
        ["http", "https"].contains(&url.scheme())
            && url.as_str() == url.origin().ascii_serialization() + "/"
    };
    Url::parse(text).ok().filter(is_origin).ok_or_else(|| {
        let next = "pass --forwarded-url with one like https://tour.example.org, without a path";
        Exit::error(Exit::USAGE, format!("cannot use the forwarded address {text:?}; {next}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_named_address_is_allowed_beside_loopback() {
        let forwarded = Address::new(80, Some("https://Tour.test:443/")).unwrap();
        let local = Address { port: 80, forwarded: None };
        for (host, origin, wanted) in [
            ("localhost:9", Some("https://localhost:9"), [true, true]),
            ("shop.localhost:9", Some("http://shop.localhost:9"), [true, true]),
            ("localhost.other.test", None, [false, false]),
            ("shoplocalhost", None, [false, false]),
            ("tour.test", None, [true, false]),
            ("tour.test", Some("https://tour.test"), [true, false]),
            ("tour.test", Some("http://localhost:80"), [true, false]),
            ("localhost:80", Some("https://tour.test"), [true, false]),
            ("tour.test", Some("http://tour.test"), [false, false]),
            ("tour.test", Some("https://other.test"), [false, false]),
            ("localhost:80", Some("http://localhost:81"), [false, false]),
            ("tour.test.other.test", None, [false, false]),
        ] {
            let found = [&forwarded, &local].map(|address| address.allows(host, origin));
            assert_eq!(found, wanted, "{host} {origin:?}");
        }
    }

    #[test]
    fn forwarded_address_has_only_a_scheme_and_a_host() {
        for text in ["", "tour.test:80", "ftp://a.test", "https://a.test/b", "https://me@a.test"] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
