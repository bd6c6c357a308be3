//! `quorate cluster auth issue` makes a login for a CI job.

use std::time::Duration;

use super::{CommandError, EXIT_CODES, token};
use crate::cli::connection::Connection;
use crate::cli::flags::{self, Flag, Shared as _};
use crate::cli::outcome::{CommandResult, Completed};
use quorate_base::ident::HostName;
use quorate_cluster::requests::LoginTerms;
use quorate_cluster::runtime::Deployer;
use quorate_cluster::time::date_to_minute;
use quorate_fleet::ask::plain;
use quorate_fleet::connection::block_on;
use quorate_fleet::connection::portable::PortableLogin;
use quorate_fleet::invitation::Invitation;

const HELP: &str = "\
Examples:
  quorate cluster auth issue ci >login  create a login that may deploy
  quorate cluster auth issue review --reader
                                        create one that may only read and plan
  QUORATE_LOGIN=$(cat login) quorate deploy site/
                                        deploy with a login
  quorate cluster auth revoke ci        revoke a login

The command prints the login as one line. Store it as a secret in your CI system, and pass it in \
the variable QUORATE_LOGIN. The login contains the addresses of the current voters, so you must \
add --seeds if all of these voters are later replaced. The login stops working if you replace the \
cluster's CA, or revoke the login that you used to create this one.";

/// How long the token lasts that this command itself uses.
const TOKEN_SECONDS: u64 = 60;

/// Arguments of `cluster auth issue`.
#[derive(clap::Args)]
#[command(after_help = format!("{HELP}\n\n{EXIT_CODES}"))]
pub(super) struct Args {
    /// Name of the login
    #[arg(value_parser = HostName::parse)]
    name: HostName,
    /// Create a login that may read and plan, but not change anything
    #[arg(long)]
    reader: bool,
    /// How long the login is valid
    #[arg(long, value_name = "DURATION", default_value = "365d")]
    #[arg(value_parser = flags::seconds(flags::DAY_SECONDS..=3650 * flags::DAY_SECONDS))]
    ttl: Duration,
    #[arg(shared = Flag::Json)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

/// Runs the command.
pub(super) fn run(args: &Args) -> CommandResult {
    let (seeds, deployer) = block_on(async {
        let connected = args.connection.open().await?;
        connected.announce();
        let lasts = Some(args.ttl.as_secs());
        let terms = LoginTerms {
            seconds: TOKEN_SECONDS,
            uses: 1,
            reader: args.reader,
            lasts,
            creator: None,
        };
        let made = token::for_login(&connected, terms).await?;
        let invitation = Invitation::parse(connected.with_seeds(&made.token).await?.expose())?;
        let (seeds, name) = (invitation.urls(), args.name.as_str());
        let deployer =
            Deployer::with_token(&seeds, args.connection.join_port, name, &invitation.token);
        let deployer = deployer.await.map_err(|why| CommandError::of("log in")(plain(&why)))?;
        Ok((seeds, deployer))
    })?;

    let expires = deployer.expiry().map(date_to_minute);
    let login = PortableLogin::new(seeds, deployer).text();
    if args.json {
        let name = args.name.as_str();
        let login = login.expose();
        return Completed::json(
            &serde_json::json!({"v": 1, "name": name, "login": login, "expires": expires}),
        );
    }
    Ok(Completed::text(format!("{}\n", login.expose())))
}
