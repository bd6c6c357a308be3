//! Recognises the resources that only an agent with the ability `health` or `headers` can run.

use super::{ARCHIVE, str_field};
use crate::graph::ResourceSpec;

/// The fields of this kind that need the ability `health`.
pub fn fields(kind: &str) -> &'static [&'static str] {
    match kind {
        ARCHIVE => &["once", "sha512"],
        "probe" => &["every", "fall", "rise", "check_timeout", "certificate"],
        "exec" | "svc" => &["lock"],
        _ => &[],
    }
}

/// Whether this field needs the ability `headers`.
pub fn is_headers(kind: &str, field: &str) -> bool {
    kind == "probe" && field == "headers"
}

/// Whether this resource needs the ability `health`.
pub fn covers(resource: &ResourceSpec) -> bool {
    let terms = resource.export.as_ref().map(|export| &export.terms);
    terms.is_some_and(|terms| terms.health().is_some() || terms.lifetime.is_short())
        || fields(resource.id.kind()).iter().any(|field| resource.fields.contains_key(field))
        || (resource.id.kind() == ARCHIVE && names_new_compression(resource))
}

/// Only the host sees the content of an archive, so its name has to tell bzip2 and zstd.
fn names_new_compression(archive: &ResourceSpec) -> bool {
    let origin = str_field(&archive.fields, "url").or(str_field(&archive.fields, "source"));
    let name = origin.unwrap_or_default().split(['?', '#']).next().unwrap_or_default();
    [".bz2", ".tbz", ".tbz2", ".zst", ".tzst"].iter().any(|suffix| name.ends_with(suffix))
}
