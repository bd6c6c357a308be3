//! The requests of the tour's page. None of them carries a command of the book: the page names a
//! block only by its position.

use std::sync::Arc;

use axum::Router;
use axum::extract::{DefaultBodyLimit, Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use axum::routing::{get, post};
use chapters::commands::tour::{Book, NEEDS_ALLOW_SYSTEMD};
use serde_json::json;
use tokio::sync::{mpsc, oneshot, watch};

use super::board::{Board, Refusal, Wish};
use crate::server;

/// The size limit of a request, and so of an edited file.
const BODY_MAX: usize = 1 << 20;
const SCRIPT: &str = "text/javascript; charset=utf-8";
const STYLE: &str = "text/css; charset=utf-8";

/// What the routes read, and where they send wishes.
pub(super) struct Site {
    pub(super) book: Arc<Book>,
    pub(super) board: watch::Receiver<Board>,
    pub(super) requests: mpsc::Sender<Request>,
    pub(super) has_containers: bool,
    pub(super) allows_systemd: bool,
}

/// A wish from a page of the book.
pub(super) struct Request {
    pub(super) page: String,
    pub(super) wish: Wish,
    pub(super) answer: oneshot::Sender<Result<(), Refusal>>,
}

/// Our own files. No file of the book is served, so none can become a script of this origin.
pub(super) fn public() -> Router {
    let files = [
        ("/", "text/html; charset=utf-8", include_str!("page/index.html")),
        ("/blocks.css", STYLE, chapters::render::STYLE),
        ("/tour.css", STYLE, include_str!("page/tour.css")),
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
        .route("/board", get(board))
        .route("/wish/{page}", post(wish))
        .layer(DefaultBodyLimit::max(BODY_MAX))
        .with_state(Arc::new(site))
}

async fn book(State(site): State<Arc<Site>>) -> Response {
    server::json(&json!({
        "contents": site.book.contents(),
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

async fn board(State(site): State<Arc<Site>>) -> Response {
    server::stream(site.board.clone(), 0, |board, seen| format!("{}\n", board.changes(seen)))
}

async fn wish(State(site): State<Arc<Site>>, Path(page): Path<String>, body: String) -> Response {
    let wish = match serde_json::from_str(&body) {
        Ok(wish) => wish,
        Err(why) => return (StatusCode::BAD_REQUEST, why.to_string()).into_response(),
    };
    let (answer, result) = oneshot::channel();
    drop(site.requests.send(Request { page, wish, answer }).await);
    match result.await {
        Ok(Ok(())) => server::json(&json!({})),
        Ok(Err(refusal)) => server::json(&json!({
            "refusal": refusal.to_string(),
            "asks": matches!(refusal, Refusal::EarlierBlocks(_)),
        })),
        Err(_) => (StatusCode::SERVICE_UNAVAILABLE, "The tour is stopping.").into_response(),
    }
}
