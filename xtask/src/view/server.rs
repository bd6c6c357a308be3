//! Serves the page, its steps and its buttons.
//!
//! The files of the page are public. Everything else needs the token, which only the page knows: a
//! browser sends the end of a link to no server.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use axum::Router;
use axum::body::Body;
use axum::extract::{DefaultBodyLimit, Path, RawQuery, Request, State};
use axum::http::{HeaderValue, StatusCode, header};
use axum::middleware::{Next, from_fn, from_fn_with_state};
use axum::response::{IntoResponse as _, Redirect, Response};
use axum::routing::{get, post};
use lab::engine::Engine;
use lab::view::{FILES, History};
use serde_json::Value;
use sha2::{Digest as _, Sha256};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot, watch};

/// The page expects a line at least this often.
const KEEP_ALIVE: Duration = Duration::from_secs(15);
/// How long a browser may take to start, and to use its ticket.
const TICKET_LIFETIME: Duration = Duration::from_secs(60);
/// A request has only a word and the name of a node.
const BODY_MAX: usize = 1_024;
/// Allows only the page's own files, and forbids turning text into markup.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; \
    connect-src 'self'; img-src data:; base-uri 'none'; form-action 'none'; \
    frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'";

/// The secrets of one run of the server.
pub(super) struct Access {
    pub(super) token: String,
    /// Can be exchanged for the token, once.
    pub(super) ticket: String,
    pub(super) is_ticket_used: Arc<AtomicBool>,
    created: Instant,
}

impl Access {
    pub(super) fn new() -> anyhow::Result<Access> {
        let secret = || anyhow::Ok(format!("{:016x}{:016x}", getrandom::u64()?, getrandom::u64()?));
        let (is_ticket_used, created) = (Arc::default(), Instant::now());
        Ok(Access { token: secret()?, ticket: secret()?, is_ticket_used, created })
    }
}

/// A click on a button.
pub(super) struct Click {
    pub(super) word: String,
    pub(super) node: String,
    pub(super) answer: Answer,
}

/// Gets the message of a command, which is empty after a success, or the reason why none has run.
pub(super) type Answer = oneshot::Sender<Result<String, &'static str>>;

struct Server {
    engine: Engine,
    cluster: String,
    access: Access,
    history: watch::Receiver<History>,
    clicks: mpsc::Sender<Click>,
}

/// Answers requests until the process ends.
pub(super) async fn serve(
    listener: TcpListener,
    engine: Engine,
    cluster: String,
    access: Access,
    history: watch::Receiver<History>,
    clicks: mpsc::Sender<Click>,
) -> std::io::Result<()> {
    let server = Arc::new(Server { engine, cluster, access, history, clicks });
    let mut router = Router::new()
        .route("/steps", get(steps))
        .route("/host/{name}", get(host))
        .route("/act", post(act))
        .route_layer(from_fn_with_state(server.clone(), check_token))
        .route("/open/{ticket}", get(open));
    for (path, media, text) in FILES {
        router = router.route(path, get(async move || ([(header::CONTENT_TYPE, media)], text)));
    }
    let router = router.layer(DefaultBodyLimit::max(BODY_MAX)).layer(from_fn(guard));
    axum::serve(listener, router.with_state(server)).await
}

/// Compares digests, so that the time of the comparison says nothing about the secret.
fn is_secret(given: &[u8], secret: &str) -> bool {
    Sha256::digest(given) == Sha256::digest(secret)
}

/// Rejects other names of this machine. Another site could point its own name at it.
async fn guard(request: Request, next: Next) -> Response {
    let host = request.headers().get(header::HOST).and_then(|host| host.to_str().ok());
    let name = host.and_then(|host| host.split(':').next());
    if !matches!(name, Some("127.0.0.1" | "localhost")) {
        return (StatusCode::FORBIDDEN, "Open the link that the terminal shows.").into_response();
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

async fn check_token(State(server): State<Arc<Server>>, request: Request, next: Next) -> Response {
    let given = request.headers().get(header::AUTHORIZATION);
    let given = given.and_then(|value| value.as_bytes().strip_prefix(b"Bearer "));
    if given.is_some_and(|given| is_secret(given, &server.access.token)) {
        return next.run(request).await;
    }
    (StatusCode::FORBIDDEN, "Open the link that the terminal shows.").into_response()
}

/// Sends the browser to the page. With a wrong or a used ticket, the page asks for the link.
async fn open(State(server): State<Arc<Server>>, Path(given): Path<String>) -> Redirect {
    let Access { token, ticket, is_ticket_used, created } = &server.access;
    let is_valid = is_secret(given.as_bytes(), ticket)
        && created.elapsed() < TICKET_LIFETIME
        && !is_ticket_used.swap(true, Ordering::SeqCst);
    Redirect::to(&format!("/#{}", if is_valid { token } else { "" }))
}

/// Sends one line of JSON for each step after `?after=N`, and an empty line as a keep-alive.
async fn steps(State(server): State<Arc<Server>>, RawQuery(query): RawQuery) -> Response {
    let after = query.and_then(|query| query.strip_prefix("after=")?.parse().ok()).unwrap_or(0);
    let mut history = server.history.clone();
    history.mark_changed();
    let lines = futures_util::stream::unfold((history, after), async |(mut history, mut last)| {
        if let Ok(Err(_)) = tokio::time::timeout(KEEP_ALIVE, history.changed()).await {
            return None;
        }
        let mut lines = String::from("\n");
        for step in history.borrow_and_update().after(last) {
            lines.extend([serde_json::to_string(step).ok()?.as_str(), "\n"]);
            last = step.n;
        }
        Some((Ok::<_, Infallible>(lines), (history, last)))
    });
    ([(header::CONTENT_TYPE, "application/x-ndjson")], Body::from_stream(lines)).into_response()
}

/// Sends the details of one host.
async fn host(State(server): State<Arc<Server>>, Path(name): Path<String>) -> Response {
    let details = lab::view::details(&server.engine, &server.cluster, &name).await;
    let body = serde_json::json!(details).to_string();
    ([(header::CONTENT_TYPE, "application/json")], body).into_response()
}

/// Runs the command of a button. The answer is empty, or says why the command has failed.
async fn act(State(server): State<Arc<Server>>, body: String) -> Response {
    let request: Value = serde_json::from_str(&body).unwrap_or_default();
    let [word, node] = ["word", "node"].map(|key| request[key].as_str().unwrap_or_default().into());
    let (answer, message) = oneshot::channel();
    drop(server.clicks.send(Click { word, node, answer }).await);
    let message = message.await.unwrap_or(Err("The toolkit has stopped."));
    message.map_err(|why| (StatusCode::CONFLICT, why)).into_response()
}
