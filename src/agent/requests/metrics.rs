//! Implements `--prometheus-listen`: serves the metrics over HTTP.
//!
//! The server limits the number of connections, and the size and duration of each request. So
//! clients cannot block the agent.

use std::convert::Infallible;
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

use super::socket::{self, Topic};
use crate::agent::event_loop::Agent;
use crate::metrics::{self, Cluster, Reading};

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
    Ok(Listener { task: tokio::spawn(accept(listener, sender)).abort_handle() })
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
        tokio::spawn(async move {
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
        async move { Ok::<_, Infallible>(answer(&request, &sender).await) }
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

impl Agent {
    /// Returns the metrics as text.
    pub(crate) fn metrics(&self) -> String {
        let mut now = Reading {
            generation: self.executor.running.generation,
            graph_since: self.executor.running.since,
            refused: self.graph_file.error.is_some(),
            converged: self.has_settled(),
            paused: self.pause.ends.is_some(),
            drift: self.executor.engine.count(crate::engine::State::WouldChange),
            exports: self.exchange.tasks.published.borrow().exports,
            collected: self.desired.planner.collected().len(),
            ..Reading::default()
        };
        for one in self.executor.engine.vertices() {
            let key = (one.id.resource.kind().to_owned(), one.state.as_str());
            *now.resources.entry(key).or_default() += 1;
        }
        now.cluster = self.cluster.as_ref().map(|status| {
            let status = status.borrow();
            let mut cluster = Cluster { role: status.role.as_str(), ..Cluster::default() };
            if let Some(view) = &status.cluster {
                cluster.voters_wanted = view.desired;
                cluster.quorum = view.quorum;
                for member in &view.members {
                    let Some(role) = member.role.known() else { continue };
                    *cluster.members.entry((role.as_str(), member.up)).or_default() += 1;
                }
            }
            cluster
        });
        metrics::render(env!("CARGO_PKG_VERSION"), &self.executor.counters, &now)
    }
}
