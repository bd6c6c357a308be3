//! The kind `repository`: a package source for apt or dnf, with the key that signs it.
//!
//! The kind `file` writes, records and undoes both files.

mod format;
mod key;
mod openpgp;

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use async_trait::async_trait;

use self::format::Format;
use self::key::{KeyError, SourceKey};
use super::apt::{Apt, sources};
use super::dnf::Dnf;
use super::keys;
use crate::kind::atomic_write::blocking;
use crate::kind::fields::{Reader, with_state_absent};
use crate::kind::ledger::{Claim, Effect, Job, Part, Undo};
use crate::kind::obstacle::OTHER_WRITER;
use crate::kind::{
    Aspect, Context, FieldDef, FieldError, Hints, Kind, Outcome, Power, Relations, Resource, Watch,
    edit, file,
};
use quorate_base::ident::ResourceId;
use quorate_base::spec::{Fields, Value};

const FIELDS: &[FieldDef] = &[
    FieldDef::text("url", "the address of the packages"),
    FieldDef::text("suites", "needed for apt, such as `stable` or `./`"),
    FieldDef::text("components", "for apt, such as `main contrib`"),
    FieldDef::map("options", "further entries, such as `Architectures` or `priority`"),
    FieldDef::text("key", "the public key itself"),
    FieldDef::text("key_file", "a local file with the key"),
    FieldDef::text("key_url", "a key to download; needs `fingerprint` or `sha256`"),
    FieldDef::text("fingerprint", "the fingerprints of all its keys, with commas"),
    FieldDef::text("sha256", "the digest of the key's file"),
    FieldDef::text("state", "`exists` (the default) or `absent`"),
];

/// Sources change one at a time, so that the trial of each sees the others.
static TURN: Mutex<()> = Mutex::new(());

/// The kind `repository`.
pub(in crate::kind) static KIND: Kind = Kind {
    inputs: |_| &["key_file"],
    inverse: with_state_absent,
    managed_object: |id, fields| Some(Repository::of(id, fields).source_path()),
    aspects: |id, fields| {
        vec![Repository::of(id, fields).text.map_or(Aspect::Exists(false), Aspect::Whole)]
    },
    flapping_cause: |_| Some(OTHER_WRITER),
    unblocks: true,
    undo: Some(&Repositories),
    ..Kind::new("repository", Power::Powerful, FIELDS, build)
};

fn build(id: &ResourceId, fields: &Fields) -> Result<Arc<dyn Resource>, Vec<FieldError>> {
    let mut reader = Reader::new(fields);
    let repository = Repository::read(id, &mut reader);

    let mut errors = reader.done(()).err().unwrap_or_default();
    if !format::is_name(id.name()) {
        errors.push(FieldError {
            field: None,
            message: "the name cannot be that of a source's file".to_owned(),
            help: Some("use letters, digits, `-`, `_` and `.`".to_owned()),
        });
    }
    if errors.is_empty() { Ok(Arc::new(repository)) } else { Err(errors) }
}

#[derive(Clone, Debug)]
struct Repository {
    name: String,
    format: Format,
    /// `None` if the source must be absent, in both formats.
    text: Option<String>,
    key: Option<SourceKey>,
}

impl Repository {
    fn of(id: &ResourceId, fields: &Fields) -> Self {
        Repository::read(id, &mut Reader::new(fields))
    }

    fn read(id: &ResourceId, reader: &mut Reader<'_>) -> Self {
        let name = id.name().to_owned();
        if !reader.present() {
            return Repository { name, format: Format::Apt, text: None, key: None };
        }

        let format = if reader.has("suites") { Format::Apt } else { Format::Dnf };
        let key = SourceKey::read(reader);
        let text = Some(format.read_text(reader, &name, key.is_some()));
        Repository { name, format, text, key }
    }

    fn source_path(&self) -> String {
        self.format.source_path(&self.name)
    }

    fn key_path(&self) -> Option<String> {
        self.key.as_ref().map(|_| self.format.key_path(&self.name))
    }

    fn key_file(&self) -> Option<&Path> {
        self.key.as_ref()?.file()
    }

    /// All managed files. A source comes before its key.
    fn paths(&self) -> Vec<String> {
        if self.text.is_some() {
            return [self.source_path()].into_iter().chain(self.key_path()).collect();
        }
        [Format::Apt, Format::Dnf]
            .map(|it| [it.source_path(&self.name), it.key_path(&self.name)])
            .concat()
    }

    fn remove(&self, cx: &Context) -> Result<Outcome, String> {
        let fields = Fields::from([("state", Value::Str("absent".to_owned()))]);
        let mut steps = Vec::new();
        for path in self.paths() {
            if file::run_for(&path, &fields, cx)? != Outcome::Unchanged {
                steps.push(format!("{path} removed"));
            }
        }
        Ok(Outcome::of_steps(&steps, cx.apply))
    }

    /// Asks only before a change. A trial that cannot run is no reason to leave the source out.
    fn objection_of_apt(&self, text: &str) -> Option<String> {
        let path = self.source_path();
        if self.format != Format::Apt || std::fs::read_to_string(&path).is_ok_and(|old| old == text)
        {
            return None;
        }
        sources::objection(Path::new(&path), text).ok()?
    }

    /// The key comes first, because a source without it makes every update fail.
    fn write(&self, text: &str, cx: &Context) -> Result<Outcome, String> {
        match self.format {
            Format::Apt if !Apt::is_used() => {
                return Err("this host does not use apt; for dnf, remove `suites`".to_owned());
            }
            Format::Dnf if !Dnf::is_used() => {
                return Err("this host does not use dnf; for apt, add `suites`".to_owned());
            }
            _ => {}
        }

        if let Some(why) = self.objection_of_apt(text) {
            let why = format!(
                "apt could not read its sources with this one: {why}; if another file has the same \
                 source, declare that file with `state: absent`, and run this resource after it"
            );
            return if cx.apply { Err(why) } else { Ok(Outcome::NotYet(why)) };
        }

        let mut steps = Vec::new();
        if let Some((key, path)) = self.key.as_ref().zip(self.key_path()) {
            match key.armored(cx) {
                Ok(Some(armored)) => steps.extend(write_file("key", &path, &armored, cx)?),
                Ok(None) => steps.push("key downloaded".to_owned()),
                Err(error @ KeyError::Unreadable { .. }) if !cx.apply => {
                    return Ok(Outcome::NotYet(error.to_string()));
                }
                Err(error) => return Err(error.to_string()),
            }
        }
        steps.extend(write_file("source", &self.source_path(), text, cx)?);
        Ok(Outcome::of_steps(&steps, cx.apply))
    }
}

/// Keeps a file that all can read, and describes its change.
fn write_file(
    subject: &str,
    path: &str,
    content: &str,
    cx: &Context,
) -> Result<Option<String>, String> {
    let fields = Fields::from([
        ("content", Value::Str(content.to_owned())),
        ("mode", Value::Str("0644".to_owned())),
        ("parents", Value::Bool(true)),
    ]);
    let has_changed = file::run_for(path, &fields, cx)? != Outcome::Unchanged;
    Ok(has_changed.then(|| format!("{subject} written")))
}

#[async_trait]
impl Resource for Repository {
    fn watches(&self) -> Vec<Watch> {
        self.paths().iter().map(Path::new).chain(self.key_file()).flat_map(edit::watches).collect()
    }

    fn hints(&self) -> Hints {
        Hints { path: Some(self.source_path().into()), directory: false }
    }

    fn second_path(&self) -> Option<PathBuf> {
        self.key_path().map(PathBuf::from)
    }

    fn relations(&self) -> Option<Relations> {
        Some(Relations {
            after: Vec::from_iter(self.key_file().map(Path::to_owned)),
            package_keys: keys::named_in(self.text.as_ref()?),
            ..Relations::default()
        })
    }

    async fn run(&self, cx: &Context) -> Result<Outcome, String> {
        let repository = self.clone();
        let cx = cx.clone();
        blocking(move || {
            let _turn = TURN.lock().unwrap_or_else(PoisonError::into_inner);
            match &repository.text {
                Some(text) => repository.write(text, &cx),
                None => repository.remove(&cx),
            }
        })
        .await
    }
}

#[derive(Debug)]
struct Repositories;

#[async_trait]
impl Undo for Repositories {
    fn claims(&self, id: &ResourceId, fields: &Fields) -> Vec<Claim> {
        let claims = |path: &String| Claim::all(path, [Part::Existence, Part::Content, Part::Mode]);
        Repository::of(id, fields).paths().iter().flat_map(claims).collect()
    }

    async fn undo(&self, job: &Job) -> Result<Effect, String> {
        file::undo::Files.undo(job).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kind::test_run::build;

    const KEY: &str = include_str!("sample.asc");

    #[test]
    fn source_names_its_key_in_both_formats() {
        let text = |text: &str| Value::Str(text.to_owned());
        let written = |fields: &Fields| {
            Repository::of(&ResourceId::new(KIND.name, "v"), fields).text.unwrap()
        };
        let mut fields = Fields::from([("url", text("https://v.example/\n")), ("key", text(KEY))]);
        assert_eq!(
            written(&fields),
            "# quorate manages this file.\n[v]\nname=v\nbaseurl=https://v.example/\ngpgcheck=1\n\
             gpgkey=file:///etc/pki/rpm-gpg/v.asc\n"
        );

        fields.extend([("suites", text("stable")), ("components", text("main\ncontrib"))]);
        fields.insert("options", Value::Map([("types".to_owned(), text("deb-src"))].into()));
        assert_eq!(
            written(&fields),
            "# quorate manages this file.\nURIs: https://v.example/\nSuites: stable\n\
             Components: main contrib\nSigned-By: /etc/apt/keyrings/v.asc\ntypes: deb-src\n"
        );
    }

    #[test]
    fn unsafe_or_malformed_source_is_refused() {
        let other = "0".repeat(64);
        for (name, fields, wrong) in [
            ("../v", &[][..], None),
            ("v", &[("url", "deb https://v.example/ stable main")], Some("url")),
            ("v", &[("suites", "stable")], Some("suites")),
            ("v", &[("key_url", "https://v.example/key")], Some("key_url")),
            ("v", &[("key_file", "/key"), ("fingerprint", "0EBFCD88")], Some("fingerprint")),
            ("v", &[("key", KEY), ("fingerprint", &other)], Some("key")),
            ("v", &[("key", KEY), ("sha256", &other)], Some("key")),
        ] {
            let fields = [&[("url", "https://v.example/")], fields].concat();
            let errors = build(KIND.name, name, &fields).unwrap_err();
            assert_eq!(Vec::from_iter(errors.iter().map(|error| error.field)), [wrong]);
        }
    }
}
