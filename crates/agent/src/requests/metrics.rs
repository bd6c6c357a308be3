//! Implements `--prometheus-listen`: serves the metrics over HTTP.
//!
//! The server limits the number of connections, and the size and duration of each request. So
//! clients cannot block the agent.

use std::sync::Arc;
use std::time::Duration;

use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::header::{ALLOW, CONTENT_TYPE, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, mpsc};
use tokio::task::AbortHandle;

use super::socket;
use crate::api::socket::Topic;
use quorate_base::{metrics, task};

/// How many clients are served at the same time. Further ones wait.
const CONNECTIONS_MAX: usize = 16;
/// The maximum size of a request in bytes. This is the smallest limit that hyper accepts.
const REQUEST_BYTES_MAX: usize = 8192;
/// The time limit for a connection.
const PATIENCE: Duration = Duration::from_secs(5);
/// How long the server waits after it fails to accept a connection.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The listening server. Dropping this value stops the server.
#[derive(Debug)]
pub(crate) struct Listener {
    task: AbortHandle,
}

impl Drop for Listener {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Serves the metrics. The server requests them from the agent's loop through `sender`.
pub(crate) fn listen(
    listener: TcpListener,
    sender: mpsc::Sender<socket::Request>,
) -> std::io::Result<Listener> {
    // Log the actual port, since the system chooses one for port 0.
    tracing::info!("metrics on http://{}/metrics", listener.local_addr()?);
    Ok(Listener { task: task::spawn(accept(listener, sender)).abort_handle() })
}

async fn accept(listener: TcpListener, sender: mpsc::Sender<socket::Request>) {
    let places = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    // The semaphore is never closed, so this loop does not end.
    while let Ok(place) = places.clone().acquire_owned().await {
        let stream = match listener.accept().await {
            Ok((stream, _)) => stream,
            Err(failure) => {
                // The process may be out of file descriptors. There is no way to wait for a free
                // one, so retry after a pause.
                tracing::warn!(error = %failure, "cannot accept a metrics connection, retrying");
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let sender = sender.clone();
        task::spawn(async move {
            match tokio::time::timeout(PATIENCE, serve(stream, sender)).await {
                Ok(Ok(())) => {}
                Ok(Err(failure)) => tracing::debug!("cannot answer a metrics request: {failure}"),
                Err(_) => tracing::debug!("a client of the metrics server timed out"),
            }
            drop(place);
        });
    }
}

/// Answers one request. For invalid HTTP, hyper returns status 400.
async fn serve(stream: TcpStream, sender: mpsc::Sender<socket::Request>) -> hyper::Result<()> {
    let answer = service_fn(move |request: Request<Incoming>| {
        let sender = sender.clone();
        async move { Ok::<_, !>(answer(&request, &sender).await) }
    });
    http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(PATIENCE)
        .max_buf_size(REQUEST_BYTES_MAX)
        .keep_alive(false)
        .serve_connection(TokioIo::new(stream), answer)
        .await
}

async fn answer(
    request: &Request<Incoming>,
    sender: &mpsc::Sender<socket::Request>,
) -> Response<Full<Bytes>> {
    if request.uri().path() != "/metrics" {
        return text_response(StatusCode::NOT_FOUND, "not found; the metrics are at /metrics\n");
    }
    if ![Method::GET, Method::HEAD].contains(request.method()) {
        let mut refusal = text_response(StatusCode::METHOD_NOT_ALLOWED, "use GET or HEAD\n");
        refusal.headers_mut().insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
        return refusal;
    }
    match socket::from_loop(sender, Topic::Metrics).await {
        Ok(text) => text_response(StatusCode::OK, text),
        Err(_) => text_response(StatusCode::SERVICE_UNAVAILABLE, "the agent is stopping\n"),
    }
}

fn text_response(status: StatusCode, text: impl Into<Bytes>) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(text.into()));
    *response.status_mut() = status;
    let kind = HeaderValue::from_static(metrics::CONTENT_TYPE);
    response.headers_mut().insert(CONTENT_TYPE, kind);
    response
}
