//! A web server for the browser of one user, on this machine.
//!
//! The files of a page are public. Everything else needs the token, which only the page knows: a
//! browser sends the end of a link to no server.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use axum::Router;
use axum::body::Body;
use axum::extract::{Path, Request, State};
use axum::http::{HeaderValue, StatusCode, header};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse as _, Redirect, Response};
use axum::routing::get;
use axum::serve::ListenerExt as _;
use lab::paths::Exit;
use serde_json::json;
use sha2::{Digest as _, Sha256};
use tokio::net::TcpListener;
use tokio::sync::watch;

use crate::address::Address;
use crate::browser;

/// A page expects a line at least this often.
const KEEP_ALIVE: Duration = Duration::from_secs(15);
/// A stream collects the changes of this time before it sends again.
const STREAM_PAUSE: Duration = Duration::from_millis(20);
/// How long a browser may take to start, and to use its ticket.
const TICKET_LIFETIME: Duration = Duration::from_secs(60);
/// Allows only our own files, and forbids turning text into markup. The policy `book` of the tour
/// parses into a document that is never shown, whose attributes `style` are no reason for an error.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; \
    style-src-attr 'unsafe-inline'; connect-src 'self'; img-src data:; frame-src 'self'; \
    base-uri 'none'; form-action 'none'; frame-ancestors 'self'; \
    require-trusted-types-for 'script'; trusted-types book";
const FORBIDDEN: (StatusCode, &str) =
    (StatusCode::FORBIDDEN, "Open the link that the terminal shows.");

/// A server that listens, but does not answer yet.
pub(crate) struct Server {
    listener: TcpListener,
    address: Arc<Address>,
    access: Arc<Access>,
}

/// The secrets of one run of the server.
struct Access {
    /// The path and the query of the first page.
    start: String,
    token: String,
    /// Can be exchanged for the token, once.
    ticket: String,
    is_ticket_used: AtomicBool,
    created: Instant,
}

impl Server {
    /// Listens on the loopback address. Port 0 chooses a free one.
    pub(crate) async fn listen(
        port: u16,
        forwarded: Option<&str>,
        start: &str,
    ) -> anyhow::Result<Server> {
        let listener = TcpListener::bind(("127.0.0.1", port)).await.map_err(|why| {
            let text = format!("cannot listen on port {port}: {why}. Choose another with --port");
            Exit::error(Exit::CONFLICT, text)
        })?;
        let secret = || anyhow::Ok(format!("{:016x}{:016x}", getrandom::u64()?, getrandom::u64()?));
        let access = Arc::new(Access {
            start: start.to_owned(),
            token: secret()?,
            ticket: secret()?,
            is_ticket_used: AtomicBool::new(false),
            created: Instant::now(),
        });
        let address = Arc::new(Address::new(listener.local_addr()?.port(), forwarded)?);
        Ok(Server { listener, address, access })
    }

    /// Prints the link with the token.
    pub(crate) fn print_link(&self, cluster: &str, is_json: bool) {
        let link = |origin| format!("{origin}{}#{}", self.access.start, self.access.token);
        let url = link(self.address.public());
        let local = link(self.address.local());
        if is_json {
            println!(
                "{}",
                json!({"schema": 1, "cluster": cluster, "url": url, "local_url": local})
            );
            return;
        }
        println!("page      {url}");
        // A codespace forwards a port when its local address appears in a terminal.
        if local != url {
            println!("local     {local}");
        }
    }

    pub(crate) fn open_browser(&self) {
        // Other users can read the arguments of the browser. So it gets a link that works once.
        let link = format!("{}/open/{}", self.address.public(), self.access.ticket);
        let access = self.access.clone();
        std::thread::spawn(move || {
            if !browser::open(&link) {
                access.is_ticket_used.store(true, Ordering::SeqCst);
                eprintln!("notice: could not start a browser; open the link yourself");
            }
        });
    }

    /// Answers requests until the process ends. The routes of `private` need the token.
    pub(crate) fn answer(self, public: Router, private: Router) {
        let router = private
            .route_layer(from_fn_with_state(self.access.clone(), check_token))
            .route("/open/{ticket}", get(open).with_state(self.access))
            .merge(public)
            .layer(from_fn_with_state(self.address, guard));
        let listener = self.listener.tap_io(|connection| drop(connection.set_nodelay(true)));
        tokio::spawn(axum::serve(listener, router).into_future());
    }
}

/// Serves files below `prefix`. Each has a path, a media type and a text.
pub(crate) fn files(prefix: &str, files: &[(&str, &'static str, &'static str)]) -> Router {
    let mut router = Router::new();
    for &(path, media, text) in files {
        let file = async move || ([(header::CONTENT_TYPE, media)], text);
        router = router.route(&format!("{prefix}{path}"), get(file));
    }
    router
}

/// Sends the lines of JSON that `news` returns after each change, and empty lines as keep-alives.
/// `news` advances the number that says how much the page has got, which begins as `seen`.
pub(crate) fn stream<T: Send + Sync + 'static>(
    mut value: watch::Receiver<T>,
    seen: u64,
    news: fn(&T, &mut u64) -> String,
) -> Response {
    value.mark_changed();
    let lines =
        futures_util::stream::unfold((value, seen), move |(mut value, mut seen)| async move {
            tokio::time::sleep(STREAM_PAUSE).await;
            if let Ok(Err(_)) = tokio::time::timeout(KEEP_ALIVE, value.changed()).await {
                return None;
            }
            let lines = format!("\n{}", news(&value.borrow_and_update(), &mut seen));
            Some((Ok::<_, !>(lines), (value, seen)))
        });
    ([(header::CONTENT_TYPE, "application/x-ndjson")], Body::from_stream(lines)).into_response()
}

pub(crate) fn json(value: &impl serde::Serialize) -> Response {
    let text = serde_json::to_string(value).unwrap_or_default();
    ([(header::CONTENT_TYPE, "application/json")], text).into_response()
}

/// Compares digests, so that the time of the comparison says nothing about the secret.
fn is_secret(given: &[u8], secret: &str) -> bool {
    Sha256::digest(given) == Sha256::digest(secret)
}

async fn guard(State(address): State<Arc<Address>>, request: Request, next: Next) -> Response {
    let [host, origin] = [header::HOST, header::ORIGIN]
        .map(|name| Some(request.headers().get(name)?.to_str().unwrap_or_default()));
    if !address.allows(host.unwrap_or_default(), origin) {
        return FORBIDDEN.into_response();
    }
    let mut response = next.run(request).await;
    response.headers_mut().extend(
        [
            (header::CONTENT_SECURITY_POLICY, POLICY),
            (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
            (header::CACHE_CONTROL, "no-store"),
        ]
        .map(|(name, value)| (name, HeaderValue::from_static(value))),
    );
    response
}

async fn check_token(State(access): State<Arc<Access>>, request: Request, next: Next) -> Response {
    let given = request.headers().get(header::AUTHORIZATION);
    let given = given.and_then(|value| value.as_bytes().strip_prefix(b"Bearer "));
    if given.is_some_and(|given| is_secret(given, &access.token)) {
        return next.run(request).await;
    }
    FORBIDDEN.into_response()
}

/// Sends the browser to the page. With a wrong or a used ticket, the page asks for the link.
async fn open(State(access): State<Arc<Access>>, Path(given): Path<String>) -> Redirect {
    let is_valid = is_secret(given.as_bytes(), &access.ticket)
        && access.created.elapsed() < TICKET_LIFETIME
        && !access.is_ticket_used.swap(true, Ordering::SeqCst);
    Redirect::to(&format!("{}#{}", access.start, if is_valid { &access.token } else { "" }))
}
