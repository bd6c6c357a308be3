//! Passes the HTTP requests of a connection on to a service, and keeps its redirects on the links.
//!
//! Each request must have the `Host` and `Origin` that the dashboard demands. So a foreign page
//! cannot read a service by pointing its own name at this machine. The allowed names are
//! 127.0.0.1, `localhost`, and those like `shop.localhost`. TLS passes unchanged and unchecked.

use axum::body::Body;
use axum::response::{IntoResponse as _, Response};
use hyper::body::Incoming;
use hyper::client::conn::http1::SendRequest;
use hyper::header::{self, HeaderValue};
use hyper::service::service_fn;
use hyper::{Request, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::io::DuplexStream;
use tokio::net::TcpStream;
use tokio::sync::Mutex;
use url::{Position, Url};

use super::{Forwarded, Route};
use crate::address::{self, Address};

/// How many of the first bytes [`is_request`] looks at. A page can choose a long method.
pub(super) const START_BYTES: usize = 8 << 10;
const FORBIDDEN: &str =
    "quorate dev forwards no requests for other host names or from other sites.\n";

/// Whether a connection with these first bytes starts with a method and a path.
pub(super) fn is_request(start: &[u8]) -> bool {
    let method = start.iter().take_while(|byte| byte.is_ascii_graphic()).count();
    // Otherwise, a method that fills the whole start would avoid the checks.
    start[method..].starts_with(b" /") || method + 1 >= START_BYTES
}

/// Answers the requests of a client until it leaves. `service` is a new connection of the route.
pub(super) async fn serve(
    client: TcpStream,
    service: DuplexStream,
    route: Route,
) -> anyhow::Result<()> {
    let proxy = Proxy {
        address: Address::new(client.local_addr()?.port(), None)?,
        sender: Mutex::new(handshake(service).await?),
        route,
    };
    let answer = service_fn(|request| proxy.answer(request));

    let mut server = hyper::server::conn::http1::Builder::new();
    server.half_close(true).preserve_header_case(true).auto_date_header(false);
    Ok(server.serve_connection(TokioIo::new(client), answer).with_upgrades().await?)
}

async fn handshake(service: DuplexStream) -> anyhow::Result<SendRequest<Incoming>> {
    let mut client = hyper::client::conn::http1::Builder::new();
    let (sender, connection) =
        client.preserve_header_case(true).handshake(TokioIo::new(service)).await?;
    tokio::spawn(connection.with_upgrades());
    Ok(sender)
}

struct Proxy {
    address: Address,
    sender: Mutex<SendRequest<Incoming>>,
    route: Route,
}

impl Proxy {
    async fn answer(&self, request: Request<Incoming>) -> Result<Response, !> {
        let header = |name| Some(request.headers().get(name)?.to_str().unwrap_or_default());
        let asked = header(header::HOST).unwrap_or("localhost").to_owned();
        if !self.address.allows(&asked, header(header::ORIGIN)) {
            let close = [(header::CONNECTION, "close")];
            return Ok((StatusCode::FORBIDDEN, close, FORBIDDEN).into_response());
        }

        let host = self.route.node.host.as_str();
        let port = self.route.service.port();
        let mut response = match self.pass_on(request).await {
            Ok(response) => response,
            Err(why) => {
                let text = format!("quorate dev got no answer from {host}:{port}: {why:#}\n");
                return Ok((StatusCode::BAD_GATEWAY, text).into_response());
            }
        };

        if let Some(location) = response.headers_mut().get_mut(header::LOCATION)
            && let Ok(old) = location.to_str()
            && let Some(new) = on_link(old, &asked, (host, port), &self.route.links.borrow())
            && let Ok(new) = HeaderValue::try_from(new)
        {
            *location = new;
        }
        Ok(response)
    }

    async fn pass_on(&self, mut request: Request<Incoming>) -> anyhow::Result<Response> {
        let mut sender = self.sender.lock().await;
        // The service may have closed its connection since the last request.
        if sender.ready().await.is_err() {
            *sender = handshake(self.route.connect().await?).await?;
        }

        let client = hyper::upgrade::on(&mut request);
        let mut response = sender.send_request(request).await?;
        // A WebSocket goes on without HTTP.
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            let service = hyper::upgrade::on(&mut response);
            tokio::spawn(async move {
                let mut client = TokioIo::new(client.await?);
                let mut service = TokioIo::new(service.await?);
                anyhow::Ok(tokio::io::copy_bidirectional(&mut client, &mut service).await?)
            });
        }
        Ok(response.map(Body::new))
    }
}

/// The target of a redirect as this machine reaches it, if it is a forwarded port of a node.
/// `asked` is the `Host` of the request, and `own` has the host and the port that have answered.
fn on_link(location: &str, asked: &str, own: (&str, u16), links: &Forwarded) -> Option<String> {
    let url = Url::parse(location).ok()?;
    let name = url.host_str()?;
    let port = url.port_or_known_default()?;
    let asked_name = asked.split(':').next()?;

    // A service knows its own port, but usually takes its name from the request.
    let is_local = address::is_loopback(name) || name == asked_name;
    let means_own_host = is_local || matches!(name, "0.0.0.0" | "[::]" | "[::1]");
    let ((host, _), link) = links.iter().find(|((host, listening), link)| {
        let is_named = host.eq_ignore_ascii_case(name) || link.address == name;
        *listening == port && if means_own_host { host == own.0 } else { is_named }
    })?;

    let new_name = if is_local { name } else { asked_name };
    // A tunnel to this machine may have given the link another port.
    let authority = if (host.as_str(), port) == own && new_name == asked_name {
        asked.to_owned()
    } else {
        format!("{new_name}:{}", link.local)
    };
    Some(format!("{}://{authority}{}", url.scheme(), &url[Position::BeforePath..]))
}

#[cfg(test)]
mod tests {
    use super::super::Link;
    use super::*;

    #[test]
    fn only_http_is_read_as_requests() {
        for (start, wanted) in [
            ("GET / HTTP/1.1\r\n", true),
            (&"A".repeat(START_BYTES), true),
            ("", false),
            ("SSH-2.0-client\r\n", false),
            ("PRI * HTTP/2.0\r\n", false),
            ("\u{16}\u{3}\u{1} /", false),
        ] {
            assert_eq!(is_request(start.as_bytes()), wanted, "{start}");
        }
    }

    #[test]
    fn redirect_to_a_node_leads_to_its_link() {
        let mut links = Forwarded::new();
        for (host, address, port, local) in [
            ("web_1", "10.91.1.11", 80, 15_001),
            ("web_1", "10.91.1.11", 443, 15_002),
            ("auth", "10.91.1.12", 8080, 15_003),
        ] {
            links.insert((host.to_owned(), port), Link { local, address: address.to_owned() });
        }

        for (location, wanted) in [
            ("http://localhost/docs/?a=%20#b", Some("http://localhost:9/docs/?a=%20#b")),
            ("http://web_1/", Some("http://localhost:9/")),
            ("http://10.91.1.11:80/", Some("http://localhost:9/")),
            ("http://shop.localhost/", Some("http://shop.localhost:15001/")),
            ("https://localhost/a", Some("https://localhost:15002/a")),
            ("http://auth:8080/login", Some("http://localhost:15003/login")),
            ("http://localhost:9/docs/", None),
            ("http://localhost:8080/", None),
            ("http://example.org/", None),
            ("/docs/", None),
        ] {
            let found = on_link(location, "localhost:9", ("web_1", 80), &links);
            assert_eq!(found.as_deref(), wanted, "{location}");
        }
    }
}
