//! Recognises the resources that only an agent with the ability `health` can run.

use crate::graph::ResourceSpec;

/// The fields of this kind that older agents lack.
pub fn fields(kind: &str) -> &'static [&'static str] {
    match kind {
        "probe" => &["every", "fall", "rise", "check_timeout", "certificate"],
        "exec" | "svc" => &["lock"],
        _ => &[],
    }
}

/// Whether older agents reject this resource.
pub fn covers(resource: &ResourceSpec) -> bool {
    let terms = resource.export.as_ref().map(|export| &export.terms);
    terms.is_some_and(|terms| terms.health().is_some() || terms.lifetime.is_short())
        || fields(resource.id.kind()).iter().any(|field| resource.fields.contains_key(field))
}
