//! The kind `repository`: a package source for apt or dnf, with the key that signs it.
//!
//! A `run` lets the package manager judge each change in a `trial`, and keeps a `record` of the
//! version that has worked. The kind `file` writes and undoes both files.

mod alarms;
mod key;
mod openpgp;
mod record;
mod run;
mod undo;

use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock, Mutex, PoisonError};

use async_trait::async_trait;

use self::key::SourceKey;
use self::run::Run;
use super::file;
use super::pkg::apt::{Apt, LISTS_LOCK};
use super::pkg::dnf::Dnf;
use super::pkg::keys;
use super::pkg::sources::format::Format;
use super::pkg::sources::trial::SourceFile;
use crate::kind::fields::{Reader, with_state_absent};
use crate::kind::{
    Aspect, Conduct, Context, Damage, FieldDef, FieldError, Hints, Kind, Notation, Outcome, Pace,
    Power, Relations, Resource, Watch,
};
use crate::shared::edit;
use quorate_base::ident::ResourceId;
use quorate_base::spec::{Fields, Value};
use quorate_machine::blocking::blocking;
use quorate_machine::obstacle::OTHER_WRITER;
use quorate_machine::source::Source;

const FIELDS: &[FieldDef] = &[
    FieldDef::text("url", "the base URL of the repository").also_called("baseurl uri uris repo"),
    FieldDef::text("suites", "apt's suites, such as `stable` or `./`; omit this field for dnf")
        .written_as(Notation::Joined(" ")),
    FieldDef::text("components", "apt's components, such as `main contrib`")
        .written_as(Notation::Joined(" ")),
    FieldDef::map(
        "options",
        "other settings of the repository, such as `Architectures` or `priority`; with dnf, the \
         agent can test the key only if you set `repo_gpgcheck`",
    )
    .also_called("opts"),
    FieldDef::text("key", "the text of the public signing key").also_called("option setting"),
    FieldDef::text("key_file", "a local file with the key"),
    FieldDef::text(
        "key_url",
        "the URL of the key; needs `fingerprint` or `sha256`; an expired key is downloaded again \
         every day",
    )
    .also_called("gpgkey signed_by"),
    FieldDef::text(
        "fingerprint",
        "the expected fingerprint of each signing key, separated by commas; unlike `sha256`, it \
         still matches after the vendor has extended the key",
    ),
    FieldDef::text("sha256", "the checksum of the key file").also_called("checksum source_hash"),
    FieldDef::state("`exists` (the default) or `absent`").in_ansible(&[("present", "exists")]),
];

/// Sources change one at a time, so that two of them cannot miss their conflict.
static TURN: Mutex<()> = Mutex::new(());

const CONDUCT: Conduct = Conduct {
    power: Power::Powerful,
    retries: |_| Some(Pace::Slow),
    damage: Damage::NONE,
    runs_in_container: true,
};

/// The kind `repository`.
pub(crate) static KIND: Kind = Kind {
    inputs: |_| &["key_file"],
    inverse: with_state_absent,
    managed_object: |id, fields| Some(Repository::of(id, fields).source_path()),
    aspects: |id, fields| {
        vec![Repository::of(id, fields).text.map_or(Aspect::Exists(false), Aspect::Whole)]
    },
    flapping_cause: |_| Some(OTHER_WRITER),
    unblocks: true,
    is_untried_source: record::is_untried,
    undo: Some(&undo::Repositories),
    other_names: "apt_repository yum_repository deb822_repository apt_key yumrepo pkgrepo repo",
    ..Kind::new("repository", CONDUCT, FIELDS, build)
};

fn build(id: &ResourceId, fields: &Fields) -> Result<Arc<dyn Resource>, Vec<FieldError>> {
    let mut reader = Reader::new(fields);
    let repository = Repository::read(id, &mut reader);

    let mut errors = reader.done(()).err().unwrap_or_default();
    if !super::pkg::sources::format::is_name(id.name()) {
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
        let _turn = TURN.lock().unwrap_or_else(PoisonError::into_inner);
        let fields = Fields::from([("state", Value::Str("absent".to_owned()))]);
        let mut steps = Vec::new();
        for path in self.paths() {
            if file::run_as_file(&path, &fields, cx)? != Outcome::Unchanged {
                steps.push(format!("{path} removed"));
            }
        }
        Ok(Outcome::of_steps(&steps, cx.apply))
    }

    /// The keys that others bring.
    fn other_keys(&self) -> Vec<PathBuf> {
        let mut keys = keys::named_in(self.text.as_deref().unwrap_or_default());
        keys.retain(|key| Some(key) != self.second_path().as_ref());
        keys.extend(self.key_file().map(Path::to_owned));
        keys
    }

    /// `None` if the source must be absent.
    fn run_in<'a>(&'a self, cx: &'a Context) -> Option<Run<'a>> {
        let text = self.text.as_ref()?;
        let source = SourceFile { format: self.format, path: self.source_path().into(), text };
        Some(Run { repository: self, source, cx })
    }

    fn converge(&self, cx: &Context) -> Result<Outcome, String> {
        let Some(run) = self.run_in(cx) else { return self.remove(cx) };
        match self.format {
            Format::Apt if !Apt::is_used() => {
                Err("this host does not use apt; for dnf, remove `suites`".to_owned())
            }
            Format::Dnf if !Dnf::is_used() => {
                Err("this host does not use dnf; for apt, add `suites`".to_owned())
            }
            _ if cx.apply => run.apply(),
            _ => run.preview(),
        }
    }
}

#[async_trait]
impl Resource for Repository {
    fn watches(&self) -> Vec<Watch> {
        static ALARMS: LazyLock<Arc<dyn Source>> = LazyLock::new(|| Arc::new(alarms::Alarms));
        let files = self.paths().into_iter().map(PathBuf::from).chain(self.other_keys());
        let mut watches: Vec<Watch> = files.flat_map(|path| edit::watches(&path)).collect();
        if self.text.is_some() {
            // A package may add a source that conflicts with this one.
            watches.extend(self.format.watches_of_sources());
            watches.push(Watch::Source(ALARMS.clone()));
            if self.format == Format::Apt {
                // Another program's update may find that the vendor has changed the key.
                watches.push(Watch::Path { path: Path::new(LISTS_LOCK).into(), children: false });
            }
        }
        watches
    }

    fn hints(&self) -> Hints {
        Hints { path: Some(self.source_path().into()), directory: false }
    }

    fn second_path(&self) -> Option<PathBuf> {
        self.key_path().map(PathBuf::from)
    }

    fn relations(&self) -> Option<Relations> {
        let text = self.text.as_ref()?;
        let after = [self.other_keys(), self.format.inputs_of_trial(text)].concat();
        Some(Relations { after, package_keys: keys::named_in(text), ..Relations::default() })
    }

    async fn run(&self, cx: &Context) -> Result<Outcome, String> {
        let repository = self.clone();
        let cx = cx.clone();
        blocking(move || repository.converge(&cx)).await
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
