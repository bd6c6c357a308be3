//! Removes a key, also one that was there before, and keeps a copy of its line. A rollback puts
//! back the old line instead.

use std::cell::RefCell;
use std::path::Path;

use async_trait::async_trait;
use nix::unistd::User;
use serde::{Deserialize, Serialize};

use super::key::{self, KeyLine};
use super::location::KeyFile;
use super::{KIND, KeyEntry, Wanted, look_up, read_line};
use crate::ident::ResourceId;
use crate::kind::account::administrators::{ONE_AT_A_TIME, is_indispensable};
use crate::kind::fields::{Reader, text};
use crate::kind::undo::{Claim, Effect, Job, PUT_BACK, Part, REMOVE, Undo};
use crate::kind::{Context, Name, edit};
use crate::spec::Fields;

#[derive(Serialize, Deserialize)]
struct Before {
    key: KeyEntry,
    line: Option<String>,
}

/// The fingerprint and the line of each key in the files of `entry`.
fn keys(entry: &KeyEntry, user: &User) -> Vec<(String, String)> {
    let found = RefCell::new(Vec::new());
    for path in entry.files(Some(user)) {
        drop(edit::file(&KeyFile { at: (&path).into(), user, mkdir: false }, false, |bytes| {
            let text = String::from_utf8_lossy(bytes);
            let keys = text.lines().filter_map(KeyLine::parse);
            found.borrow_mut().extend(keys.map(|it| (key::fingerprint(it.key), it.text())));
            Ok(None)
        }));
    }
    found.into_inner()
}

fn line_of(entry: &KeyEntry, user: &User) -> Option<String> {
    keys(entry, user).into_iter().find(|(key, _)| *key == entry.fingerprint).map(|(_, line)| line)
}

/// Whether a user has a key besides `leaving`. A key with a fixed command gives no shell.
pub(in crate::kind) fn can_log_in(name: &str, leaving: Option<&KeyEntry>, cx: &Context) -> bool {
    let Ok(Some(user)) = look_up(name) else { return false };
    let usual = KeyEntry { user: name.to_owned(), file: None, fingerprint: String::new() };
    let declared = cx.in_graph.provided().into_iter().filter_map(|provided| match provided {
        Name::Key(entry) if entry.user == name && entry.file.is_some() => Some(*entry),
        _ => None,
    });
    let mut all =
        declared.chain([leaving.cloned().unwrap_or(usual)]).flat_map(|it| keys(&it, &user));
    all.any(|(key, line)| {
        leaving.is_none_or(|it| it.fingerprint != key) && !line.contains("command=\"")
    })
}

fn claim(user: &str, file: Option<&Path>, fingerprint: &str) -> Claim {
    let place = file.map(|file| format!(" in {}", file.display())).unwrap_or_default();
    Claim::new(format!("the SSH keys of {user}{place}"), Part::field(fingerprint))
}

impl Wanted {
    pub(super) fn record(&self, user: &User, cx: &Context) -> Result<(), String> {
        let Some(recorder) = &cx.recorder else { return Ok(()) };
        let key = self.entry.clone();
        let Claim { object, aspect } = claim(&key.user, key.file.as_deref(), &key.fingerprint);
        let mut notes = recorder.notes(&object);
        notes.first(KIND.name, &aspect, Before { line: line_of(&key, user), key });
        notes.save(true)
    }
}

#[derive(Debug)]
pub(super) struct Keys;

#[async_trait]
impl Undo for Keys {
    fn claims(&self, _: &ResourceId, fields: &Fields) -> Vec<Claim> {
        let mut reader = Reader::new(fields);
        let (key, _) = read_line(&mut reader).unwrap_or_default();
        let user = text(fields, "user").unwrap_or_default();
        vec![claim(user, reader.absolute("file").as_deref(), &key::fingerprint(&key))]
    }

    async fn undo(&self, job: &Job) -> Result<Effect, String> {
        let _access = ONE_AT_A_TIME.lock().await;
        job.blocking(undo).await
    }
}

fn undo(job: &Job) -> Result<Effect, String> {
    let cx = &job.cx;
    let Before { key, line } = job.entry.before()?;
    let user = look_up(&key.user)?;
    let files = key.files(user.as_ref());
    let stays = |path: &Path| key.is_declared_in(path, cx);
    let Some(file) = files.first().filter(|file| !stays(file)) else { return Ok(Effect::Nothing) };
    if let (true, Some(user), Some(_)) = (job.is_rollback(), &user, &line) {
        return job
            .effect(Wanted { entry: key, line, mkdir: true }.converge_for(user, cx)?, PUT_BACK);
    }
    let now = user.as_ref().and_then(|user| line_of(&key, user));
    let may_hold = now.is_some() && !job.is_rollback() && !job.is_confirmed();
    if may_hold && is_indispensable(&key.user, cx)? && !can_log_in(&key.user, Some(&key), cx) {
        return Ok(Effect::Held);
    }
    now.into_iter().for_each(|line| job.keep_copy(file.clone(), (line + "\n").into_bytes()));
    job.effect(key.remove(user.as_ref(), stays, cx)?, REMOVE)
}
