//! Sends one request to the join port of a member. The caller decides whether to repeat it.

use std::sync::Arc;
use std::time::Duration;

use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Bytes;
use hyper::client::conn::http1;
use hyper::header::HOST;
use hyper::{Request, StatusCode};
use hyper_util::rt::TokioIo;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout_at};
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::ClientConfig;
use tokio_rustls::rustls::pki_types::ServerName;

use super::probe;
use crate::address::Url;
use crate::tls::TlsError;
use crate::tls::join::JoinRefused;
use quorate_base::task;

/// The time limit for one request, including the time to connect. The member that handles the
/// request needs part of this time to write to the store.
const PATIENCE: Duration = Duration::from_secs(3);
/// The size limit for the body of a request or response. A few certificates must fit.
pub(super) const BODY_MAX: usize = 64 << 10;

/// Why a request failed.
pub(super) enum Failed {
    /// There was no usable answer. A later attempt may succeed.
    Silent(String),
    /// The member rejected the request.
    Refused(TlsError),
}

/// Sends a request to a member's join port, where hosts ask for certificates.
///
/// The last parameter is a pair: the TLS configuration, and a text for error messages. The text
/// says where the trusted CAs come from, for example "the join token".
pub(super) async fn post<T: DeserializeOwned>(
    at: &Url,
    path: &str,
    body: &impl Serialize,
    with: (ClientConfig, &str),
) -> Result<T, Failed> {
    post_within(PATIENCE, at, path, body, with).await
}

async fn post_within<T: DeserializeOwned>(
    patience: Duration,
    at: &Url,
    path: &str,
    body: &impl Serialize,
    with: (ClientConfig, &str),
) -> Result<T, Failed> {
    let deadline = Instant::now() + patience;
    let silent = |why: &str| Failed::Silent(format!("{}: {why}", at.text));
    // Report the two timeouts differently. A connect timeout suggests that the network drops
    // packets. A response timeout suggests that the host is busy.
    let connected = timeout_at(deadline, TcpStream::connect((at.host.as_str(), at.port))).await;
    let connected = connected.map_err(|_| silent("the connection timed out"))?;
    let stream = connected.map_err(|why| silent(&why.to_string()))?;
    let asked = timeout_at(deadline, send(stream, at, path, body, with)).await;
    let (status, bytes) = asked.map_err(|_| silent("the request timed out"))??;
    match status {
        StatusCode::OK => serde_json::from_slice(&bytes).map_err(|_| silent("unexpected answer")),
        StatusCode::SERVICE_UNAVAILABLE => Err(silent("the server cannot answer yet")),
        _ => {
            let JoinRefused { why, revoked } = serde_json::from_slice::<JoinRefused>(&bytes)
                .map_err(|_| silent("unexpected answer"))?;
            Err(Failed::Refused(TlsError::JoinRefused { url: at.text.clone(), why, revoked }))
        }
    }
}

async fn send(
    stream: TcpStream,
    at: &Url,
    path: &str,
    body: &impl Serialize,
    (config, trusted): (ClientConfig, &str),
) -> Result<(StatusCode, Bytes), Failed> {
    let silent = |why: &dyn std::fmt::Display| Failed::Silent(format!("{}: {why}", at.text));
    let name = ServerName::try_from(at.host.clone()).map_err(|why| silent(&why))?;
    let connector = TlsConnector::from(Arc::new(config));
    let stream =
        connector.connect(name, stream).await.map_err(|error| match probe::failed(error) {
            probe::Failed::Tls(error) => Failed::Refused(probe::sentence(at, &error, trusted)),
            _ => silent(&"the connection was closed"),
        })?;
    let (mut sender, connection) =
        http1::handshake(TokioIo::new(stream)).await.map_err(|why| silent(&why))?;
    // Drive the connection in its own task. That task ends after the response, or when `sender` is
    // dropped.
    task::spawn(async { drop(connection.await) });
    let body = serde_json::to_vec(body).map_err(|why| silent(&why))?;
    let request = Request::post(path).header(HOST, at.host.as_str());
    let request = request.body(Full::new(Bytes::from(body))).map_err(|why| silent(&why))?;
    let answer = sender.send_request(request).await.map_err(|why| silent(&why))?;
    let status = answer.status();
    let body = Limited::new(answer.into_body(), BODY_MAX).collect().await;
    let body = body.map_err(|why| silent(&why))?;
    Ok((status, body.to_bytes()))
}

#[cfg(test)]
mod tests {
    use tokio::net::{TcpSocket, TcpStream};
    use tokio::time::timeout;
    use tokio_rustls::rustls::RootCertStore;

    use super::super::check;
    use super::*;

    async fn asked(port: u16) -> String {
        let at = Url::parse("--seeds", &format!("https://127.0.0.1:{port}"), 1).unwrap();
        let config = ClientConfig::builder_with_provider(check::provider())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(RootCertStore::empty())
            .with_no_client_auth();
        let patience = Duration::from_millis(300);
        let answer = post_within::<()>(patience, &at, "/1/x", &"body", (config, "nobody")).await;
        match answer {
            Err(Failed::Silent(why)) => why.replace(&at.text, "it"),
            Err(Failed::Refused(why)) => panic!("{why}"),
            Ok(()) => panic!("it answered"),
        }
    }

    #[tokio::test]
    async fn missing_connection_differs_from_missing_answer() {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        // This listener accepts no connection. The kernel completes the first few handshakes, and
        // drops later packets.
        let silent = socket.listen(1).unwrap();
        let at = silent.local_addr().unwrap();
        assert_eq!(asked(at.port()).await, "it: the request timed out");
        let mut held = Vec::new();
        let moment = Duration::from_millis(300);
        while let Ok(Ok(one)) = timeout(moment, TcpStream::connect(at)).await {
            held.push(one);
        }
        assert_eq!(asked(at.port()).await, "it: the connection timed out");
        drop((held, silent));
        let gone = asked(at.port()).await;
        assert!(gone.contains("refused"), "{gone}");
    }
}
