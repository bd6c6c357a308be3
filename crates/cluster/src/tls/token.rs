//! Defines the text format of join tokens. Also checks whether a host can still exchange a token
//! for a certificate. An unknown ID and a wrong secret cause the same error, so a forger cannot
//! tell which part was wrong.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use thiserror::Error;

use super::{Secret, TlsError, names};
use crate::time::date_to_minute;
use quorate_base::ident::shown;
use quorate_base::store::host_settings::LabelError;

/// The format version of a [`TokenRecord`].
const VERSION: u32 = 1;
/// The length in hex digits of each part of a token: the ID, the secret and the CA's hash.
const LENGTHS: [usize; 3] = [12, 32, 64];

/// A join token: its ID, the secret, and the CA to trust.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Token {
    /// The ID of the token's record.
    pub id: String,
    /// The secret, which only the token's holder knows.
    pub secret: Secret,
    /// The SHA-256 of the CA's certificate.
    pub authority: String,
}

impl Token {
    /// Reads `ID.SECRET.HASH`. Ignores the seeds that `--with-seeds` appends.
    pub fn parse(text: &str) -> Result<Token, TlsError> {
        let text = text.split_once('@').map_or(text, |(token, _seeds)| token);
        let parts: Vec<&str> = text.trim().split('.').collect();
        let hex = |part: &str| part.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'));
        match parts.as_slice() {
            [id, secret, authority]
                if parts.iter().zip(LENGTHS).all(|(p, n)| p.len() == n && hex(p)) =>
            {
                let (id, authority) = ((*id).to_owned(), (*authority).to_owned());
                Ok(Token { id, secret: Secret::from(*secret), authority })
            }
            _ => Err(TlsError::BadToken),
        }
    }

    /// Creates a token from these random bytes.
    pub fn new(id: [u8; 6], secret: [u8; 16], authority: &[u8]) -> Token {
        let secret = Secret::new(hex::encode(secret));
        Token { id: hex::encode(id), secret, authority: digest(authority) }
    }

    /// The text that [`Token::parse`] reads.
    pub fn text(&self) -> Secret {
        Secret::new(format!("{}.{}.{}", self.id, self.secret.expose(), self.authority))
    }

    /// Returns the store record for a deployer token.
    ///
    /// A deployer token must not work as a join token. Older agents ignore the record's `deployer`
    /// field, and could therefore confuse the two kinds of token. So this function adds a prefix to
    /// the secret before hashing it. An older agent does not add the prefix, gets a different hash,
    /// and rejects the token.
    pub fn deployer_record(&self, by: &str, until: u64, limit: u16) -> TokenRecord {
        TokenRecord { deployer: true, ..self.record(by, until, limit) }.with_hash(&self.secret)
    }

    /// Returns the record of the token.
    pub fn record(&self, by: &str, until: u64, limit: u16) -> TokenRecord {
        let record =
            TokenRecord { v: VERSION, until, limit, by: by.to_owned(), ..TokenRecord::default() };
        record.with_hash(&self.secret)
    }
}

/// A newly created token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewToken {
    /// The token's text, for the joining host.
    pub token: Secret,
    /// The time when the token expires, in seconds since 1970.
    pub until: u64,
}

/// The SHA-256 of `bytes`, as hex digits.
pub fn digest(bytes: &[u8]) -> String {
    hex::encode(Sha256::digest(bytes))
}

/// The record under the key `token/ID`: a join token, without its secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenRecord {
    /// The format version of the record.
    pub v: u32,
    /// The SHA-256 of the secret.
    pub hash: String,
    /// The time when the token expires, in seconds since 1970.
    pub until: u64,
    /// How many hosts may use the token.
    pub limit: u16,
    /// The host that created the token.
    pub by: String,
    /// The hosts that have used the token.
    pub uses: Vec<Use>,
    /// DNS names and addresses that several hosts may share. A joining host can get a certificate
    /// for such a name or address even if another running host already uses it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub shared: Vec<String>,
    /// Whether the token is for deployers (machines that deploy without an agent), and not for
    /// hosts.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub deployer: bool,
    /// Whether the machine that uses the token may only read. `deployer` is set too.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub reader: bool,
    /// Whether a deployer has asked for the token. Its name is only a claim, so the revocation of
    /// any deployer ends the token.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub asked: bool,
    /// The labels that a host gets when it joins.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// The SHA-256 of the key of the deployer that has asked for this login.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub creator: Option<String>,
    /// How many seconds the certificate of this login is valid, if not as long as usual.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lasts: Option<u64>,
}

crate::records::keys::decode_by_version!(TokenRecord);

impl TokenRecord {
    /// The hash of a secret depends on the kind of token. So an older voter, which would ignore the
    /// fields of that kind, rejects the token.
    fn hash_of(&self, secret: &Secret) -> String {
        let kind = match self {
            TokenRecord { reader: true, .. } => "reader:",
            TokenRecord { deployer: true, .. } => "deployer:",
            _ if !self.labels.is_empty() => "labels:",
            _ => "",
        };
        let terms = if self.creator.is_some() || self.lasts.is_some() { "terms:" } else { "" };
        digest(format!("{terms}{kind}{}", secret.expose()).as_bytes())
    }

    /// Sets the hash. Call this after the fields for the kind of token are set.
    #[must_use]
    pub fn with_hash(self, secret: &Secret) -> TokenRecord {
        TokenRecord { hash: self.hash_of(secret), ..self }
    }

    /// Whether `host` has seen the token's secret, because it has created or used the token.
    pub fn is_known_to(&self, host: &str) -> bool {
        self.by == host
            || (self.asked && names::is_outsider(host))
            || self.uses.iter().any(|one| one.host == host)
    }

    /// Whether the token can admit another host at the time `now`.
    pub fn is_usable(&self, now: u64) -> bool {
        self.uses.len() < self.limit.into() && now <= self.until
    }
}

/// One use of a token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Use {
    /// The host.
    pub host: String,
    /// The SHA-256 of the public key that the certificate is for.
    pub key: String,
    /// The time when the token was used, in seconds since 1970.
    pub at: u64,
}

/// Why a certificate request is rejected.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum JoinRefusal {
    /// The token does not exist, or its secret is wrong.
    #[error("the token is not valid in this cluster; create one with `quorate cluster token`")]
    Unknown,
    /// The labels of the token do not fit those that the host has.
    #[error("cannot give the host the labels of the token: {0}")]
    Labels(LabelError),
    /// The token has labels, but the host's settings cannot be changed.
    #[error("another version of quorate has labelled this host; use a token without labels")]
    UnknownSettings,
    /// The token has expired.
    #[error(
        "the token expired on {}; create another with `quorate cluster token`",
        date_to_minute(*at)
    )]
    Expired {
        /// The time when the token expired.
        at: u64,
    },
    /// The token was used too many times.
    #[error(
        "the token was used by {by} on {}; create another with `quorate cluster token`",
        date_to_minute(*at)
    )]
    Used {
        /// The last host that used the token.
        by: String,
        /// The time when the token was last used.
        at: u64,
    },
    /// Another running agent has this name.
    #[error(
        "host name {host} is already used by another agent; choose another name with `--hostname`"
    )]
    Alive {
        /// The name.
        host: String,
    },
    /// No host may request this name.
    #[error("cannot issue a certificate for `{}`: this name is not allowed", shown(name))]
    Name {
        /// The name.
        name: String,
    },
    /// The token is of the wrong kind. A host needs a join token, and `quorate deploy` needs a
    /// deployer token.
    #[error(
        "this token is {}; create another with `quorate cluster token{}`",
        if *deployer {
            "for `quorate deploy`, not for joining the cluster"
        } else {
            "for joining the cluster, not for `quorate deploy`"
        },
        if *deployer { "" } else { " --deployer" }
    )]
    OtherUse {
        /// Whether the token is for deployers.
        deployer: bool,
    },
    /// The request has neither a token nor a valid certificate for the requesting host.
    #[error("the request needs a join token, or a valid certificate for the same host name")]
    Stranger,
    /// The host is not a member, but requested a member certificate or the CA's key.
    #[error("only etcd members may make this request, and {host} has not proved its membership")]
    NoMember {
        /// The host.
        host: String,
    },
    /// The name or address belongs to another host.
    #[error(
        "the address `{address}` is already used by {owner}; give {host} an address of its own, or \
         allow sharing with `quorate cluster token --shared {address}`",
        address = shown(name)
    )]
    OfOther {
        /// The DNS name or address that was requested for the certificate.
        name: String,
        /// The host that already uses the requested DNS name or address.
        owner: String,
        /// The host whose certificate request was rejected.
        host: String,
    },
    /// Another host has a certificate for the same key.
    #[error(
        "another host already has a certificate with the same key. If the joining machine is a \
         clone, run `quorate state reset --new-identity` on it"
    )]
    KeyOfOther,
    /// An operator has decommissioned the host.
    #[error("{host} was removed; to undo, run `quorate host decommission {host} --undo`")]
    Decommissioned {
        /// The host.
        host: String,
    },
    /// The certificate was revoked.
    #[error(
        "the certificate of {host} was revoked; start the agent on {host} with a new state \
         directory and a new token"
    )]
    Revoked {
        /// The host.
        host: String,
    },
    /// The request cannot be read.
    #[error("cannot read the request; run the same version of quorate on both hosts")]
    Form,
}

/// The result of a token check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Judged {
    /// Issue a certificate after storing this updated token record.
    Admit(TokenRecord),
    /// Issue a certificate again. The requesting host has already used this token, and it sent the
    /// same public key then. The host may be retrying because the first response was lost.
    Again,
    /// Reject the request.
    Refuse(JoinRefusal),
}

/// Checks whether `host` may exchange a token for a certificate. `key` is the hash of the host's
/// public key.
pub fn judge(
    record: Option<&TokenRecord>,
    secret: &Secret,
    (host, key): (&str, &str),
    now: u64,
) -> Judged {
    let known = record.filter(|one| one.hash == one.hash_of(secret));
    let Some(record) = known else { return Judged::Refuse(JoinRefusal::Unknown) };
    if (record.deployer, record.reader)
        != (names::is_outsider(host), names::of_reader(host).is_some())
    {
        return Judged::Refuse(JoinRefusal::OtherUse { deployer: record.deployer });
    }
    if record.uses.iter().any(|one| one.host == host && one.key == key) {
        return Judged::Again;
    }
    if let Some(last) = record.uses.last().filter(|_| record.uses.len() >= record.limit.into()) {
        return Judged::Refuse(JoinRefusal::Used { by: last.host.clone(), at: last.at });
    }
    if now > record.until {
        return Judged::Refuse(JoinRefusal::Expired { at: record.until });
    }
    let mut next = record.clone();
    next.uses.push(Use { host: host.to_owned(), key: key.to_owned(), at: now });
    Judged::Admit(next)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn token() -> Token {
        Token::new([1; 6], [2; 16], b"authority")
    }

    #[test]
    fn only_complete_tokens_are_parsed() {
        let text = token().text();
        assert_eq!(Token::parse(&format!(" {}\n", text.expose())), Ok(token()));
        let text = text.expose();
        for bad in ["", "a.b.c", &text[1..], &text.to_uppercase(), &format!("{text}.")] {
            assert_eq!(Token::parse(bad), Err(TlsError::BadToken), "{bad}");
        }
        let shown = format!("{:?} {:?}", token(), token().record("h1", 0, 1));
        assert!(!shown.contains(token().secret.expose()), "{shown}");
    }

    #[test]
    fn token_admits_one_host_until_it_expires() {
        let (token, now) = (token(), 1_000);
        let record = token.record("h1", now + 60, 1);
        let judged = |record: Option<&TokenRecord>, secret: &Secret, who, now| {
            judge(record, secret, who, now)
        };
        let (h2, h3) = (("h2", "k2"), ("h3", "k3"));
        let Judged::Admit(used) = judged(Some(&record), &token.secret, h2, now) else {
            panic!("not admitted")
        };
        let expired = record.until + 1;
        let used_by = JoinRefusal::Used { by: "h2".into(), at: now };
        let forged = Secret::from("0123");
        for (record, secret, who, at, want) in [
            (Some(&used), &token.secret, h2, expired, Judged::Again),
            (Some(&used), &token.secret, h3, now, Judged::Refuse(used_by.clone())),
            (Some(&used), &token.secret, ("h2", "k3"), now, Judged::Refuse(used_by)),
            (Some(&used), &forged, h2, now, Judged::Refuse(JoinRefusal::Unknown)),
            (None, &token.secret, h2, now, Judged::Refuse(JoinRefusal::Unknown)),
            (
                Some(&record),
                &token.secret,
                h2,
                expired,
                Judged::Refuse(JoinRefusal::Expired { at: record.until }),
            ),
        ] {
            assert_eq!(judged(record, secret, who, at), want, "{who:?} at {at}");
        }
    }

    #[test]
    fn token_for_two_hosts_admits_two() {
        let token = token();
        let mut record = token.record("h1", 10, 2);
        for (host, admitted) in [("h2", true), ("h3", true), ("h4", false)] {
            match judge(Some(&record), &token.secret, (host, host), 5) {
                Judged::Admit(next) if admitted => record = next,
                Judged::Refuse(JoinRefusal::Used { by, .. }) if !admitted => assert_eq!(by, "h3"),
                other => panic!("{host}: {other:?}"),
            }
        }
    }

    #[test]
    fn token_for_deployers_admits_no_host() {
        let (token, now) = (token(), 5);
        let record = token.deployer_record("h1", 10, 1);
        let host = judge(Some(&record), &token.secret, ("h2", "k"), now);
        assert_eq!(host, Judged::Refuse(JoinRefusal::OtherUse { deployer: true }));
        let deployer = judge(Some(&record), &token.secret, ("deployer:ann", "k"), now);
        assert!(matches!(deployer, Judged::Admit(_)), "{deployer:?}");
        // The record of a deployer token holds the hash of `deployer:SECRET`. An older agent
        // ignores the field `deployer` and hashes only `SECRET`. The two hashes differ, so the
        // older agent treats the token as unknown.
        let unaware = TokenRecord { deployer: false, ..record };
        let host = judge(Some(&unaware), &token.secret, ("h2", "k"), now);
        assert_eq!(host, Judged::Refuse(JoinRefusal::Unknown));
        let usual = token.record("h1", 10, 1);
        let deployer = judge(Some(&usual), &token.secret, ("deployer:ann", "k"), now);
        assert_eq!(deployer, Judged::Refuse(JoinRefusal::OtherUse { deployer: false }));
    }

    #[test]
    fn older_voter_rejects_a_login_that_it_could_not_trace() {
        let token = token();
        let record = TokenRecord { creator: Some("k".into()), ..token.deployer_record("h1", 9, 1) };
        let record = record.with_hash(&token.secret);
        let judged = |record| judge(Some(record), &token.secret, ("deployer:ann", "k2"), 5);
        assert!(matches!(judged(&record), Judged::Admit(_)));
        let unaware = TokenRecord { creator: None, ..record.clone() };
        assert_eq!(judged(&unaware), Judged::Refuse(JoinRefusal::Unknown));
    }

    #[test]
    fn token_is_known_to_its_creator_and_its_users() {
        let mut record = token().record("h1", 10, 2);
        record.uses.push(Use { host: "h2".into(), key: "k".into(), at: 5 });
        assert_eq!(["h1", "h2", "h3"].map(|host| record.is_known_to(host)), [true, true, false]);
        assert!(record.is_usable(10) && !record.is_usable(11));
    }
}
