//! Decides where an HTTP request goes: through which proxy, and to which next URL.

use std::net::IpAddr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hyper_util::client::proxy::matcher::Matcher;
use percent_encoding::{CONTROLS, percent_encode};
use ureq::http::Uri;
use ureq::{Proxy, ProxyProtocol};
use url::Url;

/// The proxy variables of the agent.
pub(crate) fn variables() -> Matcher {
    variables_from(|name| std::env::var(name).ok())
}

/// Unlike [`Matcher::from_env`], this takes an empty variable for an unset one, as curl does.
fn variables_from(read: impl Fn(&str) -> Option<String>) -> Matcher {
    let value = |name: &str| {
        let spellings = [read(&name.to_ascii_uppercase()), read(name)];
        spellings.into_iter().flatten().find(|value| !value.is_empty()).unwrap_or_default()
    };
    // The library would drop `host:3128/`, because a path needs a scheme.
    let url = |name: &str| value(name).trim_end_matches('/').to_owned();
    Matcher::builder()
        .all(url("all_proxy"))
        .http(url("http_proxy"))
        .https(url("https_proxy"))
        .no(value("no_proxy"))
        .build_lossy()
}

/// The proxy that the variables name for a URL. The host's own loopback addresses have none.
pub(crate) fn proxy(url: &Uri, variables: &Matcher) -> Option<Proxy> {
    let host = url.host()?.trim_matches(['[', ']']).trim_end_matches('.').to_ascii_lowercase();
    let is_loopback = host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback());
    if is_loopback || host.rsplit('.').next() == Some("localhost") {
        return None;
    }

    let chosen = variables.intercept(url)?;
    let (scheme, host, port) = origin(chosen.uri())?;
    let protocol = if scheme == "https" { ProxyProtocol::Https } else { ProxyProtocol::Http };
    let mut proxy = Proxy::builder(protocol).host(&host).port(port);
    // One library gives only the finished header, and the other takes only its parts.
    if let Some(header) = chosen.basic_auth() {
        let login = STANDARD.decode(header.as_bytes().strip_prefix(b"Basic ")?).ok()?;
        let (user, password) = str::from_utf8(&login).ok()?.split_once(':')?;
        proxy = proxy.username(user).password(password);
    }
    proxy.build().ok()
}

/// Names a proxy in a message, without its login.
pub(crate) fn mention(proxy: &Proxy) -> String {
    format!("the proxy {}:{}", proxy.host(), proxy.port())
}

/// The URL that a redirect from `base` leads to. It gets the user and password of the `first` URL
/// only if it has the same scheme, host and port.
pub(super) fn redirected(first: &Uri, base: &Uri, location: &[u8]) -> Option<Uri> {
    let [first, base] = [first, base].map(|url| Url::parse(&url.to_string()).ok());
    let location = percent_encode(location.trim_ascii(), CONTROLS).to_string();
    let (first, mut next) = (first?, base?.join(&location).ok()?);
    if next.origin() == first.origin() && !next.authority().contains('@') {
        next.set_username(first.username()).ok()?;
        next.set_password(first.password()).ok()?;
    }
    next.set_fragment(None);
    next.as_str().parse().ok().filter(|next| origin(next).is_some())
}

/// The scheme, the host and the port.
pub(crate) fn origin(url: &Uri) -> Option<(&str, String, u16)> {
    let (scheme, usual) =
        [("http", 80), ("https", 443)].into_iter().find(|it| url.scheme_str() == Some(it.0))?;
    Some((scheme, url.host()?.to_ascii_lowercase(), url.port_u16().unwrap_or(usual)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proxy_is_used_except_for_loopback_and_no_proxy() {
        let variables = Matcher::builder().http("p:3128").no("a.test, 10.1.0.0/16").build_lossy();
        for (url, has_proxy) in [
            ("http://ba.test", true),
            ("http://10.2.2.3", true),
            ("http://b.A.test", false),
            ("http://10.1.2.3", false),
            ("http://127.0.0.2", false),
            ("http://[::1]", false),
            ("http://LocalHost:8", false),
        ] {
            let found = proxy(&url.parse().unwrap(), &variables).as_ref().map(mention);
            assert_eq!(found.as_deref(), has_proxy.then_some("the proxy p:3128"), "{url}");
        }
    }

    #[test]
    fn empty_variable_hides_no_other_spelling() {
        let variables = variables_from(|name| match name {
            "HTTP_PROXY" | "NO_PROXY" => Some(String::new()),
            "http_proxy" => Some("p:3128/".to_owned()),
            "no_proxy" => Some("b.test".to_owned()),
            _ => None,
        });
        let chosen = |url: &str| proxy(&url.parse().unwrap(), &variables).as_ref().map(mention);
        assert_eq!(chosen("http://a.test").as_deref(), Some("the proxy p:3128"));
        assert_eq!(chosen("http://b.test"), None);
    }

    #[test]
    fn proxy_keeps_its_login() {
        let variables = Matcher::builder().all("http://me:p%40w:d@p/").build_lossy();
        let found = proxy(&"https://a.test".parse().unwrap(), &variables).unwrap();
        assert_eq!((found.username(), found.password()), (Some("me"), Some("p@w:d")));
        assert_eq!(mention(&found), "the proxy p:80");
    }

    #[test]
    fn password_follows_a_redirect_only_to_its_own_server() {
        let first: Uri = "http://u:p@a/x/y?q".parse().unwrap();
        for (location, next) in [
            ("../z z?r#f", "http://u:p@a/z%20z?r"),
            ("http://A:80/z", "http://u:p@a/z"),
            ("//b/z", "http://b/z"),
            ("http://a:81", "http://a:81/"),
            ("https://a/z", "https://a/z"),
            ("ftp://a/z", ""),
        ] {
            let found = redirected(&first, &first, location.as_bytes());
            assert_eq!(found.map(|url| url.to_string()).unwrap_or_default(), next);
        }
    }
}
