//! Puts back the changed fields of a user, and closes an account that the agent has created.
//!
//! The account stays, because the next new user would get its ID, and so own its files. A field
//! whose old value would give access back returns only in a rollback.

use async_trait::async_trait;
use serde_json::{Value as Json, json};

use super::user::{Membership, Primary, Wanted};
use super::{Plan, Step, TURN, run_all};
use crate::kind::{
    self, Context, PUT_BACK, Passage, Profile, Undo, UndoEffect, UndoJob, needs_root,
};
use crate::ledger::{Claim, Entry, Part};
use crate::risk::Risk;
use crate::shared::access::database::Database;
use crate::shared::access::lockout::{
    Loss, gives_no_login, has_access, is_locked, is_powerful_group, limits_login,
};
use quorate_base::ident::{ResourceId, listed};
use quorate_base::spec::Fields;

/// Starts the part for one membership.
const MEMBER: &str = "member of ";
/// The part for the groups that `membership: inclusive` leaves.
const OTHERS: &str = "other groups";

/// The present value of a part. It is null for a field of a missing user.
fn value(name: &str, part: &Part, database: &Database) -> Json {
    let user = database.users.get(name);
    let Part::Field(field) = part else {
        return json!(user.is_some() && !database.closed.contains(name));
    };
    let joined = database.groups.iter().filter(|(_, group)| group.members.contains(name));
    let mut joined = joined.map(|(group, _)| group.as_str());
    match field.as_str() {
        "shell" => json!(user.map(|user| &user.shell)),
        "comment" => json!(user.map(|user| &user.comment)),
        "gid" => json!(user.map(|user| user.gid.to_string())),
        "password" => json!(database.passwords.as_ref().and_then(|all| all.get(name))),
        OTHERS => joined.collect(),
        _ => json!(joined.any(|group| field.strip_prefix(MEMBER) == Some(group))),
    }
}

pub(super) async fn record(name: &str, cx: &Context) -> Result<(), String> {
    let Some(recorder) = &cx.recorder else { return Ok(()) };
    let database = Database::read()?;
    let entry_of = |field: &str| recorder.entry(&Claim::new(object(name), Part::field(field)));
    kind::record(cx, |part| Some(old_value(part, value(name, part, &database), entry_of))).await
}

fn object(name: &str) -> String {
    format!("the user {name}")
}

/// The old value for a new entry. Two parts decide one membership, and the undo of the other one
/// may run before or after this resource. So the present value counts as it is after that undo.
fn old_value(part: &Part, mut now: Json, entry_of: impl Fn(&str) -> Option<Entry>) -> Json {
    let Part::Field(field) = part else { return now };
    if let Json::Array(groups) = &mut now {
        let is_given = |group: &str| {
            entry_of(&format!("{MEMBER}{group}")).is_some_and(|entry| entry.before == false)
        };
        groups.retain(|group| !group.as_str().is_some_and(is_given));
    } else if let Some(group) = field.strip_prefix(MEMBER)
        && let Some(others) = entry_of(OTHERS)
        && others.is_rollback()
        && others.before.as_array().is_some_and(|groups| groups.contains(&json!(group)))
    {
        return json!(true);
    }
    now
}

/// The steps that give a field its old value.
fn steps(name: &str, field: &str, before: &Json, database: &Database) -> Vec<Step> {
    let member = |option: &str, group: &str| {
        Step::new("gpasswd", vec![option.to_owned(), name.to_owned()], group, "")
    };
    match (field, before) {
        ("password", Json::String(hash)) => {
            let input = Some(format!("{name}:{hash}\n"));
            vec![Step { input, ..Step::new("chpasswd", Vec::new(), "--encrypted", "") }]
        }
        (_, Json::String(old)) => {
            vec![Step::new("usermod", vec![format!("--{field}"), old.clone()], name, "")]
        }
        (_, Json::Array(groups)) => {
            let is_left = |group: &&str| {
                database.groups.get(*group).is_some_and(|it| !it.members.contains(name))
            };
            groups
                .iter()
                .filter_map(Json::as_str)
                .filter(is_left)
                .map(|it| member("--add", it))
                .collect()
        }
        (_, Json::Bool(false)) => {
            let group = field.strip_prefix(MEMBER).filter(|it| database.groups.contains_key(*it));
            Vec::from_iter(group.map(|group| member("--delete", group)))
        }
        _ => Vec::new(),
    }
}

/// If the value `earlier` of a field gives the user an access: what stays without that value.
fn withheld_access(name: &str, field: &str, earlier: &Json, database: &Database) -> Option<String> {
    let now = value(name, &Part::field(field), database);
    match (field, earlier) {
        _ if now == *earlier => None,
        ("password", Json::String(hash)) if !is_locked(hash) => {
            let state = if now.as_str().is_some_and(is_locked) { "locked" } else { "as it is" };
            Some(format!("its password stays {state}"))
        }
        ("shell", Json::String(shell)) => {
            let now = now.as_str().filter(|now| limits_login(now))?;
            let is_wider = !limits_login(shell) || (gives_no_login(now) && !gives_no_login(shell));
            is_wider.then(|| format!("its shell stays {now}"))
        }
        ("gid", Json::String(gid)) => {
            let group = database.group_with(gid.parse().ok()?)?;
            is_powerful_group(group).then(|| format!("it stays out of the group {group}"))
        }
        (OTHERS, Json::Array(groups)) => {
            let is_left = |group: &&str| {
                database.groups.get(*group).is_some_and(|found| !found.members.contains(name))
            };
            let left = Vec::from_iter(groups.iter().filter_map(Json::as_str).filter(is_left));
            (!left.is_empty()).then(|| format!("it stays out of {}", listed(left.iter())))
        }
        _ => None,
    }
}

/// The effect of an entry whose part is as it was before the agent. That can be an access.
fn effect_of_staying(name: &str, database: &Database, job: &UndoJob) -> UndoEffect {
    if job.is_rollback() || job.entry.before != true || name == "root" {
        return UndoEffect::Nothing;
    }
    let id = job.entry.owner.id();
    let Part::Field(field) = &job.entry.claim.aspect else {
        if !has_access(name, database, &job.cx) {
            return UndoEffect::Nothing;
        }
        return UndoEffect::StillOpen(
            "the account stays open, because it was there before; to remove it, declare it with \
             `state: absent`"
                .to_owned(),
        );
    };

    // A user that leaves the site has the warning above.
    let declared = job.cx.in_graph.graph.fields_of(&id).map(|fields| Wanted::read(&id, fields));
    match (field.strip_prefix(MEMBER), declared) {
        (Some(group), Some(Ok(user))) if user.present && user.membership == Membership::Minimum => {
            UndoEffect::StillOpen(format!(
                "it stays in the group {group}, because it was there before; to end that, write \
                 `membership: inclusive`, or `state: absent`"
            ))
        }
        _ => UndoEffect::Nothing,
    }
}

#[derive(Debug)]
pub(super) struct Users;

#[async_trait]
impl Undo for Users {
    fn claims(&self, id: &ResourceId, fields: &Fields) -> Vec<Claim> {
        let has = |name: &&str| {
            fields.contains_key(name) || (*name == "gid" && fields.contains_key("group"))
        };
        let mut parts = vec![Part::Existence];
        parts.extend(
            ["shell", "comment", "gid", "password"].into_iter().filter(has).map(Part::field),
        );
        if let Ok(Wanted { groups: Some(groups), membership, .. }) = Wanted::read(id, fields) {
            parts.extend(groups.iter().map(|group| Part::Field(format!("{MEMBER}{group}"))));
            parts.extend((membership == Membership::Inclusive).then(|| Part::field(OTHERS)));
        }
        Claim::all(&object(id.name()), parts)
    }

    fn fields(&self) -> &'static [&'static str] {
        &["shell", "comment", "password"]
    }

    fn profile(&self, _: &Entry) -> Profile {
        Profile::ending_access()
    }

    /// Several parts decide one membership, so a later deploy can end it through another part.
    fn outlasts_resource(&self, entry: &Entry) -> bool {
        let Part::Field(field) = &entry.claim.aspect else { return false };
        let had_groups = entry.before.as_array().is_some_and(|groups| !groups.is_empty());
        (field == OTHERS && had_groups) || (field.starts_with(MEMBER) && entry.before == true)
    }

    /// A group that the agent has given is no old group.
    fn discount(&self, entry: &mut Entry, older: &Entry) {
        if let Part::Field(field) = &older.claim.aspect
            && let Some(given) = field.strip_prefix(MEMBER).filter(|_| older.before == false)
            && let Json::Array(groups) = &mut entry.before
        {
            groups.retain(|group| group.as_str() != Some(given));
        }
    }

    fn may_restore(&self, id: &ResourceId, fields: &Fields, passage: Passage) -> Option<Risk> {
        let user = Wanted::read(id, fields).ok().filter(|user| user.present)?;
        let restricts = user.password.is_some()
            || user.shell.as_deref().is_some_and(limits_login)
            || user.membership == Membership::Inclusive;
        let is_at_stake = passage == Passage::Returns || (restricts && !user.system);
        is_at_stake.then_some(Risk::Reopens)
    }

    fn is_for_people(&self, id: &ResourceId, fields: &Fields) -> bool {
        !Wanted::read(id, fields).is_ok_and(|user| user.is_for_service())
    }

    fn lets_in(&self, id: &ResourceId, fields: &Fields) -> bool {
        let (Ok(user), Ok(database)) = (Wanted::read(id, fields), Database::read()) else {
            return true;
        };
        let name = id.name();
        if !database.users.contains_key(name) || database.closed.contains(name) {
            return !user.is_for_service();
        }

        let gid = user.primary.as_ref().and_then(|primary| match primary {
            Primary::Numbered(gid) => Some(*gid),
            Primary::Named(group) => Some(database.groups.get(group)?.gid),
        });
        let returning = [
            ("password", json!(user.password)),
            ("shell", json!(user.shell)),
            ("gid", json!(gid.map(|gid| gid.to_string()))),
            (OTHERS, json!(user.groups)),
        ];
        returning.iter().any(|(field, old)| withheld_access(name, field, old, &database).is_some())
    }

    fn change_of_staying_account(&self, id: &ResourceId, fields: &Fields) -> Option<String> {
        let user = Wanted::read(id, fields).ok().filter(|user| user.present)?;
        let database = Database::read().ok()?;
        let name = id.name();
        if value(name, &Part::Existence, &database) == false {
            return None;
        }

        let mut groups = Vec::from_iter(user.groups.iter().flatten());
        groups.retain(|group| {
            value(name, &Part::Field(format!("{MEMBER}{group}")), &database) == false
        });
        if groups.is_empty() {
            return Some("the account has stayed".to_owned());
        }
        Some(format!("it joins {} again", listed(groups.into_iter())))
    }

    async fn undo(&self, job: &UndoJob) -> Result<UndoEffect, String> {
        let _turn = TURN.lock().await;
        let database = Database::read()?;
        let id = job.entry.owner.id();
        let name = id.name();
        let part = &job.entry.claim.aspect;
        let mut harm = None;
        let (steps, verb, loss) = match part {
            _ if value(name, part, &database) == job.entry.before => {
                return Ok(effect_of_staying(name, &database, job));
            }
            Part::Field(_) if !database.users.contains_key(name) => return Ok(UndoEffect::Nothing),
            // Only a complete list of groups ends a membership, so only its undo brings one back.
            Part::Field(_) if job.entry.before == true => return Ok(UndoEffect::Nothing),
            Part::Field(field) => {
                let declared = job.entry.owner.fields.get(field).and_then(Json::as_str);
                let now = value(name, part, &database);
                if declared.is_some_and(|it| now.as_str().map(str::trim) != Some(it.trim()))
                    && !job.entry.before.is_null()
                {
                    return Ok(UndoEffect::Kept(format!("others have changed its {field}")));
                }
                if let Some(what) = withheld_access(name, field, &job.entry.before, &database) {
                    if job.cx.in_graph.graph.fields_of(&id).is_some_and(kind::removes) {
                        return Ok(UndoEffect::Nothing);
                    }
                    if !job.is_rollback() {
                        return Ok(UndoEffect::Withheld(what));
                    }
                    harm = Some(Risk::Reopens);
                }
                let loss = match field.strip_prefix(MEMBER) {
                    Some(group) => Some(Loss::Membership { user: name, group }),
                    None => {
                        let old_shell = job.entry.before.as_str().filter(|_| field == "shell");
                        old_shell.is_some_and(gives_no_login).then_some(Loss::Account(name))
                    }
                };
                (steps(name, field, &job.entry.before, &database), PUT_BACK, loss)
            }
            _ if job.entry.is_creation() => {
                let absent =
                    super::inverse(&Fields::new()).and_then(|it| Wanted::read(&id, &it).ok());
                (
                    absent.map(|it| it.revocations(&database)).unwrap_or_default(),
                    ["expire", "expired"],
                    Some(Loss::Account(name)),
                )
            }
            _ => return Ok(job.cannot_return("a removed user does not come back")),
        };
        if steps.is_empty() {
            return Ok(UndoEffect::Nothing);
        }
        if loss.map_or(Ok(false), |loss| job.locks_out(loss))? {
            return Ok(UndoEffect::Held);
        }
        if job.cx.apply {
            needs_root("change users and groups")?;
            run_all(&steps, &job.cx).await?;
        }
        Ok(UndoEffect::Undone(verb).with_harm(harm))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ledger::{Fate, Owner, Reason};

    /// The old value of a field, beside one entry for another field.
    fn beside(field: &str, now: Json, other: &str, before: Json, fate: Fate) -> Json {
        let claim = Claim::new(object("ann"), Part::field(other));
        let entry = Entry { fate, ..Entry::new("user", claim, before, Owner::default().into()) };
        old_value(&Part::field(field), now, |asked| (asked == other).then(|| entry.clone()))
    }

    #[test]
    fn group_that_the_agent_gave_is_no_old_group() {
        let gone = Fate::Due(Reason::Gone);
        let groups =
            |before| beside(OTHERS, json!(["adm", "sudo"]), "member of sudo", before, gone);
        assert_eq!(groups(json!(false)), json!(["adm"]));
        assert_eq!(groups(json!(true)), json!(["adm", "sudo"]));
    }

    #[test]
    fn group_that_a_rollback_returns_is_an_old_group() {
        let member = |reason| {
            beside("member of sudo", json!(false), OTHERS, json!(["sudo"]), Fate::Due(reason))
        };
        assert_eq!(member(Reason::Rollback), json!(true));
        assert_eq!(member(Reason::Gone), json!(false));
    }
}
