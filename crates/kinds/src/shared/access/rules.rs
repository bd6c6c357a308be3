//! Judges the undo of a file that decides who gets into the host: the rules of sudo, the settings
//! of sshd, and lists of keys.

use std::collections::BTreeSet;
use std::path::Path;

use super::lockout::{self, MORE_SUDOERS, SUDOERS};
use crate::kind::{Patience, Profile, UndoEffect, UndoJob, Verb};
use crate::ledger::{Claim, Entry, Part};
use crate::risk::Risk;
use crate::shared::lines;
use quorate_machine::small_file;

const SSHD_CONFIG: &str = "/etc/ssh/sshd_config";
const MORE_SSHD_CONFIG: &str = "/etc/ssh/sshd_config.d";

pub fn configures_sshd(path: &Path) -> bool {
    path == Path::new(SSHD_CONFIG) || path.parent() == Some(Path::new(MORE_SSHD_CONFIG))
}

/// Whether the settings of sshd let root log in with a key. This blocks.
pub(super) fn sshd_admits_root() -> bool {
    let more = Path::new(MORE_SSHD_CONFIG).read_dir().into_iter().flatten().flatten();
    let mut files = Vec::from_iter(more.map(|entry| entry.path()));
    files.retain(|file| file.extension().is_some_and(|extension| extension == "conf"));
    files.sort();
    // The usual main file includes the others first, and the first value of a keyword wins.
    files.push(SSHD_CONFIG.into());

    let mut texts = files.iter().map(|file| small_file::read(file));
    texts.find_map(|text| permits_root(&String::from_utf8_lossy(&text))).unwrap_or(true)
}

/// What one file of sshd says about root, before its first `Match`.
fn permits_root(config: &str) -> Option<bool> {
    for line in config.lines() {
        match ssh_keyword(line).as_deref() {
            Some("match") => return None,
            Some("permitrootlogin") => {
                let mut words = line.split([' ', '\t', '=', '"']).filter(|word| !word.is_empty());
                let value = words.nth(1)?.to_lowercase();
                return Some(value != "no" && value != "forced-commands-only");
            }
            _ => {}
        }
    }
    None
}

fn has_sudo_rules(path: &Path) -> bool {
    path == Path::new(SUDOERS) || path.parent() == Some(Path::new(MORE_SUDOERS))
}

fn has_keys(path: &Path) -> bool {
    let names = path.iter().rev().take(2);
    names.map(std::ffi::OsStr::as_encoded_bytes).any(|name| name.starts_with(b"authorized_keys"))
}

/// The harm that an older content of this file can do.
pub(crate) fn harm_at(path: &Path) -> Option<Risk> {
    if has_sudo_rules(path) {
        Some(Risk::RestoresSudoRule)
    } else if configures_sshd(path) {
        Some(Risk::RestoresSshSetting)
    } else {
        has_keys(path).then_some(Risk::Reopens)
    }
}

/// The same for the files of a directory.
pub(crate) fn harm_in(directory: &Path) -> Option<Risk> {
    ["sshd_config", "any"].into_iter().find_map(|name| harm_at(&directory.join(name)))
}

/// A line with single spaces, unless it is empty or a comment.
fn rule(line: &str) -> Option<String> {
    let line = Vec::from_iter(line.split_whitespace()).join(" ");
    // To sudo, `#include` is a directive, and `#1000` a user.
    let is_comment = line.strip_prefix('#').is_some_and(|rest| {
        !rest.starts_with("include") && !rest.starts_with(|first: char| first.is_ascii_digit())
    });
    (!line.is_empty() && !is_comment).then_some(line)
}

fn rules(text: &[u8]) -> BTreeSet<String> {
    String::from_utf8_lossy(text).lines().filter_map(rule).collect()
}

/// The keyword of a line for sshd, in lower case.
pub fn ssh_keyword(line: &str) -> Option<String> {
    let keyword = rule(line)?.split([' ', '=']).next()?.to_lowercase();
    (!keyword.starts_with('#')).then_some(keyword)
}

/// The harm of changing a file from `now` to its older content. The site goes on setting
/// `ssh_keywords`, so their old values do not come into force.
pub(crate) fn harm_of_change(
    path: &Path,
    now: &[u8],
    older: &[u8],
    ssh_keywords: &BTreeSet<String>,
) -> Option<Risk> {
    let harm = harm_at(path)?;
    let now = rules(now);
    let older = rules(older);
    let has_returning = older.difference(&now).next().is_some();
    let is_harmful = match harm {
        // Without its line, a setting has its older value too.
        Risk::RestoresSshSetting => {
            let mut keywords = now.symmetric_difference(&older).filter_map(|it| ssh_keyword(it));
            keywords.any(|keyword| !ssh_keywords.contains(&keyword))
        }
        Risk::RestoresSudoRule => {
            let restricts = |rule: &String| rule.starts_with("Defaults") != rule.contains('!');
            has_returning || now.difference(&older).any(restricts)
        }
        _ => has_returning,
    };
    is_harmful.then_some(harm)
}

/// The rules or settings that return and that go if a file changes from `now` to `older`.
fn changed_rules(now: &[u8], older: &[u8]) -> Vec<String> {
    let now = rules(now);
    let older = rules(older);
    let returning = older.difference(&now).map(|rule| format!("`{rule}` returns"));
    let going = now.difference(&older).map(|rule| format!("`{rule}` goes"));
    returning.chain(going).collect()
}

/// The key of a line, whatever its options and its comment are.
fn key_of(line: &str) -> &str {
    line.split(' ').find(|word| word.starts_with("AAAA")).unwrap_or(line)
}

/// The older list of keys without the access that it has lost since.
fn without_revoked_keys(now: &[u8], older: &[u8]) -> Vec<u8> {
    let now = rules(now);
    let mut content = Vec::new();
    for line in lines::of(older) {
        match rule(&String::from_utf8_lossy(line)).filter(|old| !now.contains(old)) {
            None => content.extend(line),
            // A key that is still there keeps its present restrictions.
            Some(old) => {
                if let Some(present) = now.iter().find(|present| key_of(present) == key_of(&old)) {
                    content.extend(present.bytes().chain(*b"\n"));
                }
            }
        }
    }
    content
}

/// The content that an undo writes in place of the `older` one, and the effect of that.
pub(crate) fn review(
    path: &Path,
    now: &[u8],
    older: Vec<u8>,
    verb: Verb,
    job: &UndoJob,
) -> (Vec<u8>, UndoEffect) {
    let harm = harm_of_change(path, now, &older, &job.needs.ssh_keywords);
    if harm != Some(Risk::Reopens) || job.is_rollback() {
        let details = match harm {
            None | Some(Risk::Reopens) => Vec::new(),
            Some(_) if job.entry.owner.secret => vec!["its old lines".to_owned()],
            Some(_) => changed_rules(now, &older),
        };
        return (older, UndoEffect::Undone(verb).with_harm(harm).with_details(details));
    }

    let content = without_revoked_keys(now, &older);
    let why = "its revoked keys do not come back".to_owned();
    if content == now {
        return (content, UndoEffect::Withheld(why));
    }
    job.keep_copy(path.to_owned(), older);
    (content, UndoEffect::Partly(verb, vec![why]))
}

/// The effect of leaving `text` in a file, because it was there before the agent.
pub(crate) fn effect_of_staying(path: &Path, text: &[u8], job: &UndoJob) -> UndoEffect {
    let what = match harm_at(path) {
        Some(Risk::RestoresSudoRule) => "sudo rule",
        Some(Risk::Reopens) => "key",
        _ => return UndoEffect::Nothing,
    };
    if job.is_rollback() || rules(text).iter().all(|rule| rule.starts_with("Defaults")) {
        return UndoEffect::Nothing;
    }
    UndoEffect::StillOpen(format!(
        "a {what} stays, because it was there before; to remove it, declare it with `state: absent`"
    ))
}

/// The profile for the undo of a line or a setting, which may end an access.
pub(crate) fn profile_of_edit(entry: &Entry) -> Profile {
    let concerns_access = entry.claim.path().is_some_and(lockout::depends_on);
    Profile { concerns_access, ..Profile::waiting_for(Patience::Successor) }
}

/// [`Undo::may_restore`] for a kind whose resources write into files.
pub(crate) fn may_restore_rules(claims: &[Claim]) -> Option<Risk> {
    claims.iter().find_map(|claim| match &claim.aspect {
        Part::Tree(_) => harm_in(claim.path()?),
        part if *part == Part::Content || part.is_edit() => harm_at(claim.path()?),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_value_outside_a_match_decides_about_root() {
        for (config, expected) in [
            ("#PermitRootLogin no\n", None),
            ("permitrootlogin=No\nPermitRootLogin yes\n", Some(false)),
            ("  PermitRootLogin\tprohibit-password\r\n", Some(true)),
            ("Match Address 10.0.0.0/8\n  PermitRootLogin no\n", None),
        ] {
            assert_eq!(permits_root(config), expected, "{config}");
        }
    }

    #[test]
    fn only_a_returning_rule_or_setting_is_harmful() {
        let all = "ann ALL=(ALL) ALL\n";
        for (path, now, older, is_harmful) in [
            ("/etc/sudoers.d/ann", "ann ALL=/bin/ls\n", all, true),
            ("/etc/sudoers.d/ann", all, "", false),
            ("/etc/sudoers.d/ann", all, "# hers\nann\tALL=(ALL)  ALL", false),
            ("/etc/sudoers.d/ann", "ann ALL=!/bin/su\n", "", true),
            ("/etc/sudoers", "", "#includedir /etc/more\n", true),
            ("/etc/ssh/sshd_config.d/a.conf", "PermitRootLogin no\n", "", true),
            ("/etc/ssh/sshd_config", "MaxSessions 4\n", "maxsessions=9\n", false),
            ("/etc/ssh/authorized_keys/ann", "", "ssh-rsa AAAA1\n", true),
            ("/etc/motd", "", all, false),
        ] {
            let declared = BTreeSet::from(["maxsessions".to_owned()]);
            let harm = harm_of_change(Path::new(path), now.as_bytes(), older.as_bytes(), &declared);
            assert_eq!(harm.is_some(), is_harmful, "{path}: {now:?} -> {older:?}");
        }
    }

    #[test]
    fn returning_and_going_rules_are_named() {
        let changed = changed_rules(b"Port 22\nAllowUsers ann\n", b"# old\nPort  22\nUseDNS yes\n");
        assert_eq!(changed, ["`UseDNS yes` returns", "`AllowUsers ann` goes"]);
    }

    #[test]
    fn older_list_gets_no_revoked_key_back() {
        let older = b"# ours\nssh-rsa AAAA1 ann\nssh-rsa AAAA2 bob\nssh-rsa AAAA3 cy\n";
        let now = b"ssh-rsa AAAA1 ann\nrestrict ssh-rsa AAAA3\nssh-rsa AAAA4 new\n";
        assert_eq!(
            without_revoked_keys(now, older),
            b"# ours\nssh-rsa AAAA1 ann\nrestrict ssh-rsa AAAA3\n"
        );
    }
}
