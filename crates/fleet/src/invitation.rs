//! A token together with the seeds of its cluster: `TOKEN@HOST:PORT,HOST:PORT`.

use super::CommandError;
use quorate_base::store::{Store, StoreError};
use quorate_cluster::address::Url;
use quorate_cluster::records::keys::{self, EndpointsRecord};
use quorate_cluster::tls::Secret;
use quorate_cluster::tls::token::Token;

/// All that a new host or deployer needs.
pub struct Invitation {
    pub token: Token,
    pub(crate) seeds: Vec<Url>,
}

impl Invitation {
    /// The error never quotes the text.
    pub fn parse(text: &str) -> Result<Self, CommandError> {
        let parsed = text.trim_start_matches('\u{feff}').trim().split_once('@').and_then(
            |(token, seeds)| {
                let seed = |seed: &str| {
                    let address = seed.trim_start_matches("https://");
                    let is_plain = address
                        .bytes()
                        .all(|byte| byte.is_ascii_alphanumeric() || b"._-:[]".contains(&byte));
                    Url::parse("", &format!("https://{address}"), 2379).ok().filter(|_| is_plain)
                };
                let seeds = seeds.split(',').map(seed).collect::<Option<_>>()?;
                Some(Invitation { token: Token::parse(token).ok()?, seeds })
            },
        );
        parsed.ok_or_else(|| {
            CommandError::failed(
                "the token does not have the form ID.SECRET.HASH@HOST:PORT; create one with \
                 `quorate cluster token --with-seeds`",
            )
        })
    }

    pub fn new(token: &Secret, urls: &[String]) -> Result<Self, CommandError> {
        Invitation::parse(&format!("{}@{}", token.expose(), urls.join(",")))
    }

    pub fn urls(&self) -> Vec<String> {
        self.seeds.iter().map(|seed| seed.text.clone()).collect()
    }

    pub fn text(&self) -> Secret {
        let seeds = self.urls().join(",").replace("https://", "");
        Secret::new(format!("{}@{seeds}", self.token.text().expose()))
    }
}

/// The client URLs of the voters.
pub async fn voter_urls(store: &dyn Store) -> Result<Vec<String>, StoreError> {
    let entries = store.range(&keys::endpoints()).await?.entries;
    let records = entries.iter().filter_map(|entry| keys::read::<EndpointsRecord>(&entry.value));
    Ok(records.flat_map(|record| record.list).flat_map(|voter| voter.urls).collect())
}
