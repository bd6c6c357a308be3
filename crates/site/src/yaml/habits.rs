//! Hints for words that are wrong in quorate, but right in Ansible, Puppet or Salt, or at another
//! place of a site. A row of a table starts with such words, separated by spaces.

use super::keys::{self, SITE_KEYS};
use quorate_kinds::builtin;
use quorate_kinds::kind::{Kind, REPEAT};

type Table = &'static [(&'static str, &'static str)];

pub(crate) const BY_KIND: &str =
    "write each kind as a key without a dash, as in `resources: {pkg: [{name: nginx}]}`";
const HANDLER: &str = "declare a `svc`, or an `exec` with `refreshonly: true`, under `resources`, \
                       and name it in `notify`, as in `notify: \"svc[nginx]\"`";
const AS_ROOT: &str = "remove it; the agent runs as root, and an `exec` can have a `user`";
const USE_ROLE: &str = "put the resources into roles/NAME/role.yaml, and list NAME under `roles`";

/// Kinds of other tools that need more than another name.
const KIND_ADVICE: Table = &[
    ("template", "use `file`, and name the template in its field `template`"),
    (
        "directory directories dir folder",
        "use `file` with `state: exists`, and end its name with `/`",
    ),
    ("link symlink", "use `file` with `symlink: true`, and put the target in `source`"),
    ("get_url download remote_file", "use `file` with `url` and `sha256`"),
    ("handler", HANDLER),
    ("set_fact", "declare the variable under `vars`"),
    ("include include_role import_role include_tasks import_tasks class", USE_ROLE),
    (
        "git pip npm gem ufw iptables firewall docker docker_container timezone vcsrepo",
        "run the command with `exec`, and guard it with `creates` or `nifcmd`",
    ),
];

/// Keys that other tools allow on every resource and role.
const DECLARATION_KEYS: Table = &[
    ("when only_if onlyif condition", "did you mean `if`?"),
    ("unless", "write `if: not (CONDITION)`"),
    ("loop with_items with_dict with_list items each for", "did you mean `for_each`?"),
    (
        "require requires subscribe watch onchanges listen depends depends_on dependencies needs",
        "write `after`, or write `notify` in the other resource",
    ),
    ("require_in", "did you mean `before`?"),
    ("watch_in onchanges_in notifies handler restart", "write `notify: \"svc[NAME]\"`"),
    ("group groups", "to select the hosts of a group, write `hosts: {groups: NAME}`"),
    ("label labels", "to select hosts by label, write `hosts: {labels: {KEY: VALUE}}`"),
    ("on node nodes delegate_to", "to select hosts, write `hosts: [NAME]`"),
    (
        "run_once",
        "for a schedule, write a `cron` with `lock`; otherwise, write an `exec` with `lock`, and \
         with an `ifcmd` or `nifcmd` that tells whether another host has done the work",
    ),
    ("become become_user sudo", AS_ROOT),
    ("tags tag", "remove it; select with `hosts` or `if` instead"),
];

/// Keys that other tools allow on every resource.
const RESOURCE_KEYS: Table = &[
    ("retries tries until", "write `meta: {retry: 3, delay: 5s}`"),
    ("check_mode", "write `meta: {noop: true}`"),
    ("register", "declare an `output` with the command, and read `{{ outputs.NAME }}`"),
    ("changed_when", "remove it; guard a command with `creates`, `ifcmd` or `nifcmd`"),
    ("ignore_errors failed_when", "remove it; with `shell`, a command can end in `|| true`"),
    ("no_log", "remove it; the agent hides the values of `secrets` in its messages"),
    ("vars variables context params", "declare variables under `vars` at the top of site.yaml"),
    ("description comment", "write a comment that starts with `#`"),
];

/// Keys at the top of the files of other tools.
const FILE_KEYS: Table = &[
    ("tasks pre_tasks post_tasks types states", "did you mean `resources`?"),
    ("handlers", HANDLER),
    ("become become_user remote_user sudo", AS_ROOT),
    ("gather_facts", "remove it; the facts are always in `me.facts`"),
    ("include includes import imports import_playbook classes dependencies", USE_ROLE),
    ("description", "did you mean `comment`?"),
    ("serial", "remove it, and deploy with `quorate deploy --steps`"),
];

const KEYS_IN_SITE: Table = &[
    ("name site", "did you mean `graph`?"),
    ("version", "remove it; the first key, `language: 3`, is the version of the format"),
    ("variables params defaults pillar vars_files", "write `vars`, with a map or a file's path"),
    ("group_vars host_vars", "write `overrides: [{hosts: {groups: NAME}, set: {KEY: VALUE}}]`"),
    ("secrets", "write `overrides: [{hosts: [HOST], secrets: {VARIABLE: FILE.age}}]`"),
    (
        "hosts nodes inventory",
        "a site is for all hosts; list hosts under `groups`, and put `hosts` on a role or resource",
    ),
];

const KEYS_IN_ROLE: Table = &[
    ("vars variables defaults parameters", "a role declares `params`"),
    ("language graph rollback forget undocmd confirm", "remove it; only the site has it"),
    ("groups overrides", "move it to site.yaml"),
    ("name", "remove it; a role has the name of its directory"),
    ("hosts if when after before notify", "move it to the role's entry under `roles` in site.yaml"),
];

fn has(words: &str, word: &str) -> bool {
    words.split_whitespace().any(|known| known.eq_ignore_ascii_case(word))
}

fn look_up(table: Table, word: &str) -> Option<String> {
    table.iter().find(|(words, _)| has(words, word)).map(|(_, text)| (*text).to_owned())
}

/// Like [`look_up`], but also for a plural, and for the parts of a name such as `pkg.installed`.
fn look_up_kind(table: Table, typed: &str) -> Option<String> {
    stems(typed).find_map(|stem| look_up(table, stem))
}

fn stems(typed: &str) -> impl Iterator<Item = &str> {
    typed.rsplit('.').flat_map(|part| [part, part.trim_suffix('s')])
}

/// The kind that a word such as `Service`, `files` or `ansible.builtin.apt` stands for.
pub(crate) fn meant_kind(typed: &str) -> Option<String> {
    let kinds = || builtin::all().iter();
    let own = kinds().find(|kind| stems(typed).any(|stem| has(kind.name(), stem)));
    let other = || stems(typed).find_map(|stem| kinds().find(|kind| has(kind.other_names, stem)));
    own.or_else(other).map(|kind| kind.name().to_owned())
}

/// The help for an unknown kind.
pub(crate) fn for_kind(typed: &str) -> Option<String> {
    look_up_kind(KIND_ADVICE, typed)
        .or_else(|| Some(format!("did you mean `{}`?", meant_kind(typed)?)))
}

/// The help for a key directly under `resources` that belongs to another level.
pub(crate) fn for_misplaced_kind(key: &str, is_list: bool) -> Option<String> {
    if key.starts_with('-') {
        return Some("write a space after the dash".to_owned());
    }
    if key == "groups" && is_list {
        return None;
    }
    if SITE_KEYS.contains(&key) || has("params assert", key) {
        return Some("move it to the top level of the file, without indentation".to_owned());
    }

    let mut fields = builtin::all().iter().flat_map(|kind| kind.fields());
    let is_field = !is_list && fields.any(|field| field.name == key);
    (is_field || is_common_key(key))
        .then(|| format!("`{key}` belongs to a resource; indent it as far as that one's `name`"))
}

/// Whether every resource of a site can have this key.
pub(crate) fn is_common_key(key: &str) -> bool {
    keys::COMMON_KEYS.contains(&key) || keys::CONTROL_KEYS.contains(&key) || key == "gone"
}

/// The help for a field that this kind has under another name.
pub(crate) fn for_field(kind: &Kind, key: &str) -> Option<String> {
    look_up(kind.foreign_fields, key).or_else(|| {
        let field = kind.fields().iter().find(|field| has(field.other_names, key))?;
        Some(format!("did you mean `{}`?", field.name))
    })
}

/// The help for an unknown key of a resource, an override or the use of a role in a site.
pub(crate) fn for_declaration_key(key: &str) -> Option<String> {
    look_up(DECLARATION_KEYS, key)
}

/// The help for an unknown key of a resource of any kind.
pub(crate) fn for_resource_key(key: &str) -> Option<String> {
    if keys::META_KEYS.contains(&key) {
        return Some(format!("write meta parameters below `meta:`, as in `meta: {{{key}: …}}`"));
    }
    if keys::EXPORT_KEYS.contains(&key) && key != "service" {
        return Some(format!("for an export, write `export: {{{key}: …}}`"));
    }
    look_up(RESOURCE_KEYS, key)
}

/// The help for an unknown key at the top of a graph file.
pub(crate) fn for_site_key(key: &str) -> Option<String> {
    if key == "group" {
        return Some(
            "write `groups` for hosts; the kind `group` goes under `resources`".to_owned(),
        );
    }
    look_up(KEYS_IN_SITE, key).or_else(|| for_file_key(key))
}

/// The help for an unknown key at the top of a role.
pub(crate) fn for_role_key(key: &str) -> Option<String> {
    look_up(KEYS_IN_ROLE, key).or_else(|| for_file_key(key))
}

fn for_file_key(key: &str) -> Option<String> {
    let as_kind =
        || Some(format!("write it as `{}:`, indented under `resources:`", meant_kind(key)?));
    look_up(FILE_KEYS, key).or_else(as_kind)
}

/// The help for a value that a field of this kind rejects.
pub(crate) fn for_value(kind: &str, field: &str, value: &str) -> Option<&'static str> {
    Some(match (kind, field, value) {
        ("svc", "state", "restarted" | "reloaded" | "restart" | "reload") => {
            "write `running`; to restart after a change, add `refresh: restart`, and \
             `notify: \"svc[NAME]\"` to the resource that changes"
        }
        ("svc", "state", "enabled" | "disabled") => {
            "move that value to `startup`; `state` is `running` or `stopped`"
        }
        ("pkg", "name", names) if names.contains([' ', ',']) => REPEAT,
        _ => return None,
    })
}

/// The help for a field whose value has the wrong type.
pub(crate) fn for_type(field: &str) -> Option<&'static str> {
    Some(match field {
        "any" => {
            "convert it with `to_json`, as in \"{{ {'port': 80} | to_json }}\"; a rule reads it \
             with `from_json`"
        }
        "cmd" => "write the command as one text in quotes; `args` takes a list of arguments",
        "content" => "write `content: |`, and indent the text below it",
        "symlink" => "write `symlink: true`, without quotes, and put the target in `source`",
        _ => return None,
    })
}

/// The values of `state` that a site takes from Ansible, each with quorate's word.
pub(crate) fn ansible_states(kind: &Kind) -> &'static [(&'static str, &'static str)] {
    kind.field("state").map_or(&[], |field| field.ansible_values)
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_kinds::builtin;

    #[test]
    fn no_hint_is_for_a_field_that_exists() {
        for kind in builtin::all() {
            for (keys, _) in kind.foreign_fields {
                let exists = kind.fields().iter().any(|field| has(keys, field.name));
                assert!(!exists, "{}: {keys}", kind.name());
            }
        }
    }
}
