//! The input and the output of a collect rule: an export, and the candidate resource that the rule
//! makes from it.
//!
//! A rule cannot use sealed (encrypted) fields in a condition, in a resource name, or in a path.
//! Otherwise, secrets could appear in logs and error messages.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};

use super::CompiledRule;
use crate::exports::operator_settings::policy::Ruling;
use crate::exports::records::record::shown;
use crate::exports::{Content, Export, ReasonCode, sealing};
use quorate_base::ident::{HostName, ResourceId, shown_up_to};
use quorate_base::spec::{Fields, Meta};
use quorate_engine::graph::Built;
use quorate_kinds::kind::Kind;
use quorate_template::FullRule;
use quorate_template::matching::{Subject, ThisHost, Vars};

/// One export, with details about the exporting host, such as its labels. Also holds the export
/// policy's decision about this export.
pub(super) struct OfferedExport<'a> {
    pub(super) kind: &'static Kind,
    pub(super) export: &'a Export,
    pub(super) host_labels: &'a BTreeMap<String, String>,
    pub(super) authenticated: bool,
    pub(super) ruling: Ruling,
    /// All fields after decryption. `None` if the export has no sealed fields.
    pub(super) opened: Option<Fields>,
}

static NO_FIELDS: LazyLock<Fields> = LazyLock::new(Fields::new);

/// Decrypts an export that has sealed fields. Returns all its fields, or the reason why this host
/// cannot decrypt them.
pub(super) fn opened(
    export: &Export,
    me: &ThisHost,
) -> Result<Option<Fields>, (ReasonCode, String)> {
    match &export.content {
        Content::Sealed(sealed) => sealing::open(export, sealed, me).map(Some),
        _ => Ok(None),
    }
}

/// What the conditions of a rule see of an export. That excludes its sealed fields.
pub(super) fn subject_of<'a>(
    export: &'a Export,
    host_labels: &'a BTreeMap<String, String>,
) -> Subject<'a> {
    let address = &export.address;
    Subject {
        name: &address.name,
        kind: &address.kind,
        host: &address.from,
        channel: &address.channel,
        labels: &export.labels,
        host_labels,
        fields: export.content.open().unwrap_or(&NO_FIELDS),
    }
}

/// The longest list of [`names_in`], in characters. Another host chooses the names.
const NAMES_MAX: usize = 300;

/// Tells the author of a template which names an export has.
pub(super) fn names_in(export: &Subject<'_>) -> String {
    let mut names = Vec::from(["name", "kind", "host", "channel"].map(str::to_owned));
    names.extend(export.fields.keys().map(|field| format!("fields.{field}")));
    names.extend(export.labels.keys().map(|key| format!("labels.{key}")));
    names.extend(export.host_labels.keys().map(|key| format!("host_labels.{key}")));
    format!("this export has {}", shown_up_to(&names.join(", "), NAMES_MAX))
}

/// Two sets of variables for the templates of a collect rule. One set has only the export's
/// plain-text fields (`open`). The other set also has the export's sealed fields, in decrypted form
/// (`opened`).
pub(super) struct TemplateValues<'a> {
    pub(super) open: Vars<'a>,
    /// The template variables including the decrypted data, or `None` if nothing was decrypted.
    /// These variables are used only to render resource fields that may hold a secret. Such fields
    /// are never printed, so decrypted data cannot leak into logs.
    pub(super) opened: Option<Vars<'a>>,
}

impl<'a> TemplateValues<'a> {
    /// Returns the variables for rendering the template in `field`. They include decrypted data
    /// only if the field may hold a secret.
    pub(super) fn of(&self, kind: &Kind, field: &str) -> &Vars<'a> {
        let opened = self.opened.as_ref().filter(|_| kind.sealable().contains(&field));
        opened.unwrap_or(&self.open)
    }

    /// Whether the value of this field may contain decrypted data from the export.
    pub(super) fn hides(&self, kind: &Kind, field: &str) -> bool {
        self.opened.is_some() && kind.sealable().contains(&field)
    }
}

impl OfferedExport<'_> {
    /// Builds the variables that a rule's templates can use when the host `me` collects this
    /// export.
    pub(super) fn seen<'a>(&'a self, me: &'a ThisHost) -> TemplateValues<'a> {
        let open = self.subject();
        let opened = self.opened.as_ref().map(|fields| Subject { fields, ..open });
        TemplateValues {
            open: Vars::of_export(&open, me),
            opened: opened.map(|subject| Vars::of_export(&subject, me)),
        }
    }

    pub(super) fn subject(&self) -> Subject<'_> {
        subject_of(self.export, self.host_labels)
    }

    /// The fields of the export, or the reason why this host cannot read them.
    pub(super) fn fields(&self) -> Result<&Fields, (ReasonCode, String)> {
        if let Some(opened) = &self.opened {
            return Ok(opened);
        }
        match &self.export.content {
            Content::Fields(fields) => Ok(fields),
            Content::Sealed(_) => Err((
                ReasonCode::Xc13,
                "it is encrypted, and this host cannot decrypt it".to_owned(),
            )),
            Content::Unknown(why) => Err((ReasonCode::Xc12, shown(why))),
            Content::Broken(why) => {
                Err((ReasonCode::Xc07, format!("the export is damaged or unreadable ({why})")))
            }
        }
    }
}

/// An export that a rule selected. A conflict can still prevent it from being applied.
#[derive(Clone)]
pub(super) struct Candidate {
    pub(super) id: ResourceId,
    pub(super) from: Vec<HostName>,
    pub(super) fields: Fields,
    pub(super) meta: Arc<Meta>,
    /// The resource that was built from `fields`.
    pub(super) built: Built,
    /// The path that the resource manages. No two resources may manage the same path.
    pub(super) target: Option<PathBuf>,
    /// The directory that the resource's paths must stay inside.
    pub(super) within: Option<Arc<Path>>,
    /// The rule that selected the export. `None` if the rule has the format of mgmt, which
    /// comes from the configuration tool mgmt.
    pub(super) rule: Option<Arc<CompiledRule>>,
    pub(super) revision: i64,
}

impl Candidate {
    /// Whether the candidate was selected by the collect rule `rule`.
    pub(super) fn is_of(&self, rule: &FullRule) -> bool {
        self.rule.as_ref().is_some_and(|one| one.declared.id == rule.id)
    }
}
