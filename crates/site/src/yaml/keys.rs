//! The lists of keys that the readers share with the hints in [`super::habits`] and the schemas.

/// The keys that a resource's `meta` map accepts.
pub(crate) const META_KEYS: [&str; 12] = [
    "autoedge",
    "autogroup",
    "burst",
    "delay",
    "limit",
    "noop",
    "poll",
    "retry",
    "retryreset",
    "rewatch",
    "sema",
    "timeout",
];

/// The keys that a resource's `export` map accepts.
pub(crate) const EXPORT_KEYS: [&str; 13] = [
    "to", "channel", "as", "labels", "set", "only", "seal", "lifetime", "when", "while", "service",
    "drain", "linger",
];

/// The keys that every resource can have, in addition to its kind's fields.
pub(crate) const COMMON_KEYS: [&str; 6] = ["name", "meta", "recv", "hidden", "export", "hosts"];

/// The keys that every resource, rule and use of a role can have in a site, besides `hosts`.
pub(crate) const CONTROL_KEYS: [&str; 5] = ["for_each", "if", "after", "before", "notify"];

/// The keys of the graph file of a site, besides `puppet`, `assert` and those for undoing.
pub const SITE_KEYS: [&str; 10] = [
    "language",
    "graph",
    "comment",
    "vars",
    "overrides",
    "groups",
    "roles",
    "resources",
    "edges",
    "collect",
];

/// The keys of a role, besides `gone` and `assert`.
pub const ROLE_KEYS: [&str; 7] =
    ["comment", "params", "resources", "edges", "collect", "roles", "refresh"];

/// The keys of one assertion.
pub(crate) const ASSERTION_KEYS: [&str; 5] = ["that", "msg", "if", "hosts", "for_each"];
