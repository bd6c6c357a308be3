//! The allowances that a collect rule needs for the risky fields of a `file`.

use super::fields::sets_tree_permissions;
use crate::kind::{NeededAllowances, str_field};
use crate::shared::paths::mode::Mode;
use quorate_base::spec::rule::Allowance;
use quorate_base::spec::{Fields, Value};

/// `given` has the fields that the exporting host chose, and `all` also has those of the rule.
pub(super) fn needed(given: &Fields, all: &Fields) -> NeededAllowances {
    let flag = |name: &str| given.get(name) == Some(&Value::Bool(true));
    let mut needs = Vec::new();
    for name in ["source", "fragments", "template"] {
        if given.contains_key(name) {
            needs.push((Allowance::LocalSource, format!("`{name}` reads files on this host")));
        }
    }
    if given.contains_key("url") {
        needs.push((Allowance::LocalSource, "`url` makes this host send a request".to_owned()));
    }
    if flag("symlink") {
        needs.push((
            Allowance::LocalSource,
            "a symbolic link could expose files on this host".to_owned(),
        ));
    }
    let is_tree = sets_tree_permissions(all);
    if is_tree {
        needs.push((
            Allowance::Power,
            "`recurse` changes the owner or mode of a whole tree".to_owned(),
        ));
    }
    for name in ["recurse", "purge", "force"] {
        if flag(name) && !(is_tree && name == "recurse") {
            needs.push((Allowance::Remove, format!("`{name}` can remove files on this host")));
        }
    }
    if str_field(given, "state") == Some("absent") {
        needs.push((Allowance::Remove, "`state: absent` removes a file on this host".to_owned()));
    }
    for mode in ["mode", "dirmode"]
        .into_iter()
        .filter_map(|name| str_field(given, name))
        .filter(|mode| is_setid(mode))
    {
        needs.push((Allowance::Setid, format!("mode {mode} sets the setuid or setgid bit")));
    }
    needs
}

fn is_setid(mode: &str) -> bool {
    Mode::parse(mode).is_some_and(|mode| mode.apply(0, true) & 0o6000 != 0)
}
