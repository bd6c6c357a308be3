//! Parses the address after `--prometheus-listen`, and supplies a default if the address is
//! omitted.

use std::ffi::OsString;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

/// The default port.
const PORT: u16 = 9233;

/// The subcommands of `run`. They are never taken as the value of `--prometheus-listen`. For
/// example, `yaml` is the subcommand in `run --prometheus-listen yaml FILE`.
const FRONT_ENDS: [&str; 2] = ["yaml", "empty"];

/// The address for serving metrics if `--prometheus-listen` is given without a value.
pub(super) const DEFAULT_ADDRESS: SocketAddr =
    SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), PORT);

/// Rewrites the command line before clap parses it:
///
/// - Inserts the default address if `--prometheus-listen` has no value. Otherwise clap would take
///   the next word as the address, such as `yaml` in `run --prometheus-listen yaml FILE`.
/// - Replaces `-gf` with `--graphviz-filter`. The short form exists for users of the mgmt tool.
pub(super) fn insert_default_address(args: Vec<OsString>) -> Vec<OsString> {
    let ends = |next: Option<&OsString>| {
        next.and_then(|word| word.to_str()).is_none_or(|word| {
            word.is_empty() || word.starts_with('-') || FRONT_ENDS.contains(&word)
        })
    };
    let mut out: Vec<OsString> = Vec::with_capacity(args.len());
    let mut words = args.into_iter().peekable();
    while let Some(word) = words.next() {
        let bare = word == "--prometheus-listen" && ends(words.peek());
        out.push(if word == "-gf" { "--graphviz-filter".into() } else { word });
        if bare {
            out.push(DEFAULT_ADDRESS.to_string().into());
        }
    }
    out
}

/// Parses `IP:PORT`, `IP` or `:PORT`. The host can be `localhost`.
pub(super) fn parse_address(text: &str) -> Result<SocketAddr, String> {
    let text = text.trim();
    let named = match text.strip_prefix("localhost") {
        Some(rest) if rest.is_empty() || rest.starts_with(':') => format!("127.0.0.1{rest}"),
        _ => text.to_owned(),
    };
    let local = || named.strip_prefix(':').and_then(|port| port.parse().ok());
    let alone = named.trim_start_matches('[').trim_end_matches(']');
    let found = named
        .parse::<SocketAddr>()
        .ok()
        .or_else(|| local().map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port))))
        .or_else(|| alone.parse::<IpAddr>().ok().map(|ip| SocketAddr::from((ip, PORT))));
    found.ok_or_else(|| "expected IP:PORT, IP or :PORT, such as 127.0.0.1:9233".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_can_omit_port_or_host() {
        for (text, expected) in [
            ("127.0.0.1:1234", "127.0.0.1:1234"),
            ("10.0.0.1", "10.0.0.1:9233"),
            (":80", "127.0.0.1:80"),
            ("localhost", "127.0.0.1:9233"),
            ("localhost:1", "127.0.0.1:1"),
            ("[::1]:5", "[::1]:5"),
            ("::1", "[::1]:9233"),
        ] {
            assert_eq!(parse_address(text).map(|found| found.to_string()).as_deref(), Ok(expected));
        }
        for text in ["", "yaml", "127.0.0.1:x", "1.2.3.4:99999", "localhosts"] {
            assert!(parse_address(text).is_err(), "{text}");
        }
    }

    #[test]
    fn metrics_option_without_value_gets_the_default_address() {
        let ask = |line: &str| {
            let words = insert_default_address(line.split(' ').map(OsString::from).collect());
            let words: Vec<String> =
                words.into_iter().map(|word| word.to_string_lossy().into_owned()).collect();
            words.join(" ")
        };
        let put_in = "q run --prometheus-listen 127.0.0.1:9233 yaml f";
        assert_eq!(ask("q run --prometheus-listen yaml f"), put_in);
        assert_eq!(ask(put_in), put_in);
        assert_eq!(
            ask("q run yaml f --prometheus-listen"),
            "q run yaml f --prometheus-listen 127.0.0.1:9233"
        );
        assert_eq!(
            ask("q --prometheus-listen --noop"),
            "q --prometheus-listen 127.0.0.1:9233 --noop"
        );
        assert_eq!(ask("q check f"), "q check f");
    }
}
