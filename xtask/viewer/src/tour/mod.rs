//! `tour`: shows a book in the browser, and runs its blocks on the reader's own nodes.
//!
//! `routes` takes the wishes of the page. The `board` decides what they mean, and holds all that
//! the page shows. A `visit` has the nodes of one page, and the process that runs its blocks.

mod board;
mod routes;
mod visit;

use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

use chapters::commands::tour::{Book, worker};
use chapters::project::Project;
use lab::engine::Engine;
use lab::interrupt::{self, Stop};
use tokio::sync::{mpsc, watch};

use self::board::{Board, Effect, News, Refusal, Wish};
use self::routes::{Request, Site};
use self::visit::Visit;
use crate::dashboard::{Click, Dashboard};
use crate::server::{self, Server};

/// The name of each tour's cluster starts with this.
const CLUSTER_PREFIX: &str = "tour-";
/// The dashboard's page is below this path.
const DASHBOARD_PATH: &str = "/view";

/// The arguments of `cargo xtask tour`.
#[derive(clap::Args)]
#[command(after_help = "Examples:
  cargo xtask tour          start with the introduction
  cargo xtask tour etcd1    start with the page book/src/etcd1.md

Each page gets its own nodes, and Ctrl-C removes them. The tour listens on 127.0.0.1. To open it \
from another machine, forward its port with SSH.")]
pub struct OwnArgs {
    /// The page to open first
    page: Option<String>,
    /// Allow edited files and your own commands on nodes with systemd. Such a command could take
    /// over this machine
    #[arg(long)]
    allow_systemd: bool,
    #[command(flatten)]
    serving: Serving,
}

/// The arguments of `tour` for any book.
#[derive(clap::Args)]
#[command(after_help = "Examples:
  quorate-book tour                    the book in this directory
  quorate-book tour README.md docs/    pages outside a book

Each page gets its own nodes, and Ctrl-C removes them. The tour listens on 127.0.0.1.")]
pub struct Args {
    /// Show these Markdown files and directories, instead of a book
    #[arg(value_name = "PATH")]
    pub paths: Vec<PathBuf>,
    /// The chapter to open first
    #[arg(long, value_name = "NAME")]
    chapter: Option<String>,
    #[command(flatten)]
    serving: Serving,
}

#[derive(clap::Args)]
struct Serving {
    /// Print the link, but do not open a browser
    #[arg(long)]
    no_open: bool,
    /// The port to listen on. Always use the same port if you want your browser to remember your
    /// reading position and your open editors [default: a free port]
    #[arg(long)]
    port: Option<u16>,
    /// The URL that you open in the browser, if a proxy forwards it to the port [default: in a
    /// codespace, the URL of the forwarded port]
    #[arg(long, value_name = "URL")]
    forwarded_url: Option<String>,
    /// Print the link and the name of the cluster as JSON
    #[arg(long)]
    json: bool,
    /// Run the blocks of one page, for the server that has started this process
    #[arg(long, hide = true)]
    worker: bool,
}

/// Serves quorate's own book until it is interrupted.
pub fn run_own(own: OwnArgs) -> anyhow::Result<ExitCode> {
    let args = Args { paths: Vec::new(), chapter: own.page, serving: own.serving };
    run(Project::own()?, &args, own.allow_systemd)
}

/// Serves a book until it is interrupted. `allows_systemd` is the reader's own flag.
pub fn run(project: Project, args: &Args, allows_systemd: bool) -> anyhow::Result<ExitCode> {
    if args.serving.worker {
        return worker::run(&project, allows_systemd);
    }
    let book = Arc::new(Book::open(project)?);
    interrupt::block_on(|stop| serve(book, args, allows_systemd, stop))
}

async fn serve(
    book: Arc<Book>,
    Args { chapter, serving, .. }: &Args,
    allows_systemd: bool,
    stop: Stop,
) -> anyhow::Result<ExitCode> {
    let mut start = String::from("/");
    if let Some(chapter) = chapter {
        start.push_str("?page=");
        start.extend(url::form_urlencoded::byte_serialize(book.path_of(chapter)?.as_bytes()));
    }
    let server =
        Server::listen(serving.port.unwrap_or(0), serving.forwarded_url.as_deref(), &start).await?;
    let cluster = format!("{CLUSTER_PREFIX}{:06x}", getrandom::u32()? >> 8);

    // This is never the engine of plain processes, whose nodes are the reader's own machine.
    let (click_sender, clicks) = mpsc::channel(1);
    let dashboard = match Engine::connect().await {
        Ok(engine) => Some(Dashboard::new(engine, &cluster, click_sender)),
        Err(why) => {
            eprintln!("notice: without containers, the tour only shows the pages: {why:#}");
            None
        }
    };
    let board = watch::Sender::new(Board::default());
    let (request_sender, requests) = mpsc::channel(1);
    let mut private = routes::private(Site {
        book: book.clone(),
        board: board.subscribe(),
        requests: request_sender,
        cluster: cluster.clone(),
        has_containers: dashboard.is_some(),
        allows_systemd,
    });
    if let Some(dashboard) = &dashboard {
        private = private.nest(DASHBOARD_PATH, dashboard.routes());
        if let Err(why) = lab::remove_leftovers(&dashboard.engine, CLUSTER_PREFIX).await {
            eprintln!("warning: cannot remove the nodes of an earlier tour: {why:#}");
        }
    }

    stop.hold_briefly();
    server.print_link(&cluster, serving.json);
    if !serving.json {
        println!("running   Ctrl-C stops the tour and removes its nodes");
    }
    if !serving.no_open {
        server.open_browser();
    }
    server
        .answer(routes::public().merge(server::files(DASHBOARD_PATH, &lab::view::FILES)), private);

    let mut guide = Guide { book, board, dashboard, visit: None };
    guide.follow(requests, clicks, &stop).await;
    if let Some(visit) = guide.visit {
        eprintln!("removing the nodes");
        visit.end().await?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Connects the board to the page and to the nodes.
struct Guide {
    book: Arc<Book>,
    board: watch::Sender<Board>,
    /// `None` on a machine without containers.
    dashboard: Option<Dashboard>,
    visit: Option<Visit>,
}

impl Guide {
    async fn follow(
        &mut self,
        mut requests: mpsc::Receiver<Request>,
        mut clicks: mpsc::Receiver<Click>,
        stop: &Stop,
    ) {
        loop {
            tokio::select! {
                _ = stop.race(std::future::pending::<anyhow::Result<()>>()) => return,
                Some(request) = requests.recv() => self.answer(request),
                Some(click) = clicks.recv() => {
                    if let Some(visit) = &self.visit {
                        visit.click(click);
                    }
                }
                Some(news) = news_of(&mut self.visit) => {
                    let mut effects = Vec::new();
                    self.board.send_modify(|board| effects = board.note(news));
                    self.carry_out(effects);
                }
            }
        }
    }

    fn answer(&mut self, request: Request) {
        match request {
            Request::Wish { page, wish, answer } => {
                let _page_has_left = answer.send(self.grant(&page, wish));
            }
            Request::OpenFile { page, block, answer } => {
                if let Some(visit) = &self.visit
                    && self.board.borrow().is_ready(&page)
                {
                    visit.open_file(block, answer);
                }
            }
        }
    }

    fn grant(&mut self, page: &str, wish: Wish) -> Result<(), Refusal> {
        if self.dashboard.is_none() {
            return Err(Refusal::NoContainers);
        }
        let outline = self.book.outline(page).ok_or(Refusal::NotInTheBook)?;
        let mut effects = Ok(Vec::new());
        self.board.send_modify(|board| effects = board.grant(&outline, wish));
        self.carry_out(effects?);
        Ok(())
    }

    fn carry_out(&mut self, effects: Vec<Effect>) {
        for effect in effects {
            match (effect, &self.dashboard, &self.visit) {
                (Effect::ReplaceNodes(outline), Some(dashboard), _) => {
                    self.visit = Some(Visit::begin(outline, dashboard.clone(), self.visit.take()));
                }
                (Effect::Order(order), _, Some(visit)) => visit.order(order),
                _ => {}
            }
        }
    }
}

async fn news_of(visit: &mut Option<Visit>) -> Option<News> {
    visit.as_mut()?.news.recv().await
}
