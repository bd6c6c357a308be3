//! Puts back the changed fields of a user, and closes an account that the agent has created.
//!
//! The account stays, because the next new user would get its ID, and so own its files.

use async_trait::async_trait;
use serde_json::{Value as Json, json};

use super::access::{Loss, gives_no_login};
use super::database::Database;
use super::user::{Membership, Wanted};
use super::{Plan, Step, TURN, run_all};
use crate::kind::{Context, needs_root};
use crate::ledger::{self, Claim, Effect, Entry, Job, PUT_BACK, Part, Profile, Undo};
use quorate_base::ident::ResourceId;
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
    if cx.recorder.is_none() {
        return Ok(());
    }
    let database = Database::read()?;
    ledger::record(cx, |part| Some(value(name, part, &database))).await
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
            Vec::from_iter(field.strip_prefix(MEMBER).map(|it| member("--delete", it)))
        }
        _ => Vec::new(),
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
        Claim::all(&format!("the user {}", id.name()), parts)
    }

    fn fields(&self) -> &'static [&'static str] {
        &["shell", "comment", "password"]
    }

    fn profile(&self, _: &Entry) -> Profile {
        Profile::ending_access()
    }

    async fn undo(&self, job: &Job) -> Result<Effect, String> {
        let _turn = TURN.lock().await;
        let database = Database::read()?;
        let id = job.entry.owner.id();
        let name = id.name();
        let part = &job.entry.claim.aspect;
        let (steps, verb, loss) = match part {
            _ if value(name, part, &database) == job.entry.before => return Ok(Effect::Nothing),
            Part::Field(_) if !database.users.contains_key(name) => return Ok(Effect::Nothing),
            Part::Field(field) => {
                let declared = job.entry.owner.fields.get(field).and_then(Json::as_str);
                let now = value(name, part, &database);
                if declared.is_some_and(|it| now.as_str().map(str::trim) != Some(it.trim()))
                    && !job.entry.before.is_null()
                {
                    return Ok(Effect::Kept(format!("others have changed its {field}")));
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
            _ => return Ok(Effect::kept("a removed user does not come back")),
        };
        if steps.is_empty() {
            return Ok(Effect::Nothing);
        }
        if loss.map_or(Ok(false), |loss| job.locks_out(loss))? {
            return Ok(Effect::Held);
        }
        if job.cx.apply {
            needs_root("change users and groups")?;
            run_all(&steps, &job.cx).await?;
        }
        Ok(Effect::Undone(verb))
    }
}
