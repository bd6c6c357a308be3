//! Tests the requests of a probe against servers and proxies on loopback.

use std::io::{BufRead as _, BufReader, Write};
use std::net::{SocketAddr, TcpListener};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::signature::{Ed25519KeyPair, KeyPair as _};
use tokio_rustls::rustls::pki_types::PrivateKeyDer;
use tokio_rustls::rustls::sign::{CertifiedKey, SingleCertAndKey};
use tokio_rustls::rustls::version::{TLS12, TLS13};
use tokio_rustls::rustls::{ServerConfig, ServerConnection, StreamOwned, SupportedProtocolVersion};
use yasna::models::{ObjectIdentifier, UTCTime};

use super::*;
use crate::kind::test_run::build_values;
use crate::shared::http::request::crypto_provider;
use quorate_base::spec::{Fields, Value};

const OK: &str = "200 OK\r\n\r\n";
/// Only a test that fails waits so long.
const LIMIT: Duration = Duration::from_secs(60);
const ED25519: &[&[u64]] = &[&[1, 3, 101, 112]];

fn answer(mut stream: impl Read + Write, answer: &str) -> String {
    let lines = BufReader::new(&mut stream).lines().map_while(Result::ok);
    let request = Vec::from_iter(lines.take_while(|line| !line.is_empty())).join("\n");
    drop(stream.write_all(format!("HTTP/1.0 {answer}").as_bytes()).and(stream.flush()));
    request
}

/// Gives these answers, one for each connection. The receiver gets the requests.
fn server(answers: &[&str]) -> (SocketAddr, mpsc::Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let answers = Vec::from_iter(answers.iter().map(|text| (*text).to_owned()));
    let (sender, requests) = mpsc::channel();
    std::thread::spawn(move || {
        for (text, stream) in answers.iter().zip(listener.incoming()) {
            drop(sender.send(answer(stream.unwrap(), text)));
        }
    });
    (address, requests)
}

/// An address that refuses connections. The socket keeps other tests from taking its port.
fn closed_port() -> (SocketAddr, tokio::net::TcpSocket) {
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    (socket.local_addr().unwrap(), socket)
}

fn redirect(target: &str) -> String {
    format!("301 Moved\r\nLocation: {target}\r\n\r\n")
}

fn headers(pairs: &[(&str, &str)]) -> (&'static str, Value) {
    let entry =
        |(name, value): &(&str, &str)| ((*name).to_owned(), Value::Str((*value).to_owned()));
    ("headers", Value::Map(pairs.iter().map(entry).collect()))
}

fn fetch(url: &str, proxy: Option<SocketAddr>, fields: &[(&str, Value)]) -> Result<(), Unready> {
    let fields: Fields =
        fields.iter().map(|(key, value)| ((*key).to_owned(), value.clone())).collect();
    let page = Page::read(url, &mut Reader::new(&fields)).unwrap();
    let choose_proxy =
        Arc::new(move |_: &Uri, _| Some(Proxy::new(&format!("http://{}", proxy?)).unwrap()));
    page.fetch(&HttpClient { choose_proxy, ..HttpClient::new() }, LIMIT, &mpsc::channel().0)
}

#[test]
fn headers_reach_only_the_server_in_the_url() {
    let (other, to_other) = server(&[OK]);
    let (own, to_own) =
        server(&[&redirect("http://shop.invalid/login"), &redirect(&format!("http://{other}/"))]);
    let given = headers(&[("Host", "shop.invalid"), ("X-Token", "sesame\n")]);
    fetch(&format!("http://{own}/"), None, &[given]).unwrap();

    for path in ["/", "/login"] {
        let request = to_own.recv().unwrap();
        for part in [&format!("GET {path} "), "host: shop.invalid", "x-token: sesame"] {
            assert_eq!(request.matches(part).count(), 1, "{request}");
        }
    }
    let request = to_other.recv().unwrap();
    assert!(!request.contains("shop") && !request.contains("sesame"), "{request}");
}

#[test]
fn answer_does_not_give_a_header_away() {
    let (address, _requests) = server(&["401 No\r\n\r\nbad token sesame"]);
    let given = headers(&[("Authorization", "Bearer sesame")]);
    let why = fetch(&format!("http://{address}/"), None, &[given]).unwrap_err();
    assert_eq!(why.to_string(), "the server answered with status 401: bad token …");
}

#[test]
fn wrong_headers_are_refused_without_their_values() {
    for pairs in [
        &[("X Token", "sesame")][..],
        &[("X-Token", "sesame\r\nHost: other")],
        &[("Host", "http://sesame/")],
        &[("Content-Length", "1")],
        &[("Host", "sesame"), ("host", "sesame")],
    ] {
        let fields = [("url", Value::Str("http://127.0.0.1/".to_owned())), headers(pairs)];
        let errors = build_values("probe", "p", &fields).unwrap_err();
        assert_eq!(Vec::from_iter(errors.iter().map(|error| error.field)), [Some("headers")]);
        assert!(!format!("{errors:?}").contains("sesame"), "{errors:?}");
    }
}

#[test]
fn failure_after_a_redirect_names_the_other_server() {
    let (dead, _socket) = closed_port();
    let (sick, _requests) = server(&["503 Down\r\n\r\n"]);
    for (other, cause, shows_absence) in
        [(dead, "connection refused", false), (sick, "the server answered with status 503", true)]
    {
        let (own, _requests) = server(&[&redirect(&format!("http://{other}/"))]);
        let why = fetch(&format!("http://{own}/"), None, &[]).unwrap_err();

        let text = why.to_string();
        assert!(text.starts_with(&format!("after a redirect to {other}: {cause}")), "{text}");
        assert!(text.ends_with("set `status: 301`"), "{text}");
        assert_eq!(why.shows_absence(), shows_absence, "{text}");
    }
}

#[test]
fn server_is_asked_directly_if_the_proxy_is_dead() {
    let (proxy, _socket) = closed_port();
    let (address, _requests) = server(&[OK]);
    fetch(&format!("http://{address}/"), Some(proxy), &[]).unwrap();
}

#[test]
fn proxy_gets_no_chance_to_replace_the_host_header() {
    let (proxy, to_proxy) = server(&["403 No tunnel\r\n\r\n"]);
    let (address, to_server) = server(&[OK]);
    let site = headers(&[("Host", "shop.invalid")]);
    fetch(&format!("http://{address}/"), Some(proxy), &[site]).unwrap();

    assert!(to_proxy.recv().unwrap().starts_with(&format!("CONNECT {address} ")));
    assert!(to_server.recv().unwrap().contains("host: shop.invalid"));
}

#[test]
fn only_a_working_proxy_shows_that_a_server_is_absent() {
    let (address, _socket) = closed_port();
    for scheme in ["http", "https"] {
        for (answer, shows_absence) in
            [(None, false), (Some("407 Who\r\n\r\n"), false), (Some("503 Down\r\n\r\n"), true)]
        {
            let proxy = answer.map_or(address, |answer| server(&[answer]).0);
            let why = fetch(&format!("{scheme}://{address}/"), Some(proxy), &[]).unwrap_err();
            assert!(why.to_string().contains(&format!("the proxy {proxy}")), "{why}");
            assert_eq!(why.shows_absence(), shows_absence, "{scheme}: {why}");
        }
    }
}

/// A new private key, and its public key.
fn new_key() -> (PrivateKeyDer<'static>, Vec<u8>) {
    let private = Ed25519KeyPair::generate_pkcs8(&ring::rand::SystemRandom::new()).unwrap();
    let pair = Ed25519KeyPair::from_pkcs8(private.as_ref()).unwrap();
    (PrivateKeyDer::Pkcs8(private.as_ref().to_vec().into()), pair.public_key().as_ref().to_vec())
}

/// A certificate of version 1, without a signature. `year` has two digits, and ends its validity.
fn old_certificate(algorithm: &[&[u64]], key: &[u8], year: &str) -> Vec<u8> {
    let empty = [0x30, 0];
    let time = |year| UTCTime::parse(format!("{year}0101000000Z").as_bytes()).unwrap();
    let key = yasna::construct_der(|writer| {
        writer.write_sequence(|parts| {
            parts.next().write_sequence(|ids| {
                for id in algorithm {
                    ids.next().write_oid(&ObjectIdentifier::from_slice(id));
                }
            });
            parts.next().write_bitvec_bytes(key, key.len() * 8);
        });
    });

    yasna::construct_der(|writer| {
        writer.write_sequence(|certificate| {
            certificate.next().write_sequence(|signed| {
                signed.next().write_u8(1);
                signed.next().write_der(&empty);
                signed.next().write_der(&empty);
                signed.next().write_sequence(|dates| {
                    dates.next().write_utctime(&time("20"));
                    dates.next().write_utctime(&time(year));
                });
                signed.next().write_der(&empty);
                signed.next().write_der(&key);
            });
            certificate.next().write_der(&empty);
            certificate.next().write_bitvec_bytes(&[0], 8);
        });
    })
}

/// Lets a probe that trusts `certificate` ask a server that presents it, and signs with `key`.
fn ask_pinned(
    certificate: &[u8],
    key: PrivateKeyDer<'static>,
    version: &'static SupportedProtocolVersion,
) -> Result<(), String> {
    let key = crypto_provider().key_provider.load_private_key(key).unwrap();
    let identity = CertifiedKey::new(vec![certificate.to_vec().into()], key);
    let config = ServerConfig::builder_with_provider(crypto_provider())
        .with_protocol_versions(&[version])
        .unwrap()
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(identity)));
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("https://{}/", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        let session = ServerConnection::new(Arc::new(config)).unwrap();
        answer(StreamOwned::new(session, listener.accept().unwrap().0), OK);
    });

    let file = tempfile::NamedTempFile::new().unwrap();
    let text = STANDARD.encode(certificate);
    let pem = format!("-----BEGIN CERTIFICATE-----\n{text}\n-----END CERTIFICATE-----\n");
    std::fs::write(&file, pem).unwrap();
    let path = Value::Str(file.path().display().to_string());
    fetch(&url, None, &[("certificate", path)]).map_err(|why| why.to_string())
}

#[test]
fn certificate_of_version_1_needs_its_key_and_its_dates() {
    let (private, public) = new_key();
    let current = old_certificate(ED25519, &public, "49");
    for version in [&TLS12, &TLS13] {
        assert_eq!(ask_pinned(&current, private.clone_key(), version), Ok(()));

        let why = ask_pinned(&current, new_key().0, version).unwrap_err();
        assert!(why.contains("signature that cannot be verified"), "{why}");
    }

    let why = ask_pinned(&old_certificate(ED25519, &public, "21"), private, &TLS13).unwrap_err();
    assert!(why.contains("expired on 2021-01-01 00:00 UTC"), "{why}");
}

#[test]
fn key_that_cannot_be_verified_is_named() {
    let curve: &[&[u64]] = &[&[1, 2, 840, 10045, 2, 1], &[1, 3, 132, 0, 35]];
    let rsa: &[&[u64]] = &[&[1, 2, 840, 113_549, 1, 1, 1]];
    for (algorithm, name) in [(curve, "has a P-521 key"), (rsa, "has an RSA key with fewer")] {
        let certificate = old_certificate(algorithm, &[4; 133], "49");
        let why = ask_pinned(&certificate, new_key().0, &TLS13).unwrap_err();
        assert!(why.contains(name) && why.contains("use a key of the type P-256"), "{why}");
    }
}
