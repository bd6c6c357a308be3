//! The live dashboard of a cluster: follows it, and answers the requests of its page.
//!
//! A [`Dashboard`] follows test nodes through their engine. [`of_source`] takes any other source.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{DefaultBodyLimit, Path, RawQuery, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use axum::routing::{get, post};
use lab::engine::Engine;
use lab::view::{Button, Details, Follower, History, Observation, Story, What, now_ms};
use serde_json::Value;
use tokio::sync::{mpsc, oneshot, watch};

use crate::server;

/// A request has only a word and the name of a node.
const BODY_MAX: usize = 1_024;

/// A click on a button.
pub(crate) struct Click {
    word: String,
    node: String,
    pub(crate) answer: Answer,
}

/// Gets the message of a command, which is empty after a success, or the reason why none has run.
pub(crate) type Answer = oneshot::Sender<Result<String, &'static str>>;

/// The page asks for the details of a host.
pub(crate) struct DetailsRequest {
    /// Unchecked text from the page.
    pub(crate) host: String,
    /// Without a click, the page needs only the exports, and no host may be asked.
    pub(crate) is_click: bool,
    pub(crate) answer: oneshot::Sender<Details>,
}

/// A dashboard without buttons. Returns the routes that need the token. If the observations end,
/// the page shows a lost connection.
pub(crate) fn of_source(
    observations: mpsc::Receiver<Observation>,
    requests: mpsc::Sender<DetailsRequest>,
) -> (Router, Narrator) {
    let history = watch::Sender::<History>::default();
    let routes = Router::new()
        .route("/steps", get(steps).with_state(history.clone()))
        .route("/host/{name}", get(request_details).with_state(requests));
    (routes, Narrator { source: Source::Channel(observations), story: Story::default(), history })
}

/// A cluster of test nodes, and the steps that its page has to show.
#[derive(Clone)]
pub(crate) struct Dashboard {
    pub(crate) engine: Engine,
    pub(crate) cluster: String,
    history: watch::Sender<History>,
    clicks: mpsc::Sender<Click>,
}

impl Dashboard {
    pub(crate) fn new(engine: Engine, cluster: &str, clicks: mpsc::Sender<Click>) -> Dashboard {
        Dashboard { engine, cluster: cluster.to_owned(), history: watch::Sender::default(), clicks }
    }

    /// The routes that need the token.
    pub(crate) fn routes(&self) -> Router {
        Router::new()
            .route("/steps", get(steps).with_state(self.history.clone()))
            .route("/host/{name}", get(host))
            .route("/web-address", get(web_address))
            .route("/act", post(act))
            .layer(DefaultBodyLimit::max(BODY_MAX))
            .with_state(Arc::new(self.clone()))
    }

    /// Begins a new history. The cluster need not exist yet. Buttons need a receiver of clicks.
    pub(crate) async fn follow(&self) -> Narrator {
        let (follower, known) = Follower::start(&self.engine, &self.cluster).await;
        let (story, first) = Story::begin(known, now_ms(), !self.clicks.is_closed());
        let mut history = History::default();
        history.push(first);
        self.history.send_replace(history);
        Narrator { source: Source::Nodes(follower), story, history: self.history.clone() }
    }
}

/// Where observations come from.
enum Source {
    Nodes(Follower),
    Channel(mpsc::Receiver<Observation>),
    Closed,
}

impl Source {
    async fn next(&mut self) -> Option<Vec<Observation>> {
        match self {
            Source::Nodes(follower) => follower.next().await,
            Source::Channel(channel) => {
                if let Some(observation) = channel.recv().await {
                    return Some(vec![observation]);
                }
                *self = Source::Closed;
                // An empty snapshot has no contact.
                Some(vec![Observation::now(What::Store(Box::default()))])
            }
            Source::Closed => None,
        }
    }
}

/// Adds what happens in a cluster to the history of its dashboard.
pub(crate) struct Narrator {
    source: Source,
    story: Story,
    history: watch::Sender<History>,
}

impl Narrator {
    /// Waits for news, and tells them. Loses nothing if it is cancelled.
    pub(crate) async fn advance(&mut self) {
        let wait = self.story.due().map(|due| due.saturating_sub(now_ms()));
        tokio::select! {
            biased;
            Some(observations) = self.source.next() => {
                observations.into_iter().for_each(|it| self.story.push(it, now_ms()));
            }
            () = tokio::time::sleep(wait.map_or(Duration::MAX, Duration::from_millis)) => {}
        }
        self.publish();
    }

    /// Adds an observation about the whole cluster, such as a banner.
    pub(crate) fn tell(&mut self, what: What) {
        self.story.push(Observation::now(what), now_ms());
        self.publish();
    }

    fn publish(&mut self) {
        let steps = self.story.steps(now_ms());
        if !steps.is_empty() {
            self.history.send_modify(|all| steps.into_iter().for_each(|it| all.push(it)));
        }
    }

    /// Names the command that causes the next steps. An empty one takes that back.
    pub(crate) fn note(&mut self, command: String) {
        self.tell(What::Command(command));
    }

    /// The button that a click means, or why it must not run. One command runs at a time.
    pub(crate) fn button(&self, click: &Click, is_busy: bool) -> Result<Button, &'static str> {
        if is_busy {
            return Err("Another command is still running. Try again in a moment.");
        }
        let mut buttons = self.story.buttons().into_iter();
        let button = buttons.find(|it| it.word == click.word && it.node == click.node);
        button.ok_or("This is not possible any more, because the cluster has changed.")
    }

    /// Ends the commands in the nodes.
    pub(crate) async fn end(self) {
        if let Source::Nodes(follower) = self.source {
            follower.end().await;
        }
    }
}

/// Sends one line of JSON for each step after `?after=N`.
async fn steps(
    State(history): State<watch::Sender<History>>,
    RawQuery(query): RawQuery,
) -> Response {
    let after = query.and_then(|query| query.strip_prefix("after=")?.parse().ok()).unwrap_or(0);
    server::stream(history.subscribe(), after, |history, last| {
        let mut lines = String::new();
        for step in history.after(*last) {
            lines.extend([serde_json::to_string(step).unwrap_or_default().as_str(), "\n"]);
            *last = step.n;
        }
        lines
    })
}

/// Sends the log of a host, its exports, and why it collects what it does.
async fn host(State(dashboard): State<Arc<Dashboard>>, Path(name): Path<String>) -> Response {
    server::json(&lab::view::details(&dashboard.engine, &dashboard.cluster, &name).await)
}

/// Sends the address at which this machine reaches the web server of h1, or null.
async fn web_address(State(dashboard): State<Arc<Dashboard>>) -> Response {
    server::json(&lab::cluster::web_address(&dashboard.engine, &dashboard.cluster).await)
}

/// Passes a request for details on to the source. The page adds `?click` after a click.
async fn request_details(
    State(requests): State<mpsc::Sender<DetailsRequest>>,
    Path(host): Path<String>,
    RawQuery(query): RawQuery,
) -> Response {
    let is_click = query.as_deref() == Some("click");
    let (answer, details) = oneshot::channel();
    drop(requests.send(DetailsRequest { host, is_click, answer }).await);
    match details.await {
        Ok(details) => server::json(&details),
        Err(_) => StatusCode::SERVICE_UNAVAILABLE.into_response(),
    }
}

/// Runs the command of a button. The answer is empty, or says why the command has failed.
async fn act(State(dashboard): State<Arc<Dashboard>>, body: String) -> Response {
    let request: Value = serde_json::from_str(&body).unwrap_or_default();
    let [word, node] = ["word", "node"].map(|key| request[key].as_str().unwrap_or_default().into());
    let (answer, message) = oneshot::channel();
    drop(dashboard.clicks.send(Click { word, node, answer }).await);
    let message = message.await.unwrap_or(Err("The command was cancelled."));
    message.map_err(|why| (StatusCode::CONFLICT, why)).into_response()
}
