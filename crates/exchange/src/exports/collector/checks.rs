//! Checks the fields of another host's export, before this host builds a resource from these
//! fields. A field with a risky effect needs an entry in the rule's `allow` list (a "consent").
//! Each field must have the right type, and paths must stay inside the rule's directory. An invalid
//! value is rejected, never corrected.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::export::OfferedExport;
use crate::exports::ReasonCode;
use crate::exports::operator_settings::policy::Ruling;
use crate::exports::records::record::shown;
use quorate_base::ident::{HostName, ResourceId, shown_up_to};
use quorate_base::spec::rule::Allowance;
use quorate_base::spec::{Fields, Value};
use quorate_engine::graph::Built;
use quorate_kinds::kind::{FieldDef, FieldError, FieldType, Kind, Power, VALIDATE};
use quorate_machine::path::clean;
use quorate_template::FullRule;

/// Whether `path` could lead outside the directory `within`. Any `..` counts as an escape, even in
/// `a/..`, because `a` may be a symbolic link.
///
/// If `within` is `/srv/`, the path `/srv` also counts as an escape. In quorate, a path without a
/// trailing slash denotes a file. So an export with that path could replace the directory with a
/// file.
pub(super) fn leaves(path: &str, within: &str) -> bool {
    let itself = || !path.ends_with('/') && clean(path) == clean(within);
    match path.strip_prefix(within) {
        Some(rest) => rest.split('/').any(|part| part == "..") || itself(),
        None => true,
    }
}

/// Rejects an export that sets the mode, owner or group of the rule's target directory (`within`).
/// Exports may set these fields only for paths inside that directory.
pub(super) fn rights(path: &str, within: &str, given: &Fields) -> Result<(), (ReasonCode, String)> {
    let own = clean(path) == clean(within);
    match ["mode", "dirmode", "owner", "group"]
        .into_iter()
        .find(|name| own && given.contains_key(name))
    {
        None => Ok(()),
        Some(name) => {
            let text = format!(
                "exports may not change the {name} of the rule's target directory {within}"
            );
            Err((ReasonCode::Xc04, text))
        }
    }
}

/// Normalises `within`, the directory that a collected resource must stay inside. Returns `None`
/// for `/`, because no path can be outside `/`.
pub(super) fn fence(within: &str) -> Option<Arc<Path>> {
    let clean = clean(within);
    (clean != "/").then(|| Path::new(&clean).into())
}

/// An error message about a field is cut off after this many characters. The error can quote a
/// value from another host, so it needs a limit. The limit is high enough for a message that quotes
/// a long path and then gives the cause of the error.
const FIELD_ERROR_MAX: usize = 400;

/// Builds a resource from the fields. Also returns the path that the resource manages, if any.
pub(super) fn build(
    kind: &Kind,
    id: &ResourceId,
    fields: &Fields,
) -> Result<(Built, Option<PathBuf>), (ReasonCode, String)> {
    match kind.build(id, fields) {
        Ok(resource) => {
            let path = resource.hints().path;
            Ok((Built::new(fields, resource), path))
        }
        Err(errors) => {
            let cause = |error: &FieldError| shown_up_to(&error.message, FIELD_ERROR_MAX);
            let all: Vec<String> = errors.iter().map(cause).collect();
            Err((ReasonCode::Xc07, all.join("; ")))
        }
    }
}

pub(super) fn check_fields(kind: &Kind, fields: &Fields) -> Result<(), (ReasonCode, String)> {
    for (name, value) in fields {
        let Some(known) = kind.fields().iter().find(|known| known.name == name) else {
            return Err((ReasonCode::Xc07, format!("unknown field `{}`", shown(name))));
        };
        if !fits(known, value) {
            let (wanted, got) = (wanted(known.ty), got(value));
            return Err((
                ReasonCode::Xc07,
                format!("the field `{name}` must be {wanted}, not {got}"),
            ));
        }
    }
    Ok(())
}

fn fits(known: &FieldDef, value: &Value) -> bool {
    let scalar = |value: &Value| !matches!(value, Value::List(_) | Value::Map(_));
    match (known.ty, value) {
        (FieldType::Str, Value::Str(_))
        | (FieldType::Bool, Value::Bool(_))
        | (FieldType::Int, Value::Int(_)) => true,
        (FieldType::StrList, Value::List(items)) => items.iter().all(scalar),
        (FieldType::StrMap, Value::Map(entries)) => entries.values().all(scalar),
        _ => false,
    }
}

fn wanted(ty: FieldType) -> &'static str {
    match ty {
        FieldType::Str => "text",
        FieldType::Bool => "true or false",
        FieldType::Int => "a whole number",
        FieldType::StrList => "a list of simple values",
        FieldType::StrMap => "a map of simple values",
    }
}

fn got(value: &Value) -> &'static str {
    match value {
        Value::Bool(_) => "a boolean",
        Value::Int(_) => "a whole number",
        Value::Str(_) => "text",
        Value::List(_) => "a list",
        Value::Map(_) => "a map",
    }
}

/// Describes the risk of a kind such as `exec`.
pub(super) fn risk_of(kind: &Kind) -> String {
    format!("`{}` resources can harm this host", kind.name())
}

/// The error for a dangerous kind that the rule does not allow.
pub(super) fn needs_power(kind: &Kind) -> String {
    needs_consent(&risk_of(kind), Allowance::Power)
}

fn needs_consent(risk: &str, consent: Allowance) -> String {
    format!("{risk}, so the rule needs `allow: [{}]`", consent.as_str())
}

/// The error for a dangerous export from a host that etcd has not authenticated.
pub(super) fn not_authenticated(host: &HostName) -> String {
    format!(
        "this kind of resource is accepted only from authenticated hosts, and {host} is not \
         authenticated. To turn on authentication, run `quorate cluster auth enable`"
    )
}

/// Checks that the rule may collect this kind from this exporting host.
pub(super) fn consent_to_kind(
    rule: &FullRule,
    one: &OfferedExport<'_>,
) -> Result<(), (ReasonCode, String)> {
    if one.kind.power() != Power::Powerful {
        return Ok(());
    }
    let (name, allows) = (one.kind.name(), |consent| rule.allow.contains(&consent));
    let refused = |text: String| Err((ReasonCode::Xc06, text));
    if !allows(Allowance::Power) {
        return refused(needs_power(one.kind));
    }
    if allows(Allowance::Unauthenticated) {
        return Ok(());
    }

    // Name all steps that are left, so that none of them comes as a surprise.
    let entry = format!(
        "add `allow: {{kinds: [{name}]}}` to the policy's `rules`, as `quorate exports policy \
         --help` shows"
    );
    let host = &one.export.address.from;
    match (one.authenticated, matches!(one.ruling, Ruling::Allowed(_))) {
        (true, true) => Ok(()),
        (true, false) => {
            refused(format!("the export policy does not allow `{name}` resources; {entry}"))
        }
        (false, true) => refused(not_authenticated(host)),
        (false, false) => refused(format!(
            "{}, and then {entry}. A `value` with `gather` needs neither",
            not_authenticated(host)
        )),
    }
}

/// Rejects a `validate` that the exporting host can influence. No consent allows it.
pub(super) fn no_command(given: &Fields) -> Result<(), (ReasonCode, String)> {
    let text = "`validate` runs a command, so only the rule can set it, as a fixed text";
    if given.contains_key(VALIDATE) { Err((ReasonCode::Xc06, text.to_owned())) } else { Ok(()) }
}

/// Checks that the rule allows the risky actions that a resource would perform. For example, a `kv`
/// resource that has no value deletes its key. To collect such a resource, the rule needs
/// `allow: [remove]`. The `whole` parameter holds all fields of the resource. The `given` parameter
/// holds only the fields that the exporting host chose.
pub(super) fn consent_to_fields(
    rule: &FullRule,
    kind: &Kind,
    given: &Fields,
    whole: &Fields,
) -> Result<(), (ReasonCode, String)> {
    no_command(given)?;
    // Rules and policies that allow probes were written when no probe could run a command.
    if kind.name() == "probe" && whole.contains_key("cmd") {
        let text = "a collected `probe` cannot have `cmd`; declare the probe on this host instead";
        return Err((ReasonCode::Xc06, text.to_owned()));
    }
    if kind.name() == "line"
        && !whole.contains_key("marker")
        && matches!(given.get("content"), Some(Value::Str(text)) if text.lines().count() > 1)
    {
        let text = "`content` has more than one line; a collected block needs `marker`";
        return Err((ReasonCode::Xc07, text.to_owned()));
    }
    for (consent, what) in (kind.needed_allowances)(given, whole) {
        if !rule.allow.contains(&consent) {
            return Err((ReasonCode::Xc06, needs_consent(&what, consent)));
        }
    }
    Ok(())
}
