//! Kinds, fields and meta parameters that mgmt has but quorate does not support. Messages call them
//! "not supported yet" instead of "unknown". A test fails if a listed entry has become supported.

/// Resource kinds that exist in the configuration tool mgmt, but not in quorate.
const KINDS: [&str; 40] = [
    "augeas",
    "aws:ec2",
    "bmc:firmware",
    "bmc:power",
    "config:etcd",
    "consul:kv",
    "deploy:tar",
    "dhcp:host",
    "dhcp:range",
    "dhcp:server",
    "docker:container",
    "docker:image",
    "exit",
    "firewalld",
    "fwattr",
    "fwupd:device",
    "fwupd:remote",
    "fwupd:system",
    "gsettings",
    "hetzner:vm",
    "http:client",
    "http:server",
    "http:server:file",
    "http:server:flag",
    "http:server:proxy",
    "http:server:ui",
    "http:server:ui:input",
    "json:edit",
    "net",
    "nspawn",
    "panic",
    "remote",
    "schedule",
    "tftp:file",
    "tftp:server",
    "virt",
    "virt:builder",
    "virt:network",
    "virt:network:host",
    "virt:network:range",
];

/// Unsupported fields, by kind.
const FIELDS: [(&str, &[&str]); 3] = [
    ("file", &["selinux"]),
    ("password", &["check_recovery"]),
    ("test", &["always_group", "compare_fail", "waitforerror"]),
];

/// Unsupported meta parameters.
const META: [&str; 4] = ["dollar", "realize", "reset", "reverse"];

pub(crate) fn kind(name: &str) -> bool {
    KINDS.contains(&name) && quorate_kinds::kind::find(name).is_none()
}

pub(crate) fn field(kind: &str, name: &str) -> bool {
    let fields = FIELDS.iter().filter(|(of, _)| *of == kind);
    fields.into_iter().any(|(_, fields)| fields.contains(&name))
}

pub(crate) fn meta(name: &str) -> bool {
    META.contains(&name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_kinds::builtin::all;

    #[test]
    fn supported_names_are_not_listed_as_unsupported() {
        for built in all() {
            assert!(!kind(built.name()), "{}", built.name());
            for one in built.fields() {
                assert!(!field(built.name(), one.name), "{} {}", built.name(), one.name);
            }
        }
        for built in crate::yaml::keys::META_KEYS {
            assert!(!meta(built), "{built}");
        }
        assert!(all().len() >= 6);
    }
}
