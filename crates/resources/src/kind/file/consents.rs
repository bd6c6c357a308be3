//! The consents that a collect rule needs for the risky fields of a `file`.

use crate::kind::{Consents, str_field};
use quorate_base::spec::rule::Consent;
use quorate_base::spec::{Fields, Value};

pub(super) fn needed(given: &Fields, _: &Fields) -> Consents {
    let flag = |name: &str| given.get(name) == Some(&Value::Bool(true));
    let mut needs = Vec::new();
    for name in ["source", "fragments", "template"] {
        if given.contains_key(name) {
            needs.push((Consent::LocalSource, format!("`{name}` reads files on this host")));
        }
    }
    if given.contains_key("url") {
        needs.push((Consent::LocalSource, "`url` makes this host send a request".to_owned()));
    }
    if flag("symlink") {
        needs.push((
            Consent::LocalSource,
            "a symbolic link could expose files on this host".to_owned(),
        ));
    }
    for name in ["recurse", "purge", "force"] {
        if flag(name) {
            needs.push((Consent::Remove, format!("`{name}` can remove files on this host")));
        }
    }
    if str_field(given, "state") == Some("absent") {
        needs.push((Consent::Remove, "`state: absent` removes a file on this host".to_owned()));
    }
    if let Some(mode) = str_field(given, "mode")
        && is_setid(mode)
    {
        needs.push((Consent::Setid, format!("mode {mode} sets the setuid or setgid bit")));
    }
    needs
}

fn is_setid(mode: &str) -> bool {
    let digits = mode.strip_prefix("0o").unwrap_or(mode);
    u32::from_str_radix(digits, 8).is_ok_and(|bits| bits & 0o6000 != 0)
}
