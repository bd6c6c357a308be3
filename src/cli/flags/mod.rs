//! The flags and values that many commands share. Each idea is spelled here and nowhere else:
//!
//! ```text
//! #[arg(shared = Flag::DryRun)]
//! dry_run: bool,
//! #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = flags::seconds(1..))]
//! wait: Duration,
//! ```

#[cfg(test)]
mod tests;

use std::ops::{Bound, RangeBounds};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Arg;
use clap::builder::ValueParser;

use quorate_base::duration::{self, DurationError};
use quorate_base::ident::shown;
use quorate_exchange::deploys::SITE_FILE;
use quorate_fleet::CommandError;

/// The heading of the flags that choose an agent or a cluster.
pub(super) const CONNECTION: &str = "Connection";
pub(super) const DAY_SECONDS: u64 = 86_400;
const SELECTORS: &str =
    "Select them with `all`, names, patterns such as web*, LABEL=VALUE or group:NAME";

/// An idea that several commands have.
#[derive(Clone, Copy)]
pub(super) enum Flag {
    On,
    /// Like [`Flag::On`], for a command that is about one host.
    OnOne,
    DryRun,
    Yes,
    Json,
}

/// Lets a field say `#[arg(shared = Flag::Json)]`. Its doc comment replaces the usual help.
pub(super) trait Shared {
    fn shared(self, flag: Flag) -> Self;
}

impl Shared for Arg {
    fn shared(self, flag: Flag) -> Arg {
        let own_help = self.get_help().map(ToString::to_string);
        let help = |usual: &str| own_help.unwrap_or_else(|| usual.to_owned());
        match flag {
            Flag::On => {
                let help = format!("{}. {SELECTORS}", help("The hosts to run on"));
                self.shared(Flag::OnOne).value_delimiter(',').help(help)
            }
            // Without a `long` of its own, a list would also take the words after its value.
            Flag::OnOne => self.long("on").num_args(1).value_name("HOST").help(help("The host")),
            Flag::DryRun => self.long("dry-run").help(help("Only show what would change")),
            Flag::Yes => self.long("yes").short('y').help(help("Do not ask for confirmation")),
            Flag::Json => self.long("json").help(help("Print the result as JSON")),
        }
    }
}

/// Reads a [`Duration`] within a range of seconds, as [`parse_seconds`] does.
pub(super) fn seconds(range: impl RangeBounds<u64>) -> ValueParser {
    let least = match range.start_bound() {
        Bound::Included(least) => *least,
        Bound::Excluded(below) => below + 1,
        Bound::Unbounded => 0,
    };
    let most = match range.end_bound() {
        Bound::Included(most) => *most,
        Bound::Excluded(above) => above - 1,
        Bound::Unbounded => u64::MAX,
    };
    ValueParser::new(move |text: &str| {
        let written = |seconds| duration::format(Duration::from_secs(seconds));
        match u64::from(parse_seconds(text).map_err(|why| why.to_string())?) {
            found if found < least => Err(format!("write at least {}", written(least))),
            found if found > most => Err(format!("write at most {}", written(most))),
            found => Ok(Duration::from_secs(found)),
        }
    })
}

/// Reads a duration whose bare number counts seconds, and rounds it up to whole seconds.
pub(super) fn parse_seconds(text: &str) -> Result<u32, DurationError> {
    duration::parse_or(text, Duration::from_secs).map(whole_seconds)
}

/// Reads a duration whose bare number counts milliseconds.
pub(super) fn parse_millis(text: &str) -> Result<u32, DurationError> {
    let time = duration::parse_or(text, Duration::from_millis)?;
    time.as_millis().try_into().map_err(|_| DurationError::TooLong)
}

/// Rounds up. The result is at most 136 years, so it can be added to any instant.
pub(super) fn whole_seconds(time: Duration) -> u32 {
    time.as_millis().div_ceil(1_000).try_into().unwrap_or(u32::MAX)
}

/// The site that the user has named, or else the one in the current directory. That needs a
/// `site.yaml`, so that a command in the wrong place never deploys a home directory.
pub(super) fn site(named: Option<&Path>) -> Result<PathBuf, CommandError> {
    if let Some(path) = named {
        return Ok(path.to_owned());
    }
    if Path::new(SITE_FILE).is_file() {
        return Ok(".".into());
    }

    let next = if Path::new("site.yml").is_file() {
        format!("rename site.yml to {SITE_FILE}")
    } else if let Some(near) = nearby_site() {
        format!("change to the site in {}, or name that directory", shown(&near.to_string_lossy()))
    } else {
        "name a site's DIRECTORY or a graph FILE, or create a site with `quorate new site/`".into()
    };
    Err(CommandError::usage(format!("the current directory has no {SITE_FILE}; {next}")))
}

/// A site above the current directory, or directly below it.
fn nearby_site() -> Option<PathBuf> {
    let is_site = |path: &PathBuf| path.join(SITE_FILE).is_file();
    let here = std::env::current_dir().ok()?;
    let below = std::fs::read_dir(".").into_iter().flatten().flatten().map(|entry| entry.path());
    here.ancestors().map(Path::to_owned).find(is_site).or_else(|| below.filter(is_site).min())
}
