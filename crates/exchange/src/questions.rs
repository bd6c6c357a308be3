//! Questions of an operator to an agent, and how they and their answers travel through the store.
//!
//! The asker writes `ask/ID`, with a public key that it has made for this question. Each named host
//! writes `answer/HOST/ID`, sealed for that key, because an error text can contain a secret. A
//! directory for a dry run is in `ask-data/ID/NNNN`. All these keys have leases.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read as _, Write as _};

use flate2::Compression;
use flate2::read::DeflateDecoder;
use flate2::write::DeflateEncoder;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::jobs::{JobId, SealedJob};
use quorate_base::events::Selection;
use quorate_base::ident::{HostName, encode_segment};
use quorate_base::seal::{PrivateKey, PublicKey};
use quorate_base::store::PREFIX;

/// The largest question, in bytes. That is enough for thousands of host names.
pub const QUESTION_BYTES_MAX: usize = 256 << 10;
/// The largest answer after compression. It holds a copy of 1 MiB, and etcd accepts 1.5 MiB.
const ANSWER_BYTES_MAX: usize = 1_200 << 10;
/// The largest answer before compression.
const PLAIN_BYTES_MAX: u64 = 64 << 20;
/// The name under which an answer is sealed.
const ASKER: &str = "asker";

/// What an agent should tell or do.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Query {
    /// Its status.
    Status,
    /// Its events.
    Events(Selection),
    /// Why it does or does not collect each export.
    Collect,
    /// The files that it makes from exports, with the content of those that are not private.
    CollectedFiles,
    /// A copy of replaced content, as [`CopyText`].
    Copy {
        /// The number of the copy.
        n: u64,
        /// Whether to return the difference between today's file and the copy instead.
        diff: bool,
    },
    /// The same as SIGHUP.
    Retry,
    /// Like [`Query::Retry`], and check each resource again that does not act each time.
    RetryAll,
    /// Change nothing for a while.
    Pause {
        /// For how long.
        seconds: u64,
        /// The reason, for other operators.
        message: Option<String>,
        /// `USER@MACHINE`.
        by: String,
    },
    /// Like [`Query::Pause`], and withdraw the exports with `while`. An older agent would ignore a
    /// new field there.
    PauseAndDrain { seconds: u64, message: Option<String>, by: String },
    /// Wait a moment for the end of a drain. Return its [`DrainState`], or nothing without one.
    Drain(DrainQuery),
    /// Return what keeps the host from serving, as a list of [`ServiceGap`]. With `recheck`, only
    /// the health checks from now on count. Only the socket takes this.
    ServiceGaps { recheck: bool },
    /// End the pause.
    Resume,
    /// Return the undos that wait, as a list of [`WaitingUndo`], and carry out the decision.
    Undo(Option<Decision>),
    /// Start a job unless it has started before, and return its state.
    StartJob(SealedJob),
    /// Return the state of a job.
    Job {
        /// The job.
        id: JobId,
        /// How long to wait for its end.
        seconds: u64,
    },
    /// Return the task of a job, or nothing if the host does not have the job.
    JobTask(JobId),
    /// Stop a job or keep it from starting, and return a [`crate::jobs::Cancellation`].
    CancelJob { id: JobId, by: String },
    /// Answer now and after each change, for as long as the question is in the store.
    Follow(Feed),
    /// Carry out a request that the socket takes too. Only a voter answers.
    ForDeployer {
        /// The line for the socket.
        request: Value,
        /// `USER@MACHINE`.
        by: String,
    },
    /// Create a join token. Only a voter answers.
    HostToken {
        /// How long the token is valid.
        seconds: u64,
        /// How many hosts may use it.
        uses: u16,
        /// The addresses that they may share.
        shared: Vec<String>,
        /// Their labels.
        labels: BTreeMap<String, String>,
        /// `USER@MACHINE`.
        by: String,
    },
    /// Change the labels of a host. Only a voter answers.
    Label {
        /// The host.
        host: String,
        /// The labels to set.
        set: BTreeMap<String, String>,
        /// The labels to remove.
        unset: Vec<String>,
        /// `USER@MACHINE`.
        by: String,
    },
    /// Check the host against a directory, and return a list of [`Difference`].
    DryRun {
        /// The SHA-256 of the encoded directory.
        sha256: String,
        /// Whether to return the lines that files would lose and gain.
        #[serde(default)]
        diff: bool,
    },
    /// Say what the host would undo for a change, as a list of
    /// [`quorate_kinds::steps::UndoForecast`]. Unlike a dry run, this executes no command of
    /// the site.
    ForecastUndos(PlannedChange),
    /// Check the files of the running graph, and return a list of [`Difference`] with their lines.
    /// Only the socket takes this.
    Lines,
}

/// A deploy or a rollback that is not stored yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum PlannedChange {
    /// The directory with this SHA-256 comes with the question.
    Deploy { sha256: String },
    /// The numbers of all deploys that count as rolled back afterwards.
    Rollback { taken_back: Vec<u64> },
}

/// What an operator follows on other hosts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Feed {
    /// Each answer is a status, without the reports of other hosts.
    Status,
    /// Each answer lists further events. A restarted agent begins again with the selection.
    Events(Selection),
}

/// Which drain of the whole host is meant. Other hosts may only ask for that of maintenance. A
/// command with `--drain` takes its turn as a reboot does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DrainQuery {
    Maintenance,
    /// Take all locks and drain, for as long as this query is repeated.
    BeforeReboot,
    /// Stay drained until the host goes down.
    Rebooting,
    NoReboot,
    /// Drain for good. The machine goes down anyway, so this neither awaits nor takes a lock.
    Shutdown,
}

/// A health check that has not passed, or an export with `while` that is not published.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceGap {
    /// `KIND[NAME]`.
    pub subject: String,
    /// How long it may take to return after a restart.
    pub limit_seconds: u64,
}

/// How far a drain has got, with a text for people.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DrainState {
    Locked(String),
    Draining(String),
    Drained(String),
    /// A collector may still use an export.
    GivenUp(String),
}

impl DrainState {
    pub fn is_waiting(&self) -> bool {
        matches!(self, DrainState::Locked(_) | DrainState::Draining(_))
    }

    pub fn text(&self) -> &str {
        let (Self::Locked(it) | Self::Draining(it) | Self::Drained(it) | Self::GivenUp(it)) = self;
        it
    }
}

/// What an operator decides about the undos that wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Decision {
    /// Run them.
    Apply,
    /// Leave everything in place, and drop the entries of the ledger.
    Forget,
    /// Make only those changes that are held because they lock the administrators out.
    LockOut,
}

/// An undo that is held, has failed or is blocked, or a held change of a declared resource.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WaitingUndo {
    /// `KIND[NAME]`.
    pub resource: String,
    /// Why it is held. `None` if it only has not succeeded yet.
    pub held: Option<String>,
    /// What it would do, such as `delete` or `keep: not empty`.
    pub plan: String,
    /// Whether it is held because it locks the administrators out.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub locks_out: bool,
    /// Whether it is the change of a resource that the site declares, which cannot be forgotten.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_declared: bool,
}

/// The answer to [`Query::Copy`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyText {
    /// The file whose content was replaced.
    pub path: String,
    /// The content or the difference, in base64.
    pub base64: String,
}

/// A resource that is not as a directory describes it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Difference {
    /// `KIND[NAME]`.
    pub resource: String,
    /// What would change, or why the check has failed.
    pub text: String,
    /// Whether the check has failed.
    pub failed: bool,
    /// The existing files whose content would be replaced.
    pub overwrites: Vec<String>,
    /// What the files would lose and gain, as a unified diff.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lines: Vec<String>,
}

/// The answer of an agent, or why it has none.
pub type Reply = Result<Value, String>;

/// The record at `ask/ID`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Question {
    /// The version of the format.
    pub v: u32,
    /// The hosts that should answer.
    pub hosts: BTreeSet<String>,
    /// The public key of the asker.
    pub key: String,
    /// How long the asker waits.
    pub seconds: u64,
    /// A [`Query`]. It stays JSON here, so that an agent can say that it does not know the query.
    pub query: Value,
    /// The signature of a deployer under `key`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signature: Option<String>,
}

impl Question {
    /// Reads the question at `key`, and returns it with its ID if it is meant for `host`.
    pub fn for_host(host: &HostName, key: &str, value: &[u8]) -> Option<(String, Question)> {
        let id = key.strip_prefix(&prefix()).filter(|_| value.len() <= QUESTION_BYTES_MAX)?;
        let is_id = (1..=64).contains(&id.len()) && id.bytes().all(|byte| byte.is_ascii_hexdigit());
        let question: Question = serde_json::from_slice(value).ok().filter(|_| is_id)?;
        let is_meant = question.v == 1 && question.hosts.contains(host.as_str());
        is_meant.then(|| (id.to_owned(), question))
    }
}

/// Whether an agent answers questions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Willingness {
    /// It answers.
    Yes,
    /// It runs its own graph file, without the flag that allows questions.
    No,
}

/// The prefix of all questions.
pub fn prefix() -> String {
    format!("{PREFIX}ask/")
}

/// The prefix of the pieces of a question's directory.
pub fn data_prefix(id: &str) -> String {
    format!("{PREFIX}ask-data/{id}/")
}

/// The key of one such piece.
pub fn data_key(id: &str, number: usize) -> String {
    format!("{}{number:04}", data_prefix(id))
}

/// The prefix of all answers.
pub fn answers_prefix() -> String {
    format!("{PREFIX}answer/")
}

/// The key of a host's answer to a question.
pub fn answer_key(host: &HostName, id: &str) -> String {
    format!("{}{}/{id}", answers_prefix(), encode_segment(host.as_str()))
}

/// Compresses and seals a reply for the store key `place`. A reply that is too large becomes an
/// error text. Returns `None` if nothing can be sealed for `asker`.
pub fn seal(own: &PrivateKey, asker: PublicKey, place: &str, reply: &Reply) -> Option<Vec<u8>> {
    let mut packed = DeflateEncoder::new(Vec::new(), Compression::fast());
    packed.write_all(&serde_json::to_vec(reply).ok()?).ok()?;
    let packed = packed.finish().ok()?;
    if packed.len() > ANSWER_BYTES_MAX {
        let why = "the answer is too large for the store; run the command on that host";
        return seal(own, asker, place, &Err(why.to_owned()));
    }
    let readers = BTreeMap::from([(ASKER.to_owned(), asker)]);
    let sealed = own.seal(place.as_bytes(), &packed, &readers).ok()?;
    let key = sealed.keys.get(ASKER)?;
    Some([&[u8::try_from(key.len()).ok()?], &key[..], &sealed.bytes].concat())
}

/// Reverses [`seal`]. Returns `None` if the answer is damaged, or was made for another question.
pub fn open(asker: &PrivateKey, place: &str, value: &[u8]) -> Option<Reply> {
    let (length, rest) = value.split_first()?;
    let (key, bytes) = rest.split_at_checked(usize::from(*length))?;
    let packed = asker.open(place.as_bytes(), ASKER, key, bytes)?;
    let mut plain = Vec::new();
    DeflateDecoder::new(&packed[..]).take(PLAIN_BYTES_MAX).read_to_end(&mut plain).ok()?;
    serde_json::from_slice(&plain).ok()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    fn key(seed: u8) -> PrivateKey {
        PrivateKey::new([seed; 32].into())
    }

    #[test]
    fn answer_opens_only_for_its_asker_at_its_place() {
        let reply = Ok(json!({"error": "the password is hunter2"}));
        let sealed = seal(&key(1), key(2).public(), "answer/h1/a", &reply).unwrap();
        assert_eq!(open(&key(2), "answer/h1/a", &sealed), Some(reply));
        assert_eq!(open(&key(3), "answer/h1/a", &sealed), None);
        assert_eq!(open(&key(2), "answer/h2/a", &sealed), None);
    }

    #[test]
    fn host_takes_only_questions_that_name_it() {
        let value = json!({"v": 1, "hosts": ["h1"], "key": "", "seconds": 5, "query": "later"});
        let id = |host: &str, id: &str| {
            let (host, key) = (HostName::parse(host).unwrap(), prefix() + id);
            Question::for_host(&host, &key, value.to_string().as_bytes()).map(|(id, _)| id)
        };
        assert_eq!(
            [id("h1", "ab"), id("h2", "ab"), id("h1", "../x")],
            [Some("ab".into()), None, None]
        );
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            cases: 32,
            rng_seed: proptest::test_runner::RngSeed::Fixed(1),
            ..ProptestConfig::default()
        })]

        #[test]
        fn random_bytes_are_no_answer(bytes in proptest::collection::vec(any::<u8>(), 0..300)) {
            prop_assert_eq!(open(&key(2), "a", &bytes), None);
        }
    }
}
