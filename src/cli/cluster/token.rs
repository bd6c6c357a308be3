//! `quorate cluster token` creates a join token.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use super::{CommandError, EXIT_CODES, ask_in, unexpected};
use crate::cli::connection::Connection;
use crate::cli::flags::{self, Flag, Shared as _};
use crate::cli::outcome::{CommandResult, Completed};
use quorate_base::store::host_settings::check_label;
use quorate_cluster::address::Url;
use quorate_cluster::requests::{Answer, LoginTerms, Request};
use quorate_cluster::time;
use quorate_cluster::tls::token::{NewToken, Token};
use quorate_exchange::questions::Query;
use quorate_fleet::connection::{Connected, Target, block_on};
use quorate_fleet::voter;

const EXAMPLES: &str = "\
Examples:
  quorate cluster token  create a token for one host, valid for one hour
  quorate cluster token --with-seeds
                         create a token for `quorate join`
  quorate cluster token --ttl 10m --uses 5
                         create a token for five hosts, valid for ten minutes
  quorate cluster token --label role=web
                         create a token that gives the new host a label
  quorate cluster token --deployer --with-seeds
                         create a token for `quorate login`
  quorate cluster token --reader --with-seeds
                         the same, for a machine that only reads and plans
  quorate run --seeds https://h1:2379 --token-file FILE \\
      --client-urls https://h2:2379 --server-urls https://h2:2380 empty
                         join the cluster with a token

A new host exchanges the token for its certificate. The token also identifies the cluster's \
certificate authority (CA), so the host cannot be tricked into joining another cluster. The new \
host sends its request to a host in --seeds, on the join port. That port is etcd's client port \
plus 2, usually 2381. To use another port, set --join-port on all hosts.";

/// Arguments of `cluster token`.
#[derive(clap::Args)]
#[command(after_help = format!("{EXAMPLES}\n\n{EXIT_CODES}"))]
pub(super) struct Args {
    #[command(flatten)]
    connection: Connection,
    /// Include the addresses of the voters in the token, as `quorate join` and `quorate login`
    /// require
    #[arg(long)]
    with_seeds: bool,
    /// How long the token is valid, for example 10m, 1h or 2d; at most 30d
    #[arg(long, value_name = "DURATION", default_value = "1h")]
    #[arg(value_parser = flags::seconds(1..=30 * flags::DAY_SECONDS))]
    ttl: Duration,
    /// How many hosts can use the token
    #[arg(long, value_name = "N", default_value_t = 1,
        value_parser = clap::value_parser!(u16).range(1..=1000))]
    uses: u16,
    /// Let several hosts have this DNS name or IP address in their certificates, for example the
    /// address of a shared NAT gateway
    #[arg(long, value_name = "ADDRESS", value_parser = parse_shared_address)]
    shared: Vec<String>,
    /// Create a token for running `quorate deploy` on a machine that has no agent
    #[arg(long, conflicts_with = "shared")]
    deployer: bool,
    /// Create a token for a machine that may read and plan, but not change anything. Authentication
    /// must be enabled
    #[arg(long, conflicts_with_all = ["shared", "deployer"])]
    reader: bool,
    /// Give this label to each host that joins with the token
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_label)]
    #[arg(conflicts_with_all = ["deployer", "reader"])]
    label: Vec<(String, String)>,
    #[arg(shared = Flag::Json)]
    json: bool,
}

/// The terms of a join token.
pub(in crate::cli) struct HostToken {
    pub(in crate::cli) seconds: u64,
    pub(in crate::cli) uses: u16,
    pub(in crate::cli) shared: Vec<String>,
    pub(in crate::cli) labels: BTreeMap<String, String>,
}

impl HostToken {
    /// The oldest request that has these terms.
    fn request(self) -> Request {
        let HostToken { seconds, uses, shared, labels } = self;
        if !labels.is_empty() {
            Request::LabelledToken { seconds, uses, shared, labels }
        } else if !shared.is_empty() {
            Request::SharedToken { seconds, uses, shared }
        } else {
            Request::Token { seconds, uses }
        }
    }

    /// Asks the local agent, or else a voter.
    pub(in crate::cli) async fn create(
        self,
        connected: &Connected,
    ) -> Result<NewToken, CommandError> {
        if let Some(folder) = &connected.state_dir {
            return of_agent(folder, &self.request());
        }
        let HostToken { seconds, uses, shared, labels } = self;
        let query = Query::HostToken { seconds, uses, shared, labels, by: connected.by.clone() };
        checked(voter::ask(&connected.access, &query).await?)
    }
}

/// Creates a token for a deployer or a reader.
pub(super) async fn for_login(
    connected: &Connected,
    terms: LoginTerms,
) -> Result<NewToken, CommandError> {
    match connected.recipient().await?.cluster(Request::LoginToken(terms)).await? {
        Answer::Token(made) => checked(made),
        _ => Err(unexpected()),
    }
}

/// The text comes from another host, and goes to a terminal.
fn checked(made: NewToken) -> Result<NewToken, CommandError> {
    let token = Token::parse(made.token.expose()).map_err(|_| unexpected())?;
    Ok(NewToken { token: token.text(), ..made })
}

fn of_agent(folder: &Path, request: &Request) -> Result<NewToken, CommandError> {
    match ask_in(folder, request)? {
        Answer::Token(made) => Ok(made),
        _ => Err(unexpected()),
    }
}

async fn create(args: &Args) -> Result<NewToken, CommandError> {
    let seconds = args.ttl.as_secs();
    let uses = args.uses;
    let terms = HostToken {
        seconds,
        uses,
        shared: args.shared.clone(),
        labels: args.label.iter().cloned().collect::<BTreeMap<_, _>>(),
    };
    let mut connected = None;
    let mut made = match args.connection.cluster_target()? {
        Target::Agent(folder) if args.deployer => {
            of_agent(&folder, &Request::DeployerToken { seconds, uses })?
        }
        Target::Agent(folder) if args.reader => {
            of_agent(&folder, &Request::ReaderToken { seconds, uses })?
        }
        Target::Agent(folder) => of_agent(&folder, &terms.request())?,
        Target::Cluster(..) => {
            let connected = connected.insert(args.connection.open().await?);
            connected.announce();
            if args.deployer || args.reader {
                let terms =
                    LoginTerms { seconds, uses, reader: args.reader, ..LoginTerms::default() };
                for_login(connected, terms).await?
            } else {
                terms.create(connected).await?
            }
        }
    };
    if args.with_seeds {
        let connected = match connected {
            Some(connected) => connected,
            None => args.connection.open().await?,
        };
        made.token = connected.with_seeds(&made.token).await?;
    }
    Ok(made)
}

/// Runs the command.
pub(super) fn run(args: &Args) -> CommandResult {
    let made = block_on(create(args))?;
    if args.json {
        return Completed::json(&serde_json::json!({
            "v": 1,
            "token": made.token.expose(),
            "expires": time::date_to_minute(made.until),
            "until": made.until,
            "uses": args.uses,
        }));
    }
    Ok(Completed::text(format!("{}\n", made.token.expose())))
}

pub(in crate::cli) fn parse_label(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or("write KEY=VALUE, such as role=web")?;
    check_label(key, value).map_err(|why| why.to_string())?;
    quorate_cluster::leader::eligible::check_vote_label(key, value)
        .map_err(|why| why.to_string())?;
    Ok((key.to_owned(), value.to_owned()))
}

/// Parses an address. For a URL, returns its host part.
fn parse_shared_address(text: &str) -> Result<String, String> {
    if text.parse::<IpAddr>().is_ok() {
        return Ok(text.to_owned());
    }
    Url::parse("--shared", text, 1).map(|url| url.host).map_err(|why| why.to_string())
}
