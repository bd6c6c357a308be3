//! One run of a source that must exist. All functions block.
//!
//! The host gets a source and its key only after the package manager has used both in a trial. So
//! a change that fails leaves the old source as it was. The version that has worked last is
//! repaired without a trial, and no failure removes it.

use std::sync::PoisonError;
use std::time::SystemTime;

use super::alarms::{self, unix_ms};
use super::key::{Key, KeyError};
use super::record::{self, Record};
use super::{Repository, TURN};
use crate::builtin::file;
use crate::builtin::pkg::apt::Apt;
use crate::builtin::pkg::lists;
use crate::builtin::pkg::sources::trial::{self, SourceFile, TrialError};
use crate::kind::default_retry::FailureCause;
use crate::kind::{Context, Outcome};
use crate::ledger::digest;
use quorate_base::spec::{Fields, Value};

pub(super) struct Run<'a> {
    pub(super) repository: &'a Repository,
    pub(super) source: SourceFile<'a>,
    pub(super) cx: &'a Context,
}

impl Run<'_> {
    /// The dry run, which downloads nothing.
    pub(super) fn preview(&self) -> Result<Outcome, String> {
        if let Some(conflict) = self.source.conflict() {
            return Ok(Outcome::NotYet(conflict.to_string()));
        }
        let key = match self.known_key() {
            Ok(key) => key,
            Err(error @ KeyError::Unreadable { .. }) => {
                return Ok(Outcome::NotYet(error.to_string()));
            }
            Err(error) => return Err(error.to_string()),
        };

        let mut steps = Vec::new();
        if key.is_none() && self.repository.key.is_some() {
            steps.push("key downloaded".to_owned());
        }
        steps.extend(self.write_files(key.as_ref())?);
        Ok(Outcome::of_steps(&steps, false))
    }

    pub(super) fn apply(&self) -> Result<Outcome, String> {
        let key = self.known_key().map_err(|error| error.to_string())?;
        let record = Record::load(self.cx.in_graph.id(), self.cx);

        let mut steps = Vec::new();
        match record.or_else(|| self.record_from_lists(key.as_ref())) {
            Some(record) if record.files == self.digest(key.as_ref()) => {
                steps = self.install(key.as_ref(), record.tried_at_ms)?;
                if !self.needs_another_trial(&record, key.as_ref()) {
                    return Ok(Outcome::of_steps(&steps, true));
                }
            }
            Some(record) => Record { declaration: None, ..record }.save(self.cx)?,
            None => {}
        }

        let started_ms = unix_ms(SystemTime::now());
        let key = self.pass_trial(key)?;
        steps.extend(self.install(key.as_ref(), started_ms)?);
        steps.dedup();
        Ok(Outcome::of_steps(&steps, true))
    }

    /// Whether the source would work without the other sources of the host.
    pub(super) fn is_usable(&self) -> bool {
        self.known_key().is_ok_and(|key| self.pass_trial(key).is_ok())
    }

    fn known_key(&self) -> Result<Option<Key>, KeyError> {
        self.repository.key.as_ref().map_or(Ok(None), |key| key.known(self.cx))
    }

    fn digest(&self, key: Option<&Key>) -> String {
        digest([self.source.text, key.map_or("", |key| &key.armored)].concat())
    }

    /// Older agents kept no record. Their source has worked if the host has its lists.
    fn record_from_lists(&self, key: Option<&Key>) -> Option<Record> {
        let has_key = self.repository.key_path().is_none_or(|path| {
            key.is_some_and(|key| trial::read(path).is_none_or(|found| found == key.armored))
        });
        let has_text = trial::read(&self.source.path)? == self.source.text;
        (has_key && has_text && self.source.has_lists()).then(|| self.record(key, 0))
    }

    fn record(&self, key: Option<&Key>, tried_at_ms: u64) -> Record {
        let declaration = record::declaration(self.cx.in_graph.id(), self.cx);
        Record { format: record::FORMAT, files: self.digest(key), declaration, tried_at_ms }
    }

    fn needs_another_trial(&self, record: &Record, key: Option<&Key>) -> bool {
        let mut moments = key.map(Key::expiries_ms).unwrap_or_default();
        moments.extend(lists::failed_at(&self.cx.state_dir).map(unix_ms));
        moments.extend(Apt::rejections().into_iter().map(unix_ms));

        let now = unix_ms(SystemTime::now());
        self.cx.refresh
            || key.is_some_and(|key| key.has_expired(now))
            || record.is_outdated(&moments, now)
    }

    /// Returns the key with which the source works. Each trial downloads the key again, because a
    /// vendor can extend its life under the same fingerprint.
    fn pass_trial(&self, known: Option<Key>) -> Result<Option<Key>, String> {
        let mut remarks = Vec::new();
        let key = match self.repository.key.as_ref().and_then(|key| key.download(self.cx)) {
            None => known,
            Some(Ok(key)) => Some(key),
            Some(Err(error)) if known.is_none() || self.cx.refresh => {
                if matches!(error, KeyError::Digest(_) | KeyError::Fingerprint(_)) {
                    self.cx.in_graph.note_cause(FailureCause::WrongChecksum);
                }
                return Err(error.to_string());
            }
            Some(Err(error)) => {
                remarks.push(error.to_string());
                known
            }
        };
        if key.as_ref().is_some_and(|key| key.has_expired(unix_ms(SystemTime::now()))) {
            remarks.push("the key has expired; ask the vendor for the current one".to_owned());
        }

        let cancel = &self.cx.cancel;
        let result = match key.as_ref().zip(self.repository.key_path()) {
            Some((key, path)) => self.source.fetch_with_key(&path, &key.armored, cancel),
            None => self.source.fetch(cancel),
        };
        match result {
            Ok(()) => {
                remarks.iter().for_each(|remark| self.cx.in_graph.warn(remark));
                Ok(key)
            }
            Err(error @ TrialError::NotRun(_)) => Err(error.to_string()),
            Err(error) => {
                if remarks.is_empty() {
                    remarks.push("check its fields and its server".to_owned());
                }
                remarks.extend(self.source.conflict().map(|it| format!("besides, {it}")));
                Err(format!("{error}; {}", remarks.join("; ")))
            }
        }
    }

    /// Puts a version that has worked in place, and records it.
    fn install(&self, key: Option<&Key>, tried_at_ms: u64) -> Result<Vec<String>, String> {
        let _turn = TURN.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(conflict) = self.source.conflict() {
            return Err(format!("{conflict}; declare that file with `state: absent`"));
        }

        let steps = self.write_files(key)?;
        if let Some((declared, key)) = self.repository.key.as_ref().zip(key) {
            declared.keep_download(key, self.cx)?;
            alarms::set_for(key);
        }
        self.record(key, tried_at_ms).save(self.cx)?;
        Ok(steps)
    }

    /// The key comes first, because a source without it makes every update fail.
    fn write_files(&self, key: Option<&Key>) -> Result<Vec<String>, String> {
        let mut steps = Vec::new();
        if let Some((key, path)) = key.zip(self.repository.key_path())
            && self.write_file(&path, &key.armored)?
        {
            steps.push("key written".to_owned());
        }
        if self.write_file(&self.repository.source_path(), self.source.text)? {
            steps.push("source written".to_owned());
        }
        Ok(steps)
    }

    /// Keeps a file that all can read. Returns whether it has changed.
    fn write_file(&self, path: &str, content: &str) -> Result<bool, String> {
        let fields = Fields::from([
            ("content", Value::Str(content.to_owned())),
            ("mode", Value::Str("0644".to_owned())),
            ("parents", Value::Bool(true)),
        ]);
        Ok(file::run_as_file(path, &fields, self.cx)? != Outcome::Unchanged)
    }
}
