//! Models what each kind records, and what its undo does to the state of an object. The real kinds
//! say what a resource claims, which entries outlast it, and what an effect brings back.

use quorate_kinds::kind::{PUT_BACK, UndoEffect};
use quorate_kinds::ledger::{Entry, Fate, Part};
use quorate_kinds::risk::Risk;
use serde_json::{Value as Json, json};

use super::site::{COMMANDS, LOGIN_KEY, MEMBERSHIP, Object, PACKAGE, SERVICE, object_of};

/// The content of a file, or the version of a package. Other objects are [`ORIGINAL`] while they
/// exist or run. `None` if the object is missing or stopped.
pub(super) type State = Option<usize>;

/// The state of each object that a host has before its first deploy.
pub(super) const ORIGINAL: State = Some(0);

const REMOVED: UndoEffect = UndoEffect::Undone(["remove", "removed"]);
const RESTORED: UndoEffect = UndoEffect::Undone(PUT_BACK);
const REOPENED: UndoEffect = UndoEffect::Harmful(PUT_BACK, Risk::Reopens);

/// Whether a resource that claims the part goes on with this entry.
pub(super) fn is_open(entry: &Entry) -> bool {
    !matches!(entry.fate, Fate::Left | Fate::Done { .. })
}

fn is_file(object: Object) -> bool {
    !COMMANDS.contains(&object) && ![PACKAGE, SERVICE, LOGIN_KEY, MEMBERSHIP].contains(&object)
}

/// The state that a resource asks for in one of its variants.
pub(super) fn wanted(object: Object, variant: usize) -> State {
    match object {
        SERVICE | MEMBERSHIP if variant == 0 => None,
        _ if object == PACKAGE || is_file(object) => Some(variant + 1),
        _ => ORIGINAL,
    }
}

/// The old state for a new entry. `others` are the entries that the object has already.
pub(super) fn before<'e>(
    object: Object,
    part: &Part,
    now: State,
    mut others: impl Iterator<Item = &'e Entry>,
) -> Json {
    match (object, part) {
        _ if COMMANDS.contains(&object) => json!({ "succeeded": false }),
        (MEMBERSHIP, Part::Existence) => json!(true),
        (MEMBERSHIP, Part::Field(name)) if name == "other groups" => {
            let is_given = others.any(|it| it.before == false && is_open(it));
            json!(Vec::from_iter(now.filter(|_| !is_given).map(|_| "sudo")))
        }
        (MEMBERSHIP, _) => {
            let returns = |it: &Entry| it.is_rollback() && it.before == json!(["sudo"]);
            json!(now.is_some() || others.any(returns))
        }
        (SERVICE, _) | (_, Part::Existence) => json!(now.is_some()),
        (LOGIN_KEY, _) => {
            json!({ "key": { "user": "ann", "fingerprint": "" }, "line": now.map(|_| "a key") })
        }
        _ => json!(now.map(|value| value.to_string())),
    }
}

/// The part that notes what the agent writes into a file. A created file has no entry for its
/// content.
pub(super) fn written_part(object: Object, existence: &Entry) -> Option<Part> {
    let is_created = existence.before == false;
    is_file(object).then_some(if is_created { Part::Existence } else { Part::Content })
}

/// What the undo of an entry does to an object in the state `now`, and the state after it.
pub(super) fn undo(entry: &Entry, now: State) -> (UndoEffect, State) {
    let object = object_of(&entry.owner.id());
    let is_rollback = entry.is_rollback();
    let before = &entry.before;
    let old_value = before.as_str().and_then(|text| text.parse().ok());

    let (effect, next) = match (object, &entry.claim.aspect) {
        _ if COMMANDS.contains(&object) => (REMOVED, None),
        (_, Part::Existence) if *before == true => (UndoEffect::Nothing, now),
        (_, Part::Existence) => (REMOVED, None),
        (SERVICE, _) if *before == true => (UndoEffect::Undone(["start", "started"]), ORIGINAL),
        (SERVICE, _) => (UndoEffect::Undone(["stop", "stopped"]), None),
        (LOGIN_KEY, _) if is_rollback && before["line"].is_string() => (REOPENED, ORIGINAL),
        (LOGIN_KEY, _) => (REMOVED, None),
        (MEMBERSHIP, _) => undo_membership(before, now, is_rollback),
        (PACKAGE, _) if old_value.is_none() || now.is_none() => (UndoEffect::Nothing, now),
        (PACKAGE, _) if !is_rollback => (UndoEffect::Kept("version stays".to_owned()), now),
        _ => (RESTORED, old_value),
    };

    let is_written = now.is_some_and(|value| entry.written.contains(&value.to_string()));
    match effect {
        UndoEffect::Undone(_) | UndoEffect::Harmful(..) if next == now => {
            (UndoEffect::Nothing, now)
        }
        UndoEffect::Undone(_) if is_file(object) && !is_written => {
            (UndoEffect::Kept("changed by others".to_owned()), now)
        }
        effect => (effect, next),
    }
}

/// `before` says whether the user was a member, or lists the groups that the user had.
fn undo_membership(before: &Json, now: State, is_rollback: bool) -> (UndoEffect, State) {
    if *before == false {
        (RESTORED, None)
    } else if *before == true || *before == json!([]) || now.is_some() {
        (UndoEffect::Nothing, now)
    } else if is_rollback {
        (REOPENED, ORIGINAL)
    } else {
        (UndoEffect::Withheld("it stays out of sudo".to_owned()), now)
    }
}
