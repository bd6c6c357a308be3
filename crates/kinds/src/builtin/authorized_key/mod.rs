//! The kind `ssh:authorized_key`: lets one public key log in as a user. The resource edits only the
//! lines with this key, and with the key that it had before.

mod entry;
mod modes;
mod options;
mod undo;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::shared::access::key::{self, KeyIndex, KeyLine};
use crate::shared::access::key_file::KeyFile;
use async_trait::async_trait;
use nix::unistd::{Uid, User};
pub(crate) use undo::{closed_key, key_of_entry, replaced_keys};

use crate::kind::fields::{Reader, text};
use crate::kind::{
    Aspect, Conduct, Context, Damage, FieldDef, FieldError, Hints, KeyEntry, Kind, KindPaths, Name,
    Outcome, Pace, Power, Relations, Resource, Stake, Watch, needs_root,
};
use crate::shared::access::key_search::{KEYS, look_up};
use crate::shared::edit;
use quorate_base::ident::ResourceId;
use quorate_base::spec::Fields;
use quorate_machine::confine::ConfinedPath;
use quorate_machine::obstacle::OTHER_WRITER;

const USERS: &str = "/etc/passwd";

const FIELDS: &[FieldDef] = &[
    FieldDef::text("user", "the name of the user who may log in with the key")
        .also_called("become_user runas run_as owner"),
    FieldDef::text("content", "the whole line, as in a `.pub` file; it may start with options")
        .also_called("line block text body data"),
    FieldDef::state("`exists` (the default) or `absent`, which removes the key")
        .in_ansible(&[("present", "exists")]),
    FieldDef::text("key", "the public key in base64, instead of `content`")
        .also_called("option setting"),
    FieldDef::text("type", "the type of `key`, such as `ssh-ed25519`; default: the key's own type")
        .also_called("fstype"),
    FieldDef::text("comment", "the comment at the end of the line").also_called("fullname"),
    FieldDef::list("options", "the options before the key, such as `restrict`").also_called("opts"),
    FieldDef::text(
        "file",
        "absolute path of the file; set it if you have changed sshd's `AuthorizedKeysFile`, or \
         for an LDAP user whose home is outside `/home`; default: `.ssh/authorized_keys` in the \
         user's home",
    )
    .also_called("dest path target filename"),
    FieldDef::flag("mkdir", "creates missing directories in the user's home; default: true"),
];

const CONDUCT: Conduct = Conduct {
    power: Power::Powerful,
    retries: |_| Some(Pace::Quick),
    damage: Damage { stake: Some(Stake::Key), ..Damage::NONE },
    runs_in_container: true,
};

/// The kind `ssh:authorized_key`.
pub(super) static KIND: Kind = Kind {
    places: &["user", "file"],
    paths: Some(KindPaths { of: paths, usual_directory: "/home/", ..KindPaths::FILE }),
    sealable: &["content", "key"],
    inverse: crate::kind::fields::with_state_absent,
    subject,
    managed_object,
    aspects,
    flapping_cause: |_| Some(OTHER_WRITER),
    undo: Some(&undo::Keys),
    other_names: "authorized_key ssh_authorized_key ssh_auth ssh_key sshkey",
    ..Kind::new("ssh:authorized_key", CONDUCT, FIELDS, build)
};

/// Without `file`, the path depends on the user's home, which only the run looks up.
fn paths(_: &ResourceId, fields: &Fields) -> Vec<String> {
    Vec::from_iter(text(fields, "file").map(str::to_owned))
}

fn subject(_: &ResourceId, fields: &Fields) -> Option<String> {
    let (key, _) = read_line(&mut Reader::new(fields))?;
    Some(format!("{} {key}", text(fields, "user")?))
}

fn managed_object(_: &ResourceId, fields: &Fields) -> Option<String> {
    let by_user = || Some(format!("the SSH keys of {}", text(fields, "user")?));
    text(fields, "file").map(quorate_machine::path::clean).or_else(by_user)
}

fn aspects(_: &ResourceId, fields: &Fields) -> Vec<Aspect> {
    let mut reader = Reader::new(fields);
    let present = reader.present();
    let entry = |(key, line)| Aspect::Entry(key, present.then_some(line));
    read_line(&mut reader).map(entry).into_iter().collect()
}

fn build(_: &ResourceId, fields: &Fields) -> Result<Arc<dyn Resource>, Vec<FieldError>> {
    let mut reader = Reader::new(fields);
    let user = reader.owned("user").unwrap_or_default();
    if user.is_empty() || user.contains(|c: char| c == '/' || c == ':' || c.is_control()) {
        let message = "`user` is missing or is not the name of a user".to_owned();
        reader.refuse("user", message, "name the user who may log in with the key");
    }
    let (key, line) = read_line(&mut reader).unwrap_or_default();
    let wanted = Wanted {
        line: reader.present().then(|| line.clone()),
        entry: KeyEntry {
            user,
            file: reader.absolute("file"),
            fingerprint: key::fingerprint(&key),
        },
        mkdir: reader.flag_or("mkdir", true),
    };
    reader.done(Arc::new(AuthorizedKey { wanted, declared_line: line }) as Arc<dyn Resource>)
}

/// Returns the key in base64 and its whole line, or records a mistake.
fn read_line(reader: &mut Reader<'_>) -> Option<(String, String)> {
    let options = reader.list("options").unwrap_or_default();
    let options = Vec::from_iter(options.iter().map(|it| options::quoted(it))).join(",");
    let is_word = key::word(&options).is_some_and(|(word, _)| word == options);
    if !is_word || options.starts_with('#') || options.contains(char::is_control) {
        let message = "an option has a line break, an open quote or an unquoted space".to_owned();
        reader.refuse("options", message, "put its value in double quotes: `command=\"ls -l\"`");
    }
    reader.need(&["type", "comment"], "key");
    let algorithm = reader.text("key").and_then(|key| key::algorithm_of(key.trim()));
    let (field, line) = match (reader.text("content"), reader.text("key")) {
        (Some(content), None) => ("content", KeyLine::parse(content)),
        (None, Some(key)) => {
            let comment = reader.text("comment").unwrap_or_default().trim();
            let line = |algorithm| KeyLine { options: "", algorithm, key: key.trim(), comment };
            ("key", algorithm.as_deref().map(line))
        }
        _ => {
            let message = "the resource needs either `content` or `key`".to_owned();
            reader.refuse("content", message, "set `content` to the line of the `.pub` file");
            return None;
        }
    };
    let Some(mut line) = line else {
        let message = format!("`{field}` is not a complete public key");
        reader.refuse(field, message, "set `content` to the whole line of the `.pub` file");
        return None;
    };
    if reader.text("type").is_some_and(|given| given != line.algorithm) {
        let message = format!("the key has the type `{}`", line.algorithm);
        reader.refuse("type", message, "correct `type`, or remove it");
    }
    if line.options.is_empty() {
        line.options = &options;
    } else if !options.is_empty() {
        let message = "`content` already starts with options".to_owned();
        reader.refuse("options", message, "write all options in one place");
    }
    let is_written = is_word && reader.text("state") != Some("absent");
    if let Some((number, why)) = options::mistake(line.options).filter(|_| is_written) {
        let field = if options.is_empty() { "content" } else { "options" };
        let message = format!("option {number} of the key {why}, so the key would not work");
        reader.refuse(field, message, "see AUTHORIZED_KEYS in `man sshd`");
    }
    if reader.text("content").unwrap_or(line.comment).trim().contains(['\n', '\r', '\0']) {
        let field = if field == "key" { "comment" } else { field };
        let message = format!("`{field}` has more than one line");
        reader.refuse(field, message, "declare one resource for each key");
    }
    Some((line.key.to_owned(), line.text()))
}

#[derive(Clone, Debug)]
struct Wanted {
    entry: KeyEntry,
    /// `None` if the key must be absent.
    line: Option<String>,
    mkdir: bool,
}

impl Wanted {
    fn converge(&self, cx: &Context) -> Result<Outcome, String> {
        let name = &self.entry.user;
        let missing =
            format!("the user `{name}` does not exist; create it, or name another `user`");
        let user = look_up(name)?;
        let outcome = match (&user, &self.line) {
            (Some(user), _) => self.converge_for(user, cx)?,
            (None, None) => self.entry.remove(None, |_| false, cx)?,
            (None, Some(_)) if cx.apply => return Err(missing),
            (None, Some(_)) => return Ok(Outcome::NotYet(missing)),
        };
        let mut steps = Vec::from_iter(outcome.status_text());
        if entry::retire_earlier(self.line.as_ref().map(|_| &self.entry), cx)?
            && (self.line.is_some() || steps.is_empty())
        {
            steps.push("earlier key removed".to_owned());
        }
        if let Some(user) = user.as_ref().filter(|_| self.line.is_some()) {
            let at = ConfinedPath { path: &self.path(user), within: cx.within.as_deref() };
            steps.extend(KeyFile { at, user, mkdir: false }.check_modes(cx)?);
        }
        Ok(Outcome::of_steps(&steps, cx.apply))
    }

    fn converge_for(&self, user: &User, cx: &Context) -> Result<Outcome, String> {
        // Only root can even read the keys of another user.
        if cx.apply && user.uid != Uid::effective() {
            needs_root("manage the SSH keys of another user")?;
        }
        let mut earlier = self.record(user, cx)?;
        let path = self.path(user);
        earlier.retain(|old| !old.is_declared_in(&path, cx));
        let Some(line) = &self.line else {
            for old in &earlier {
                old.remove(Some(user), |_| false, cx)?;
            }
            let stays = |file: &Path| file != path && self.entry.is_declared_in(file, cx);
            return self.entry.remove(Some(user), stays, cx);
        };
        let at = ConfinedPath { path: &path, within: cx.within.as_deref() };
        let file = KeyFile { at, user, mkdir: self.mkdir };
        let replaced = Vec::from_iter(earlier.iter().map(|old| old.fingerprint.as_str()));
        let index = cx.cache.get::<KeyIndex>();
        let fingerprint = &self.entry.fingerprint;
        let plan = |old: &[u8]| Ok(key::plan_in_place(old, fingerprint, line, &replaced, &index));
        let outcome = edit::announced(&file, cx, plan)?;
        // sshd reads a second file too.
        for old in &earlier {
            old.remove(Some(user), |other| other == path, cx)?;
        }
        Ok(outcome)
    }

    fn path(&self, user: &User) -> PathBuf {
        self.entry.file.clone().unwrap_or_else(|| user.dir.join(KEYS))
    }

    /// The file to watch. This runs on the agent's loop, so it asks no directory service.
    fn likely_path(&self) -> PathBuf {
        self.entry.file.clone().unwrap_or_else(|| {
            let users = std::fs::read(USERS).unwrap_or_default();
            let users = String::from_utf8_lossy(&users);
            let entry = users.lines().find(|line| line.split(':').next() == Some(&self.entry.user));
            let home = entry.and_then(|line| line.split(':').nth(5));
            let home = home.filter(|home| home.starts_with('/'));
            let home = home.map_or_else(|| format!("/home/{}", self.entry.user), str::to_owned);
            quorate_machine::path::clean(&format!("{home}/{KEYS}")).into()
        })
    }
}

#[derive(Debug)]
struct AuthorizedKey {
    wanted: Wanted,
    /// The line with the key, even if that must be absent.
    declared_line: String,
}

#[async_trait]
impl Resource for AuthorizedKey {
    fn watches(&self) -> Vec<Watch> {
        let path = self.wanted.likely_path();
        let is_revoked = self.wanted.line.is_none() && self.wanted.entry.file.is_none();
        let old = is_revoked.then(|| path.with_file_name("authorized_keys2"));
        let paths = [path, USERS.into()].into_iter().chain(old);
        paths.map(|path| Watch::Path { path: path.into(), children: false }).collect()
    }

    fn watches_vary(&self) -> bool {
        self.wanted.entry.file.is_none()
    }

    fn hints(&self) -> Hints {
        Hints { path: self.wanted.entry.file.clone(), directory: false }
    }

    fn further_paths(&self) -> Vec<PathBuf> {
        Vec::from_iter(self.writes_at())
    }

    fn relations(&self) -> Option<Relations> {
        let Wanted { entry, line, .. } = &self.wanted;
        let needs = vec![Name::User(entry.user.clone())];
        let provides = Vec::from_iter(line.as_ref().map(|_| Name::Key(Box::new(entry.clone()))));
        Some(Relations { provides, needs, absent: line.is_none(), ..Relations::default() })
    }

    /// A revoked key may be in two files.
    fn edit_group(&self) -> Option<String> {
        let KeyEntry { user, file, .. } = &self.wanted.entry;
        self.wanted.line.as_ref().map(|_| format!("the keys of {user} in {file:?}"))
    }

    /// A missing mount must not delay the end of an access.
    fn writes_at(&self) -> Option<PathBuf> {
        self.wanted.line.as_ref().map(|_| self.wanted.likely_path())
    }

    async fn run(&self, cx: &Context) -> Result<Outcome, String> {
        cx.cache.get::<KeyIndex>().learn(self.declared_line.as_bytes());
        let wanted = self.wanted.clone();
        edit::run(cx, move |cx| wanted.converge(cx)).await
    }
}

#[cfg(test)]
mod tests;
