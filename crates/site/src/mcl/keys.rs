//! The keys of a resource in mcl, and their types.
//!
//! In mcl, a `value` resource can receive only strings.

use super::Data;
use super::syntax::{Key, Type};
use crate::yaml::program::unsupported;
use quorate_base::diag::{Diagnostic, Span, suggest};
use quorate_kinds::kind::{FieldType, Kind};

/// The fields of the kind `test` that mcl calls otherwise.
const OF_TEST: [(&str, &str); 6] = [
    ("stringptr", "str"),
    ("int64ptr", "int64"),
    ("boolptr", "bool"),
    ("sendvalue", "send_value"),
    ("expectrecv", "expect_recv"),
    ("onlyshow", "only_show"),
];

const META: [(&[&str], FieldType); 4] = [
    (
        &[
            "autoedge",
            "autogroup",
            "dollar",
            "hidden",
            "noop",
            "realize",
            "reset",
            "retryreset",
            "reverse",
            "rewatch",
        ],
        FieldType::Bool,
    ),
    (&["burst", "delay", "poll", "retry", "timeout"], FieldType::Int),
    (&["allow", "export", "seal", "sema"], FieldType::StrList),
    (&["within"], FieldType::Str),
];

/// The name of a field in YAML.
pub(crate) fn field_name<'n>(kind: &Kind, name: &'n str) -> &'n str {
    let other = OF_TEST.iter().find(|(own, _)| kind.name() == "test" && *own == name);
    other.map_or(name, |(_, other)| other)
}

fn type_of(field: FieldType) -> Type {
    match field {
        FieldType::Str => Type::Str,
        FieldType::Bool => Type::Bool,
        FieldType::Int => Type::Int,
        FieldType::StrList => Type::List(Type::Str.into()),
        FieldType::StrMap => Type::Map([Type::Str, Type::Str].into()),
    }
}

pub(super) fn field(kind: &Kind, name: &str, span: Span) -> Result<Type, Diagnostic> {
    let fields = kind.fields().iter();
    let found = fields.clone().find(|field| field.name == field_name(kind, name));
    found.map(|field| type_of(field.ty)).ok_or_else(|| {
        let help = match name {
            _ if unsupported::field(kind.name(), name) => Some("remove it".to_owned()),
            "before" | "depend" | "notify" | "listen" | "meta" => {
                Some("start it with a capital letter".to_owned())
            }
            _ => suggest(name, fields.map(|field| field.name), "supported fields"),
        };
        let message = format!("the kind `{}` does not support a field `{name}`", kind.name());
        Diagnostic::error(span, message)
            .with_help(help.as_deref().unwrap_or("`quorate schema` lists its fields"))
    })
}

pub(super) fn sent(kind: &Kind, name: &str, span: Span) -> Result<Type, Diagnostic> {
    let keys = kind.sends().iter();
    keys.clone().find(|key| key.name == name).map(|key| type_of(key.ty)).ok_or_else(|| {
        let help = suggest(name, keys.map(|key| key.name), "it sends");
        let found =
            Diagnostic::error(span, format!("the kind `{}` sends no `{name}`", kind.name()));
        found.with_help(help.as_deref().unwrap_or("choose another sender"))
    })
}

pub(super) fn meta(name: &str, collects: bool, span: Span) -> Result<Type, Diagnostic> {
    let error = |what| Diagnostic::error(span, format!("{} {what}", Key::Meta(name.into())));
    match name {
        "limit" => Ok(Type::Float),
        "within" | "allow" if !collects => {
            Err(error("belongs in `collect`").with_help("remove it"))
        }
        _ => META
            .iter()
            .find(|(names, _)| names.contains(&name))
            .map(|(_, ty)| type_of(*ty))
            .ok_or_else(|| {
                let known = META.iter().flat_map(|(names, _)| *names).copied().chain(["limit"]);
                Diagnostic {
                    help: suggest(name, known, "supported are"),
                    ..error("is not supported")
                }
            }),
    }
}

/// The error for a meta parameter with a value that quorate does not support.
pub(crate) fn unsupported_meta(name: &str, value: &Data, span: Span) -> Option<Diagnostic> {
    let (subject, help) = match (name, value) {
        ("reverse", Data::Bool(true)) => {
            ("Meta:reverse", "write `gone: remove` where a site uses the role")
        }
        ("poll", Data::Int(-1)) => ("Meta:poll => -1", "write seconds, or 0 to watch for changes"),
        _ => return None,
    };
    Some(Diagnostic::error(span, format!("`{subject}` is not supported")).with_help(help))
}
