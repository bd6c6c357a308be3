//! Hints for words that are wrong in quorate, but right in Ansible, Puppet or Salt, or at another
//! place of a site. A row of a table starts with such words, separated by spaces.

use super::program::{export, meta, resource};
use crate::expand::SITE_KEYS;
use quorate_resources::kind::{self, Kind};

type Table = &'static [(&'static str, &'static str)];

pub(crate) const REPEAT: &str =
    "for several names, write `- {name: \"{{ item }}\", for_each: [A, B]}`";
pub(crate) const BY_KIND: &str =
    "write each kind as a key without a dash, as in `resources: {pkg: [{name: nginx}]}`";
const HANDLER: &str = "declare a `svc`, or an `exec` with `refreshonly: true`, under `resources`, \
                       and name it in `notify`, as in `notify: \"svc[nginx]\"`";
const AS_ROOT: &str = "remove it; the agent runs as root, and an `exec` can have a `user`";
const USE_ROLE: &str = "put the resources into roles/NAME/role.yaml, and list NAME under `roles`";

/// Other names for a kind.
const KIND_NAMES: Table = &[
    ("package apt yum dnf apk zypper", "pkg"),
    ("service systemd systemd_service unit", "svc"),
    ("command cmd shell script raw run execute bash", "exec"),
    ("copy", "file"),
    ("lineinfile blockinfile file_line replace", "line"),
    ("ini_file ini_setting ini", "setting"),
    ("unarchive extract", "archive"),
    ("wait_for uri healthcheck health_check", "probe"),
    ("apt_repository yum_repository deb822_repository apt_key yumrepo pkgrepo repo", "repository"),
    ("authorized_key ssh_authorized_key ssh_auth ssh_key sshkey", "ssh:authorized_key"),
    ("debug", "print"),
    ("crontab cronjob", "cron"),
    ("account", "user"),
];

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

/// Other names for a field. The first row whose field the kind has wins.
const FIELD_NAMES: Table = &[
    ("dest destination", "path"),
    ("dest path target filename", "file"),
    ("src from deb", "source"),
    ("src source", "device"),
    ("command job run exec", "cmd"),
    ("ensure status action", "state"),
    ("onlyif only_if", "ifcmd"),
    ("unless not_if", "nifcmd"),
    ("chdir dir directory workdir working_dir", "cwd"),
    ("environment", "env"),
    ("executable provider", "shell"),
    ("become_user runas run_as owner", "user"),
    ("user", "owner"),
    ("line block text body data", "content"),
    ("content val", "value"),
    ("value", "any"),
    ("option setting", "key"),
    ("match pattern", "regexp"),
    ("permissions permission perms chmod", "mode"),
    ("makedirs mkdir create_dirs create_parents", "parents"),
    ("recursive", "recurse"),
    ("checksum source_hash", "sha256"),
    ("home", "homedir"),
    ("create_home createhome", "managehome"),
    ("fullname", "comment"),
    ("fstype", "type"),
    ("opts", "options"),
    ("baseurl uri uris repo", "url"),
    ("gpgkey signed_by", "key_url"),
    ("status_code", "status"),
    ("interval", "every"),
    ("schedule special_time at every", "time"),
    ("validate_cmd check_cmd", "validate"),
    ("message", "msg"),
];

/// Fields of other tools that need more than another name, each after its kind.
const FIELD_ADVICE: &[(&str, &str, &str)] = &[
    ("file", "src", "write `source` to copy a file, or `template` to fill in its `{{ … }}`"),
    ("file", "target link", "for a link, write `symlink: true`, and put the target in `source`"),
    ("file", "type directory", "for a directory, write `state: exists`, and end the name with `/`"),
    ("file", "line regexp", "to edit single lines, use the kind `line`"),
    ("file", "backup", "remove it; `quorate copy` shows the content that the agent has replaced"),
    ("file", "remote_src", "remove it; an absolute `source` is a file on the host"),
    ("archive", "remote_src creates", "remove it, and name the archive in `source` or `url`"),
    ("svc", "enabled enable", "write `startup: enabled` or `startup: disabled`"),
    ("svc", "running started", "write `state: running`"),
    ("svc", "restart reload", "set `refresh: restart` or `reload`, and `notify` the service"),
    ("svc", "daemon_reload", "remove it; the agent reloads systemd when a unit has changed"),
    ("pkg", "version", "put the version in `state`, as in `state: \"1.24.*\"`"),
    ("pkg", "update_cache cache_valid_time refresh", "remove it; the agent updates its lists"),
    ("pkg", "names pkgs packages", REPEAT),
    ("exec", "path", "write `env: {PATH: …}`, or the program's full path in `cmd`"),
    ("user", "append", "remove it; `groups` only adds groups, unless `membership` is `inclusive`"),
    ("user", "ssh_key ssh_keys authorized_keys", "use the kind `ssh:authorized_key`"),
    ("user", "sudo", "add the user to that group, as in `groups: [sudo]`"),
    ("group", "members users", "list the group under `groups` of each `user`"),
    (
        "probe",
        "cmd command script exec args",
        "a probe runs no command; check the service's `port` or `url`, or wait for the command \
         with an `exec` that has `meta: {retry: 10, delay: 2s}`",
    ),
    ("mount", "path", "put the mount point in `name`"),
    (
        "cron",
        "minute hour day monthday weekday month",
        "put the whole schedule in `time`, as in `time: \"Mon..Fri 02:30\"` or `time: daily`",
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
    ("on node nodes delegate_to run_once", "to select hosts, write `hosts: [NAME]`"),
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
    words.split(' ').any(|known| known.eq_ignore_ascii_case(word))
}

fn look_up(table: Table, word: &str) -> Option<String> {
    table.iter().find(|(words, _)| has(words, word)).map(|(_, text)| (*text).to_owned())
}

/// Like [`look_up`], but also for a plural, and for the parts of a name such as `pkg.installed`.
fn look_up_kind(table: Table, typed: &str) -> Option<String> {
    stems(typed).find_map(|stem| look_up(table, stem))
}

fn stems(typed: &str) -> impl Iterator<Item = &str> {
    typed.rsplit('.').flat_map(|part| [part, part.strip_suffix('s').unwrap_or(part)])
}

/// The kind that a word such as `Service`, `files` or `ansible.builtin.apt` stands for.
pub(crate) fn meant_kind(typed: &str) -> Option<String> {
    let mut names = kind::all().iter().map(|kind| kind.name());
    let own = names.find(|name| stems(typed).any(|stem| has(name, stem)));
    own.map(str::to_owned).or_else(|| look_up_kind(KIND_NAMES, typed))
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

    let mut fields = kind::all().iter().flat_map(|kind| kind.fields());
    let is_field = !is_list && fields.any(|field| field.name == key);
    (is_field || is_common_key(key))
        .then(|| format!("`{key}` belongs to a resource; indent it as far as that one's `name`"))
}

/// Whether every resource of a site can have this key.
pub(crate) fn is_common_key(key: &str) -> bool {
    resource::COMMON_KEYS.contains(&key) || resource::SITE_KEYS.contains(&key) || key == "gone"
}

/// The help for a field that this kind has under another name.
pub(crate) fn for_field(kind: &Kind, key: &str) -> Option<String> {
    let advice = FIELD_ADVICE.iter().find(|(of, keys, _)| *of == kind.name() && has(keys, key));
    if let Some((.., help)) = advice {
        return Some((*help).to_owned());
    }
    let exists = |name: &str| kind.fields().iter().any(|field| field.name == name);
    let (_, own) = FIELD_NAMES.iter().find(|(keys, own)| has(keys, key) && exists(own))?;
    Some(format!("did you mean `{own}`?"))
}

/// The help for an unknown key of a resource, an override or the use of a role in a site.
pub(crate) fn for_declaration_key(key: &str) -> Option<String> {
    look_up(DECLARATION_KEYS, key)
}

/// The help for an unknown key of a resource of any kind.
pub(crate) fn for_resource_key(key: &str) -> Option<String> {
    if meta::KEYS.contains(&key) {
        return Some(format!("write meta parameters below `meta:`, as in `meta: {{{key}: …}}`"));
    }
    if export::KEYS.contains(&key) && key != "service" {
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
        "cmd" => "write the command as one text in quotes; `args` takes a list of arguments",
        "content" => "write `content: |`, and indent the text below it",
        "symlink" => "write `symlink: true`, without quotes, and put the target in `source`",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hints_name_only_kinds_and_fields_that_exist() {
        for (_, name) in KIND_NAMES {
            assert!(kind::find(name).is_some(), "{name}");
        }
        for (_, name) in FIELD_NAMES {
            let mut fields = kind::all().iter().flat_map(|kind| kind.fields());
            assert!(fields.any(|field| field.name == *name), "{name}");
        }
        for (name, keys, _) in FIELD_ADVICE {
            let fields = kind::find(name).unwrap().fields();
            assert!(!fields.iter().any(|field| has(keys, field.name)), "{name}: {keys}");
        }
    }
}
