//! Serves the built pages for a preview, and makes the browser reload them after a change.

use std::path::Path;

use anyhow::Context as _;
use axum::Router;
use axum::body::Body;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use tokio::sync::watch;
use tower_http::services::ServeDir;

/// Reloads the page when a change is reported.
const RELOAD: &str =
    "<script>new EventSource(\"/news\").onmessage = () => location.reload()</script></body>";

/// A server that is ready to answer.
pub(crate) struct Server {
    listener: std::net::TcpListener,
    router: Router,
}

impl Server {
    /// Listens on `address`, and prints the URL. With `news`, open pages reload at each message.
    pub(crate) fn new(
        address: &str,
        folder: &Path,
        news: Option<watch::Sender<()>>,
    ) -> anyhow::Result<Server> {
        let listener = std::net::TcpListener::bind(address)
            .with_context(|| format!("cannot listen on {address}; choose another with --addr"))?;
        listener.set_nonblocking(true)?;
        println!("serving http://{}/", listener.local_addr()?);
        let mut router = Router::new().fallback_service(ServeDir::new(folder));
        if let Some(news) = news {
            let changes = move || {
                let events = futures_util::stream::unfold(news.subscribe(), async |mut news| {
                    news.changed().await.ok()?;
                    Some((Ok::<_, !>(Event::default().data("changed")), news))
                });
                std::future::ready(Sse::new(events).keep_alive(KeepAlive::default()))
            };
            router = router.layer(axum::middleware::map_response(reloading));
            router = router.route("/news", get(changes));
        }
        Ok(Server { listener, router })
    }

    /// Answers requests until the process ends.
    pub(crate) fn run(self) -> anyhow::Result<()> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(async {
            Ok(axum::serve(tokio::net::TcpListener::from_std(self.listener)?, self.router).await?)
        })
    }
}

/// Adds [`RELOAD`] to a page, and keeps the browser from using an old copy.
async fn reloading(mut response: Response) -> Response {
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    let is_page = response.headers().get(header::CONTENT_TYPE).is_some_and(|it| it == "text/html");
    if !is_page {
        return response;
    }
    let (mut head, body) = response.into_parts();
    let Ok(page) = axum::body::to_bytes(body, usize::MAX).await else {
        return StatusCode::INTERNAL_SERVER_ERROR.into_response();
    };
    head.headers.remove(header::CONTENT_LENGTH);
    Response::from_parts(
        head,
        Body::from(String::from_utf8_lossy(&page).replace("</body>", RELOAD)),
    )
}
