//! The requests of the tour's page. It names a block or a file only by its position, so it cannot
//! choose what runs on this machine.

use std::sync::Arc;

use axum::Router;
use axum::extract::{DefaultBodyLimit, Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use axum::routing::{get, post};
use chapters::commands::tour::protocol::Opened;
use chapters::commands::tour::{Book, NEEDS_ALLOW_SYSTEMD};
use serde_json::json;
use tokio::sync::{mpsc, oneshot, watch};

use super::board::{Board, Refusal, Wish};
use crate::server;

/// The size limit of a request, which has an edited file and its earlier text.
const BODY_MAX: usize = 2 << 20;
const SCRIPT: &str = "text/javascript; charset=utf-8";
const STYLE: &str = "text/css; charset=utf-8";

/// What the routes read, and where they send wishes.
pub(super) struct Site {
    pub(super) book: Arc<Book>,
    pub(super) board: watch::Receiver<Board>,
    pub(super) requests: mpsc::Sender<Request>,
    pub(super) cluster: String,
    pub(super) has_containers: bool,
    pub(super) allows_systemd: bool,
}

/// What a page of the book needs from its nodes.
pub(super) enum Request {
    Wish {
        page: String,
        wish: Wish,
        answer: oneshot::Sender<Result<(), Refusal>>,
    },
    /// Gets no answer if the page has no nodes.
    OpenFile {
        page: String,
        block: usize,
        answer: oneshot::Sender<Opened>,
    },
}

/// Our own files. No file of the book is served, so none can become a script of this origin.
pub(super) fn public() -> Router {
    let files = [
        ("/", "text/html; charset=utf-8", include_str!("page/index.html")),
        ("/blocks.css", STYLE, chapters::render::STYLE),
        ("/tour.css", STYLE, include_str!("page/tour.css")),
        ("/retry.js", SCRIPT, include_str!("page/retry.js")),
        ("/memory.js", SCRIPT, include_str!("page/memory.js")),
        ("/yaml.js", SCRIPT, include_str!("page/yaml.js")),
        ("/draft.js", SCRIPT, include_str!("page/draft.js")),
        ("/prompt.js", SCRIPT, include_str!("page/prompt.js")),
        ("/book.js", SCRIPT, include_str!("page/book.js")),
        ("/editor.js", SCRIPT, include_str!("page/editor.js")),
        ("/blocks.js", SCRIPT, include_str!("page/blocks.js")),
        ("/tour.js", SCRIPT, include_str!("page/tour.js")),
    ];
    server::files("", &files)
}

pub(super) fn private(site: Site) -> Router {
    Router::new()
        .route("/book", get(book))
        .route("/text/{page}", get(text))
        .route("/file/{page}/{block}", get(file))
        .route("/board", get(board))
        .route("/wish/{page}", post(wish))
        .layer(DefaultBodyLimit::max(BODY_MAX))
        .with_state(Arc::new(site))
}

async fn book(State(site): State<Arc<Site>>) -> Response {
    server::json(&json!({
        "product": site.book.product(),
        "contents": site.book.contents(),
        "cluster": site.cluster,
        "why_no_nodes": (!site.has_containers).then(|| Refusal::NoContainers.to_string()),
        "why_no_systemd": (!site.allows_systemd).then_some(NEEDS_ALLOW_SYSTEMD),
    }))
}

async fn text(State(site): State<Arc<Site>>, Path(page): Path<String>) -> Response {
    match site.book.text(&page) {
        Some(Ok(text)) => server::json(&text),
        Some(Err(why)) => (StatusCode::INTERNAL_SERVER_ERROR, format!("{why:#}")).into_response(),
        None => (StatusCode::NOT_FOUND, "The book has no such page.").into_response(),
    }
}

async fn file(
    State(site): State<Arc<Site>>,
    Path((page, block)): Path<(String, usize)>,
) -> Response {
    let (answer, result) = oneshot::channel();
    drop(site.requests.send(Request::OpenFile { page, block, answer }).await);
    match result.await.unwrap_or(Ok(None)) {
        Ok(file) => server::json(&file),
        Err(why) => (StatusCode::CONFLICT, why).into_response(),
    }
}

async fn board(State(site): State<Arc<Site>>) -> Response {
    server::stream(site.board.clone(), 0, |board, seen| format!("{}\n", board.changes(seen)))
}

async fn wish(State(site): State<Arc<Site>>, Path(page): Path<String>, body: String) -> Response {
    let wish = match serde_json::from_str(&body) {
        Ok(wish) => wish,
        Err(why) => return (StatusCode::BAD_REQUEST, why.to_string()).into_response(),
    };
    let (answer, result) = oneshot::channel();
    drop(site.requests.send(Request::Wish { page, wish, answer }).await);
    match result.await {
        Ok(Ok(())) => server::json(&json!({})),
        Ok(Err(refusal)) => server::json(&json!({
            "refusal": refusal.to_string(),
            "asks": matches!(refusal, Refusal::EarlierBlocks(_)),
            "needs_reset": refusal == Refusal::WorkWouldBeLost,
        })),
        Err(_) => (StatusCode::SERVICE_UNAVAILABLE, "The tour is stopping.").into_response(),
    }
}
