//! Decides where an HTTP request goes: through which proxy, and to which next URL.

use std::net::IpAddr;

use percent_encoding::{AsciiSet, CONTROLS, percent_encode};
use ureq::http::Uri;
use ureq::{Proxy, ProxyProtocol};

/// What a server may leave unencoded in a redirect.
const UNSAFE: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'<').add(b'>').add(b'`');

/// The proxy for a URL, with the name of its variable. As in curl, the variable of the URL's scheme
/// comes first, and then `all_proxy`. The variable of the other scheme is the last choice.
pub(crate) fn proxy(
    url: &Uri,
    variable: impl Fn(&str) -> Option<String>,
) -> Option<(String, Proxy)> {
    let host = url.host()?.trim_matches(['[', ']']).trim_end_matches('.').to_ascii_lowercase();
    let exempt = ["no_proxy", "NO_PROXY"].map(|name| variable(name).unwrap_or_default()).join(",");
    let exempt = format!("localhost,127.0.0.0/8,::1,{}", exempt.to_ascii_lowercase());
    if exempt.split([',', ' ', '\t']).any(|pattern| covers(pattern, &host)) {
        return None;
    }
    let mut names = ["http_proxy", "all_proxy", "https_proxy"];
    if url.scheme_str() == Some("https") {
        names.reverse();
    }
    names.into_iter().flat_map(|name| [name.to_owned(), name.to_uppercase()]).find_map(|name| {
        let value = variable(&name).filter(|value| !value.trim().is_empty())?;
        // Without a scheme, the library rejects a final slash, which curl accepts.
        let scheme = if value.contains("://") { "" } else { "http://" };
        let proxy = Proxy::new(&format!("{scheme}{}", value.trim())).ok()?;
        matches!(proxy.protocol(), ProxyProtocol::Http | ProxyProtocol::Https)
            .then_some((name, proxy))
    })
}

/// Whether an entry of `no_proxy` names the host, its domain or its network.
fn covers(pattern: &str, host: &str) -> bool {
    let (network, prefix) = pattern.split_once('/').unwrap_or((pattern, ""));
    let (common, bits) = match (network.trim_matches(['[', ']']).parse(), host.parse()) {
        (Ok(IpAddr::V4(a)), Ok(IpAddr::V4(b))) => ((a.to_bits() ^ b.to_bits()).leading_zeros(), 32),
        (Ok(IpAddr::V6(a)), Ok(IpAddr::V6(b))) => {
            ((a.to_bits() ^ b.to_bits()).leading_zeros(), 128)
        }
        _ if let Some(end) = pattern.strip_prefix('*') => return host.ends_with(end),
        _ if let Some(start) = pattern.strip_suffix('*') => return host.starts_with(start),
        (_, Ok(_)) => return false,
        _ => return format!(".{host}").ends_with(&format!(".{}", pattern.trim_matches('.'))),
    };
    common >= prefix.parse().unwrap_or(bits)
}

/// The URL that a redirect from `base` leads to (RFC 3986, 5.2). It gets the user and password of
/// the `first` URL only if it has the same scheme, host and port.
pub(super) fn redirected(first: &Uri, base: &Uri, location: &[u8]) -> Option<Uri> {
    let location = location.trim_ascii().split(|byte| *byte == b'#').next()?;
    let location = percent_encode(location, UNSAFE).to_string();
    let scheme = base.scheme_str()?;
    let root = format!("{scheme}://{}", base.authority()?);
    let start = match location.as_bytes() {
        _ if location.split(['/', '?']).next()?.ends_with(':') => String::new(),
        [b'/', b'/', ..] => format!("{scheme}:"),
        [b'/', ..] => root,
        [] | [b'?', ..] => root + base.path(),
        _ => root + &base.path()[..=base.path().rfind('/')?],
    };
    let next: Uri = (start + &location).parse().ok()?;
    let mut segments = Vec::new();
    for segment in next.path().split('/').skip(1).filter(|segment| *segment != ".") {
        if segment == ".." {
            segments.truncate(segments.len().saturating_sub(1))
        } else {
            segments.push(segment)
        }
    }
    let inherits = origin(&next)? == origin(first)? && !next.authority()?.as_str().contains('@');
    let authority = if inherits { first.authority() } else { next.authority() }?;
    let query = next.query().map(|query| format!("?{query}")).unwrap_or_default();
    format!("{}://{authority}/{}{query}", next.scheme_str()?, segments.join("/")).parse().ok()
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
    fn variables_choose_the_proxy_as_in_curl() {
        for (url, variables, chosen) in [
            ("http://a.test", "http_proxy=p;https_proxy=p;ALL_PROXY=p", "http_proxy"),
            ("http://a.test", "http_proxy=me:pw@p:3128/", "http_proxy"),
            ("http://a.test", "http_proxy=;all_proxy=p", "all_proxy"),
            ("https://a.test", "HTTP_PROXY=p", "HTTP_PROXY"),
            ("http://b.A.test.", "http_proxy=p;no_proxy=x, a.test", ""),
            ("http://a.test", "http_proxy=p;NO_PROXY=.a.test", ""),
            ("http://ba.test", "http_proxy=p;no_proxy=a.test,", "http_proxy"),
            ("http://10.1.2.3", "http_proxy=p;no_proxy=10.1.0.0/16", ""),
            ("http://10.2.2.3", "http_proxy=p;no_proxy=10.1.0.0/16,2.3", "http_proxy"),
            ("http://[fd00::1]", "http_proxy=p;no_proxy=fd00::/8", ""),
            ("http://127.0.0.2", "http_proxy=p", ""),
            ("http://a.test", "all_proxy=socks5://p", ""),
        ] {
            let variable = |name: &str| {
                variables.split(';').find_map(|it| Some(it.strip_prefix(name)?[1..].to_owned()))
            };
            let found = proxy(&url.parse().unwrap(), variable).map(|(name, _)| name);
            assert_eq!(found.unwrap_or_default(), chosen, "{url} {variables}");
        }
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
