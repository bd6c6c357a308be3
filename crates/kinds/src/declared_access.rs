//! Finds out how a declared resource would change who can log in to its host.
//!
//! The gate in `quorate_engine` uses the answer to prevent a lockout.

use std::collections::BTreeSet;
use std::path::Path;

use crate::builtin::account::user::{Membership, Wanted};
use crate::builtin::{authorized_key, line};
use crate::kind::fields::{flag, text};
use crate::kind::{self, Context, Preview, Vertex};
use crate::ledger::Ledger;
use crate::risk::Risk;
use crate::shared::access::database::Database;
use crate::shared::access::lockout::{
    self, Loss, MORE_SUDOERS, SERVERS, gives_no_login, is_server,
};
use crate::shared::access::rules;
use quorate_base::ident::ResourceId;
use quorate_machine::small_file;

/// Whether a run of the resource may close a way into the host. This is quick.
pub fn may_lock_out(vertex: &Vertex, ledger: &Ledger) -> bool {
    let Vertex { id, fields, resource, .. } = vertex;
    let removes = || kind::removes(fields);
    match id.kind() {
        "ssh:authorized_key" => authorized_key::closed_key(fields).is_some(),
        "user" => {
            removes()
                || text(fields, "shell").is_some_and(gives_no_login)
                || text(fields, "membership") == Some("inclusive")
        }
        "svc" => is_server(id.name()) && text(fields, "state") == Some("stopped"),
        "pkg" => lockout::gives_a_way_in(id.name()) && removes(),
        "line" => {
            resource.hints().path.filter(|path| lockout::depends_on(path)).is_some_and(|path| {
                let searches = text(fields, "regexp").or(text(fields, "marker")).is_some();
                removes() || searches || line::has_earlier_text(&path, fields, ledger)
            })
        }
        "file" => resource.hints().path.is_some_and(|path| {
            let changes_files = removes() || flag(fields, "purge") || resource.copies_directory();
            lockout::depends_on(&path) || (changes_files && path.is_dir() && holds_a_way_in(&path))
        }),
        _ => false,
    }
}

/// Whether the keys of a user, or the rules of sudo, usually lie below this directory.
fn holds_a_way_in(directory: &Path) -> bool {
    let holds_keys = |database: std::sync::Arc<Database>| {
        let mut homes = database.users.values().map(|user| Path::new(&user.home));
        homes.any(|home| home.join(".ssh").starts_with(directory))
    };
    Path::new(MORE_SUDOERS).starts_with(directory) || Database::read().is_ok_and(holds_keys)
}

/// Whether a resource that [`may_lock_out`] does so now. `contents` are the files that it would
/// write or delete. This blocks.
pub fn locks_out(vertex: &Vertex, contents: &[Preview], cx: &Context) -> Result<bool, String> {
    let Vertex { id, fields, resource, .. } = vertex;
    let key = authorized_key::closed_key(fields).filter(|_| id.kind() == "ssh:authorized_key");
    let user = (id.kind() == "user").then(|| Wanted::read(id, fields).ok()).flatten();
    let path = resource.hints().path;
    let nothing = BTreeSet::new();

    let replaced =
        key.as_ref().map(|key| authorized_key::replaced_keys(key, cx)).unwrap_or_default();
    let mut losses = Vec::from_iter(key.iter().chain(&replaced).map(Loss::Key));
    for Preview { path, content, .. } in contents {
        losses.extend(content.as_ref().map(|content| Loss::Content(path, content)));
    }
    if let Some(user) = &user {
        if !user.present || user.shell.as_deref().is_some_and(gives_no_login) {
            losses.push(Loss::Account(&user.name));
        }
        if let (Membership::Inclusive, Some(kept)) = (user.membership, &user.groups) {
            losses.push(Loss::OtherGroups { user: &user.name, kept });
        }
    }
    match (id.kind(), &path) {
        ("pkg", _) if lockout::is_sudo(id.name()) => losses.push(Loss::Sudo),
        ("pkg" | "svc", _) if !declares_server(cx) => losses.push(Loss::Server),
        ("file", Some(directory)) if kind::removes(fields) => {
            losses.push(Loss::Below { directory, spared: &nothing });
        }
        // A dry run of a copy has named the files that go.
        ("file", Some(directory)) if flag(fields, "purge") && !resource.copies_directory() => {
            losses.push(Loss::Below { directory, spared: cx.managed.paths() });
        }
        _ => {}
    }
    lockout::closes_last_way(&losses, cx)
}

/// Whether the site keeps an ssh server running.
fn declares_server(cx: &Context) -> bool {
    SERVERS.iter().any(|program| {
        ["", ".service", ".socket"].iter().any(|suffix| {
            let fields =
                cx.in_graph.graph.fields_of(&ResourceId::new("svc", format!("{program}{suffix}")));
            fields.is_some_and(|fields| text(fields, "state") == Some("running"))
        })
    })
}

/// The access that the change of a resource would give. `contents` are the files that it would
/// write. This blocks.
pub fn returning_access(vertex: &Vertex, contents: &[Preview]) -> Vec<Risk> {
    let Vertex { id, fields, .. } = vertex;
    if matches!(id.kind(), "user" | "ssh:authorized_key") {
        let lets_in = kind::find_undo(id.kind())
            .is_some_and(|undo| undo.is_for_people(id, fields) && undo.lets_in(id, fields));
        return Vec::from_iter(lets_in.then_some(Risk::Reopens));
    }

    let mut risks = Vec::new();
    for Preview { path, content, .. } in contents {
        risks.extend(match content {
            Some(new) => {
                rules::harm_of_change(path, &small_file::read(path), new, &BTreeSet::new())
            }
            None => rules::harm_at(path),
        });
    }
    risks
}
