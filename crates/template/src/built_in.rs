//! The names that Ansible gives to every template, computed from `me`.

use std::rc::Rc;

use super::read::FACTS_NAME;
use super::vars::{Entries, Key, Val};
use super::{Bound, Value};

/// A name, the paths below `me` that it reads, and its value.
type BuiltIn = (&'static str, &'static [&'static str], for<'v> fn(Bound<'v>) -> Option<Val<'v>>);

pub(crate) static NAMES: [BuiltIn; 6] = [
    ("ansible_managed", &[], |_| Some(Val::Text("Ansible managed"))),
    ("ansible_role_name", &[], role),
    ("role_name", &[], role),
    ("inventory_hostname", &["host"], host),
    ("inventory_hostname_short", &["host"], |bound| before_dot(host(bound)?)),
    ("group_names", &["groups"], |bound| {
        let groups = Val::from(&**bound.me.get("groups")?);
        Some(if groups.is_true() { groups } else { Val::List([Val::Text("ungrouped")].into()) })
    }),
];

/// The keys of `ansible_facts`. Each is also a name, with `ansible_` before it.
pub(crate) static FACTS: [BuiltIn; 13] = [
    ("hostname", &["host"], |bound| before_dot(host(bound)?)),
    ("system", &[], |_| Some(Val::Text("Linux"))),
    ("os_family", &["facts.os", "facts.os_like"], family),
    ("distribution", &["facts.os"], |bound| Some(Val::Text(system(&fact(bound, "os")?)?[1]))),
    ("distribution_version", &["facts.os_version"], |bound| fact(bound, "os_version")),
    ("distribution_major_version", &["facts.os_version"], |it| before_dot(fact(it, "os_version")?)),
    ("distribution_release", &["facts.os_codename"], |bound| fact(bound, "os_codename")),
    ("architecture", &["facts.arch"], |bound| match fact(bound, "arch")? {
        Val::Text("i486" | "i586" | "i686") => Some(Val::Text("i386")),
        other => Some(other),
    }),
    ("kernel", &["facts.kernel"], |bound| fact(bound, "kernel")),
    ("processor_vcpus", &["facts.cpus"], |bound| fact(bound, "cpus")),
    ("memtotal_mb", &["facts.memory_mb"], |bound| fact(bound, "memory_mb")),
    ("default_ipv4", &["facts.ip"], |bound| address(bound, "ip")),
    ("default_ipv6", &["facts.ip6"], |bound| address(bound, "ip6")),
];

/// The `ID` in `os-release`, with Ansible's names for the distribution and its family.
const SYSTEMS: [[&str; 3]; 19] = [
    ["debian", "Debian", "Debian"],
    ["raspbian", "Debian", "Debian"],
    ["ubuntu", "Ubuntu", "Debian"],
    ["devuan", "Devuan", "Debian"],
    ["kali", "Kali", "Debian"],
    ["linuxmint", "Linux Mint", "Debian"],
    ["rhel", "RedHat", "RedHat"],
    ["centos", "CentOS", "RedHat"],
    ["fedora", "Fedora", "RedHat"],
    ["rocky", "Rocky", "RedHat"],
    ["almalinux", "AlmaLinux", "RedHat"],
    ["ol", "OracleLinux", "RedHat"],
    ["amzn", "Amazon", "RedHat"],
    ["sles", "SLES", "Suse"],
    ["opensuse-leap", "openSUSE Leap", "Suse"],
    ["opensuse-tumbleweed", "openSUSE Tumbleweed", "Suse"],
    ["arch", "Archlinux", "Archlinux"],
    ["alpine", "Alpine", "Alpine"],
    ["gentoo", "Gentoo", "Gentoo"],
];

pub(crate) fn find(table: &'static [BuiltIn], name: &str) -> Option<&'static BuiltIn> {
    table.iter().find(|(own, ..)| *own == name)
}

/// The value of a built-in name other than [`FACTS_NAME`].
pub(crate) fn value<'v>(name: &str, bound: Bound<'v>) -> Option<Val<'v>> {
    if let Some((.., value)) = find(&NAMES, name) {
        return value(bound);
    }
    let key = name.strip_prefix("ansible_")?;
    let declared = bound.declared(FACTS_NAME).and_then(|facts| facts.get(key));
    declared.map(Val::from).or_else(|| find(&FACTS, key)?.2(bound))
}

/// The value of [`FACTS_NAME`].
pub(crate) fn facts(bound: Bound<'_>) -> Entries<'_> {
    let known =
        FACTS.iter().filter_map(|(key, _, value)| Some((Key(Val::Text(key)), value(bound)?)));
    let mut facts: Entries<'_> = known.collect();
    if let Some(Value::Map(declared)) = bound.declared(FACTS_NAME) {
        facts.extend(declared.iter().map(|(key, value)| (Key(key.into()), value.into())));
    }
    facts
}

fn role(bound: Bound<'_>) -> Option<Val<'_>> {
    Some(Val::Text(bound.role)).filter(Val::is_true)
}

fn host(bound: Bound<'_>) -> Option<Val<'_>> {
    bound.me.get("host").map(|host| Val::from(&**host))
}

fn fact<'v>(bound: Bound<'v>, name: &str) -> Option<Val<'v>> {
    bound.me.get("facts")?.get(name).map(Val::from)
}

fn before_dot(text: Val<'_>) -> Option<Val<'_>> {
    if let Val::Text(text) = text { text.split('.').next().map(Val::Text) } else { None }
}

fn system(id: &Val<'_>) -> Option<[&'static str; 3]> {
    SYSTEMS.into_iter().find(|[own, ..]| id.as_str() == Some(own))
}

fn family(bound: Bound<'_>) -> Option<Val<'_>> {
    let like = if let Some(Val::Values(like)) = fact(bound, "os_like") { like } else { &[] };
    let mut ids = fact(bound, "os").into_iter().chain(like.iter().map(Val::from));
    ids.find_map(|id| system(&id)).map(|[.., family]| Val::Text(family))
}

/// As in Ansible, a host without such an address has an empty map.
fn address<'v>(bound: Bound<'v>, name: &str) -> Option<Val<'v>> {
    let entry = fact(bound, name).map(|address| (Key(Val::Text("address")), address));
    Some(Val::Entries(Rc::new(entry.into_iter().collect())))
}
