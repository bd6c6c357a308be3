//! The kind `password`: creates a random password once, stores it, and sends it to other resources.
//!
//! The password is stored in the agent's private state directory. Only the agent writes there, so
//! the resource does not need to watch the file for changes. No log, error or debug output shows
//! the password. If a stored password cannot be read, the resource reports an error and does not
//! replace the password.
//!
//! The password may be the only key to some data, so only a refresh ends it. It stays when its
//! resource leaves, and a second file keeps the passwords of earlier lengths.

use std::fmt;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use async_trait::async_trait;
use serde::{Deserialize, Serialize};

use crate::kind::fields::Reader;
use crate::kind::{
    self, Conduct, Context, Damage, FieldDef, FieldError, Kind, Outcome, Pace, Power, Resource,
    Stays, Watch,
};
use quorate_base::ident::ResourceId;
use quorate_base::secrets;
use quorate_base::spec::{Fields, Value};
use quorate_machine::atomic_write::open;
use quorate_machine::blocking::blocking;
use quorate_machine::os_error::reason;
use quorate_machine::resource_state::{state_file, write_state};

/// The characters that passwords are generated from. Letters and digits are safe in every shell and
/// file format, and on every keyboard.
const ALPHABET: &[u8; 62] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789";

/// Random bytes at or above this value are discarded. A byte selects the character at index
/// `byte % 62` in [`ALPHABET`]. If all 256 byte values were used, the first 8 characters would be
/// more likely than the rest.
const FAIR: usize = 256 - 256 % ALPHABET.len();

/// The default length, as in mgmt.
const LENGTH: i64 = 64;

/// The maximum allowed length of a password, in characters.
const LENGTH_MAX: i64 = 65_535;

/// The format version of [`EarlierPasswords`].
const EARLIER_VERSION: u32 = 1;

const NEW_LENGTH: &str = "password set to a new value because `length` has changed";

const FIELDS: &[FieldDef] = &[
    FieldDef::int("length", "the number of characters; default: 64"),
    FieldDef::flag(
        "saved",
        "keep the password across restarts (default: true); if false, each start of the \
              agent creates a new password",
    ),
];

const SENDS: &[FieldDef] = &[FieldDef::text("password", "the password")];

const CONDUCT: Conduct = Conduct {
    power: Power::Inert,
    retries: |_| Some(Pace::Quick),
    damage: Damage::NONE,
    runs_in_container: true,
};

/// The kind `password`.
pub(super) static KIND: Kind = Kind {
    sends: SENDS,
    export_warning: Some((
        "an export does not contain the password, so each collecting host makes its own",
        "to share one secret, export a `value` with `seal`",
    )),
    undo: Some(&Stays("a password stays")),
    ..Kind::new("password", CONDUCT, FIELDS, build)
};

fn build(id: &ResourceId, fields: &Fields) -> Result<Arc<dyn Resource>, Vec<FieldError>> {
    let mut reader = Reader::new(fields);
    let length = reader.number("length", 1..=LENGTH_MAX, " characters").unwrap_or(LENGTH);
    let length = usize::try_from(length).unwrap_or_default();
    let saved = reader.flag("saved") || !reader.has("saved");
    let made = Mutex::new(None);
    reader.done(Arc::new(Password { id: id.clone(), length, saved, made }) as Arc<dyn Resource>)
}

struct Password {
    id: ResourceId,
    length: usize,
    saved: bool,
    /// Holds the generated password if the resource has `saved: false`. Such a password is never
    /// written to disk.
    made: Mutex<Option<String>>,
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Password {{ id: {}, length: {}, saved: {} }}", self.id, self.length, self.saved)
    }
}

/// What a run of a `password` resource does, depending on the password that is already stored.
#[derive(PartialEq, Eq)]
enum Action {
    /// The existing password is valid and stays.
    Keep(String),
    /// A new password is needed. The string is the message that reports the change, such as
    /// "password created".
    Make(&'static str),
    /// This password has another length than the resource asks for. It is kept for later.
    SetAside(String),
    /// The file does not contain a password.
    Damaged,
}

/// Decides whether to keep the stored password `old` or to generate a new one. `old` is `None` if
/// no password is stored yet.
fn plan(old: Option<&[u8]>, length: usize, refresh: bool) -> Action {
    let Some(old) = old else { return Action::Make("password created") };
    match std::str::from_utf8(old) {
        Ok(text) if old.iter().all(|byte| ALPHABET.contains(byte)) => match refresh {
            true => Action::Make("password replaced"),
            false if text.len() == length => Action::Keep(text.to_owned()),
            false => Action::SetAside(text.to_owned()),
        },
        _ => Action::Damaged,
    }
}

/// The passwords that a resource has had since its last renewal, at most one of each length.
#[derive(Serialize, Deserialize)]
struct EarlierPasswords {
    v: u32,
    passwords: Vec<String>,
}

impl EarlierPasswords {
    /// The file beside that of the `current` password. Version 0.10 has none.
    fn path(current: &Path) -> PathBuf {
        current.with_added_extension("earlier")
    }

    fn read(current: &Path) -> Result<Self, String> {
        let path = Self::path(current);
        let Some(file) = open(&path)? else {
            return Ok(EarlierPasswords { v: EARLIER_VERSION, passwords: Vec::new() });
        };
        // The parser's error could quote a password.
        match serde_json::from_reader::<_, Self>(std::io::BufReader::new(file)) {
            Ok(earlier) if earlier.v == EARLIER_VERSION => Ok(earlier),
            _ => Err(format!(
                "cannot read the earlier passwords in {}; restore the file, or remove it to give \
                 them up",
                path.display()
            )),
        }
    }

    fn of_length(&self, length: usize) -> Option<String> {
        self.passwords.iter().find(|password| password.len() == length).cloned()
    }

    /// Adds a password, and saves all of them.
    fn save_with(mut self, password: String, current: &Path) -> Result<(), String> {
        self.passwords.retain(|other| other.len() != password.len());
        self.passwords.push(password);
        write_state(&Self::path(current), serde_json::json!(self).to_string().as_bytes())
    }

    fn remove(current: &Path) -> Result<(), String> {
        let path = Self::path(current);
        match std::fs::remove_file(&path) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                Err(format!("cannot remove {}: {}", path.display(), reason(&error)))
            }
            _ => Ok(()),
        }
    }
}

/// Random characters, all equally likely. `random` is called again whenever more bytes are needed.
fn characters(
    length: usize,
    mut random: impl FnMut(&mut [u8]) -> Result<(), String>,
) -> Result<String, String> {
    let mut text = String::with_capacity(length);
    let mut bytes = [0; 256];
    while text.len() < length {
        random(&mut bytes)?;
        let fair = bytes.iter().map(|byte| usize::from(*byte)).filter(|byte| *byte < FAIR);
        let chosen = fair.map(|byte| char::from(ALPHABET[byte % ALPHABET.len()]));
        text.extend(chosen.take(length - text.len()));
    }
    Ok(text)
}

fn make(length: usize) -> Result<String, String> {
    characters(length, |bytes| {
        getrandom::fill(bytes)
            .map_err(|error| format!("cannot get random bytes: {error}; try again"))
    })
}

/// The stored password, or `None` if there is none. If other users can read the file, this function
/// makes it private again, except in a dry run.
fn load(path: &Path, apply: bool) -> Result<Option<Vec<u8>>, String> {
    use std::os::unix::fs::PermissionsExt;
    let Some(file) = open(path)? else { return Ok(None) };
    let cannot =
        |error: std::io::Error| format!("cannot read {}: {}", path.display(), reason(&error));
    if apply {
        file.set_permissions(std::fs::Permissions::from_mode(0o600)).map_err(cannot)?;
    }
    let mut bytes = Vec::new();
    file.take(LENGTH_MAX.unsigned_abs() + 1).read_to_end(&mut bytes).map_err(cannot)?;
    Ok(Some(bytes))
}

/// Masks a password in all output. Each length is its own owner, whose last values stay masked.
fn hide(id: &ResourceId, password: &str) {
    secrets::keep(&format!("{id} of length {}", password.len()), password);
}

impl Password {
    async fn old(&self, path: &Path, apply: bool) -> Result<Option<Vec<u8>>, String> {
        if self.saved {
            let path = path.to_owned();
            return blocking(move || load(&path, apply)).await;
        }
        Ok(self.in_memory().clone().map(String::into_bytes))
    }

    /// Replaces the `current` password with the earlier one of the right length, or with a new one.
    async fn change_length(&self, cx: &Context, current: String) -> Result<Outcome, String> {
        let path = state_file(&cx.state_dir, &self.id);
        let file = path.clone();
        let earlier = blocking(move || EarlierPasswords::read(&file)).await?;
        let returning = earlier.of_length(self.length);
        let words = match returning {
            Some(_) => "password set to its earlier value because `length` has changed back",
            None => NEW_LENGTH,
        };
        if !cx.apply {
            return Ok(Outcome::WouldChange(words.to_owned()));
        }

        cx.prepare_change().await?;
        let password = returning.map_or_else(|| make(self.length), Ok)?;
        let kept = password.clone();
        blocking(move || {
            // In this order, a crash between the two writes loses neither password.
            earlier.save_with(current, &path)?;
            write_state(&path, kept.as_bytes())
        })
        .await?;
        self.send(cx, password);
        Ok(Outcome::Changed(words.to_owned()))
    }

    fn send(&self, cx: &Context, password: String) {
        hide(&self.id, &password);
        cx.outbox.put("password", Value::Str(password));
    }

    fn in_memory(&self) -> std::sync::MutexGuard<'_, Option<String>> {
        self.made.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[async_trait]
impl Resource for Password {
    fn watches(&self) -> Vec<Watch> {
        Vec::new()
    }

    fn recall_secrets(&self, id: &ResourceId, state_dir: &Path) {
        let path = state_file(state_dir, id);
        if let Ok(earlier) = EarlierPasswords::read(&path) {
            earlier.passwords.iter().for_each(|password| hide(id, password));
        }
        if let Ok(password) = std::fs::read_to_string(path) {
            hide(id, &password);
        }
    }

    fn fresh(&self) -> Option<Arc<dyn Resource>> {
        let (id, made) = (self.id.clone(), Mutex::new(None));
        Some(Arc::new(Password { id, length: self.length, saved: self.saved, made }))
    }

    async fn run(&self, cx: &Context) -> Result<Outcome, String> {
        kind::record_lasting(cx).await?;
        let path = state_file(&cx.state_dir, &self.id);
        let old = self.old(&path, cx.apply).await?;
        let words = match plan(old.as_deref(), self.length, cx.refresh) {
            Action::Keep(password) => {
                self.send(cx, password);
                return Ok(Outcome::Unchanged);
            }
            Action::Make(words) => words,
            Action::SetAside(current) if self.saved => {
                return self.change_length(cx, current).await;
            }
            Action::SetAside(_) => NEW_LENGTH,
            Action::Damaged => {
                let path = path.display();
                return Err(format!(
                    "{path} does not contain a password; restore it, or remove the file to \
                     create a new password"
                ));
            }
        };
        if !cx.apply {
            return Ok(Outcome::WouldChange(words.to_owned()));
        }
        cx.prepare_change().await?;
        let password = make(self.length)?;
        if self.saved {
            let kept = password.clone();
            blocking(move || {
                // A renewal ends the passwords of all lengths. The write also syncs this removal.
                EarlierPasswords::remove(&path)?;
                write_state(&path, kept.as_bytes())
            })
            .await?;
        } else {
            *self.in_memory() = Some(password.clone());
        }
        self.send(cx, password);
        Ok(Outcome::Changed(words.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::MetadataExt;

    use super::*;
    use crate::kind::test_run::{build_values, changed, context, would_change};

    fn password(length: i64, saved: bool) -> Arc<dyn Resource> {
        let fields = [("length", Value::Int(length)), ("saved", Value::Bool(saved))];
        build_values("password", "p", &fields).unwrap()
    }

    fn cx_in(dir: &tempfile::TempDir) -> Context {
        Context { state_dir: dir.path().into(), ..context() }
    }

    fn sent(cx: &Context) -> Option<String> {
        match cx.outbox.take().remove("password") {
            Some(Value::Str(text)) => Some(text),
            _ => None,
        }
    }

    #[tokio::test]
    async fn saved_password_survives_a_restart_and_is_private() {
        let dir = tempfile::tempdir().unwrap();
        let cx = cx_in(&dir);
        assert_eq!(changed(password(20, true).run(&cx).await), "password created");
        let first = sent(&cx).unwrap();
        assert_eq!(first.len(), 20);
        let file = state_file(dir.path(), &ResourceId::new("password", "p"));
        fs::set_permissions(&file, std::os::unix::fs::PermissionsExt::from_mode(0o644)).unwrap();
        let looking = Context { apply: false, ..cx.clone() };
        assert_eq!(password(20, true).run(&looking).await, Ok(Outcome::Unchanged));
        let mode = fs::metadata(&file).unwrap().mode() & 0o7777;
        assert_eq!(mode, 0o644, "a dry run changes nothing");
        assert_eq!(password(20, true).run(&cx).await, Ok(Outcome::Unchanged));
        assert_eq!(sent(&cx).as_ref(), Some(&first));
        assert_eq!(fs::metadata(&file).unwrap().mode() & 0o7777, 0o600);
        changed(password(21, true).run(&cx).await);
        assert_eq!(sent(&cx).unwrap().len(), 21);
    }

    /// The password that a new resource of this length sends.
    async fn of_length(length: i64, cx: &Context) -> String {
        password(length, true).run(cx).await.unwrap();
        sent(cx).unwrap()
    }

    #[tokio::test]
    async fn old_length_brings_the_old_password_back() {
        let dir = tempfile::tempdir().unwrap();
        let cx = cx_in(&dir);
        let mut first = Vec::new();
        for length in [20, 30, 40] {
            first.push(of_length(length, &cx).await);
        }
        for at in [0, 2, 1, 0] {
            assert_eq!(of_length([20, 30, 40][at], &cx).await, first[at]);
        }
        for file in fs::read_dir(dir.path().join("kinds/password")).unwrap() {
            assert_eq!(file.unwrap().metadata().unwrap().mode() & 0o7777, 0o600);
        }
    }

    #[tokio::test]
    async fn refresh_ends_the_passwords_of_all_lengths() {
        let dir = tempfile::tempdir().unwrap();
        let cx = cx_in(&dir);
        let short = of_length(20, &cx).await;
        let long = of_length(30, &cx).await;
        let renewed = of_length(30, &Context { refresh: true, ..cx.clone() }).await;
        assert_ne!(renewed, long);
        assert_ne!(of_length(20, &cx).await, short);
        assert_eq!(of_length(30, &cx).await, renewed);
    }

    #[tokio::test]
    async fn stored_earlier_passwords_are_masked_and_return() {
        let dir = tempfile::tempdir().unwrap();
        let id = ResourceId::new("password", "p");
        let file = state_file(dir.path(), &id);
        let stored = include_bytes!("../../../../tests/compat/passwords-1.json");
        write_state(&file, b"Current7password").unwrap();
        write_state(&EarlierPasswords::path(&file), stored).unwrap();

        password(16, true).recall_secrets(&id, dir.path());
        assert_eq!(secrets::hide("Earlier7password7of7more"), secrets::HIDDEN);
        assert_eq!(of_length(12, &cx_in(&dir)).await, "Earlier7word");
        assert_eq!(of_length(16, &cx_in(&dir)).await, "Current7password");
    }

    #[tokio::test]
    async fn damaged_earlier_passwords_stop_only_a_new_length() {
        let dir = tempfile::tempdir().unwrap();
        let cx = cx_in(&dir);
        let first = of_length(20, &cx).await;
        let file = state_file(dir.path(), &ResourceId::new("password", "p"));
        write_state(&EarlierPasswords::path(&file), br#"{"v":"Damaged7word"}"#).unwrap();
        let error = password(30, true).run(&cx).await.unwrap_err();
        assert!(error.contains("restore the file") && !error.contains("Damaged"), "{error}");
        assert_eq!(of_length(20, &cx).await, first);
    }

    #[tokio::test]
    async fn unsaved_password_is_new_after_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let cx = cx_in(&dir);
        let before = password(30, false);
        changed(before.run(&cx).await);
        let first = sent(&cx).unwrap();
        assert_eq!(before.run(&cx).await, Ok(Outcome::Unchanged));
        assert_eq!(sent(&cx).as_ref(), Some(&first));
        changed(password(30, false).run(&cx).await);
        let second = sent(&cx).unwrap();
        assert_eq!(second.len(), 30);
        assert_ne!(first, second);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0, "nothing is kept");
    }

    #[tokio::test]
    async fn noop_makes_no_password_and_a_refresh_replaces_it() {
        let dir = tempfile::tempdir().unwrap();
        let cx = cx_in(&dir);
        let looking = Context { apply: false, ..cx.clone() };
        would_change(password(8, true).run(&looking).await);
        assert_eq!(sent(&cx), None);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
        changed(password(8, true).run(&cx).await);
        let first = sent(&cx);
        let refreshed = Context { refresh: true, ..cx.clone() };
        assert_eq!(changed(password(8, true).run(&refreshed).await), "password replaced");
        assert_ne!(sent(&cx), first);
    }

    #[tokio::test]
    async fn damaged_password_is_not_sent_replaced_or_shown() {
        let dir = tempfile::tempdir().unwrap();
        let cx = cx_in(&dir);
        let file = state_file(dir.path(), &ResourceId::new("password", "p"));
        write_state(&file, b"not one\n").unwrap();
        let error = password(8, true).run(&cx).await.unwrap_err();
        assert!(error.contains("remove the file") && !error.contains("not one"), "{error}");
        assert_eq!(sent(&cx), None);
        assert_eq!(fs::read(&file).unwrap(), b"not one\n");
    }

    #[tokio::test]
    async fn debug_output_does_not_show_the_password() {
        let dir = tempfile::tempdir().unwrap();
        let cx = cx_in(&dir);
        let one = password(24, false);
        let words = changed(one.run(&cx).await);
        let secret = sent(&cx).unwrap();
        assert!(!format!("{one:?} {words}").contains(&secret));
    }

    #[test]
    fn characters_are_chosen_without_a_bias() {
        // Supply each byte value equally often. Each character must then appear equally often in
        // the password.
        let mut left = 0;
        let all = characters(FAIR * 3, |bytes| {
            left += 1;
            (0..=255).zip(bytes).for_each(|(value, byte)| *byte = value);
            Ok(())
        });
        let text = all.unwrap();
        for character in ALPHABET {
            let found = text.bytes().filter(|byte| byte == character).count();
            assert_eq!(found, 3 * FAIR / ALPHABET.len());
        }
        assert_eq!(left, 3, "only the unfair bytes are thrown away");
        assert_ne!(make(64).unwrap(), make(64).unwrap());
    }

    #[test]
    fn invalid_lengths_are_rejected() {
        for length in [0, -1, LENGTH_MAX + 1] {
            let errors = build_values("password", "p", &[("length", Value::Int(length))]);
            assert_eq!(errors.unwrap_err()[0].field, Some("length"));
        }
    }
}
