//! The kind `group`: a local group. Its members are set by the `groups` of each `user`.

use std::sync::Arc;

use async_trait::async_trait;

use super::{Host, Obstacle, Plan, Step, check_name, is_present, number, watch};
use crate::kind::fields::Reader;
use crate::kind::{
    self, Conduct, Context, Damage, FieldDef, FieldError, Kind, Name, Outcome, Pace, Power,
    Relations, Resource, Stays, Watch,
};
use crate::shared::access::database::{Database, GROUP};
use quorate_base::ident::ResourceId;
use quorate_base::spec::Fields;

const FIELDS: &[FieldDef] = &[
    FieldDef::state("`exists` (the default) or `absent`").in_ansible(&[("present", "exists")]),
    FieldDef::int("gid", "the group's number; default: the system chooses one"),
    FieldDef::flag("system", "choose the number of a new group from the range for services"),
];

const FOREIGN_FIELDS: &[(&str, &str)] =
    &[("members users", "list the group under `groups` of each `user`")];

const CONDUCT: Conduct = Conduct {
    power: Power::Powerful,
    retries: |_| Some(Pace::Quick),
    damage: Damage::NONE,
    runs_in_container: true,
};

/// The kind `group`.
pub(crate) static KIND: Kind = Kind {
    inverse: super::inverse,
    subject: super::subject,
    needed_allowances: super::needed_allowances,
    unblocks: true,
    undo: Some(&Stays("a group keeps its ID")),
    foreign_fields: FOREIGN_FIELDS,
    ..Kind::new("group", CONDUCT, FIELDS, build)
};

fn build(id: &ResourceId, fields: &Fields) -> Result<Arc<dyn Resource>, Vec<FieldError>> {
    Ok(Arc::new(Group(Arc::new(Wanted::read(id, fields)?))))
}

#[derive(Debug)]
pub(super) struct Wanted {
    name: String,
    present: bool,
    gid: Option<u32>,
    system: bool,
}

impl Wanted {
    pub(super) fn read(id: &ResourceId, fields: &Fields) -> Result<Self, Vec<FieldError>> {
        let mut reader = Reader::new(fields);
        check_name(&mut reader, "name", id.name());
        let wanted = Wanted {
            name: id.name().to_owned(),
            present: is_present(&mut reader),
            gid: number(&mut reader, "gid"),
            system: reader.flag("system"),
        };
        reader.done(wanted)
    }

    fn removal(&self, gid: u32, database: &Database) -> Result<Step, Obstacle> {
        let name = &self.name;
        match database.users.iter().find(|(_, user)| user.gid == gid) {
            None => Ok(Step::new("groupdel", Vec::new(), name, "removed")),
            Some((user, _)) => Err(Obstacle::Missing(format!(
                "{name} is the primary group of {user}; remove that user, or change its `group`"
            ))),
        }
    }
}

impl Plan for Wanted {
    fn revocations(&self, database: &Database) -> Vec<Step> {
        let has_members = database.groups.get(&self.name).is_some_and(|it| !it.members.is_empty());
        let args = ["--members", ""].map(str::to_owned).into();
        let step = Step::new("gpasswd", args, &self.name, "members removed");
        Vec::from_iter((has_members && !self.present).then_some(step))
    }

    fn steps(&self, database: &Database, host: &dyn Host) -> Result<Vec<Step>, Obstacle> {
        let name = &self.name;
        let current = database.groups.get(name).map(|group| group.gid);
        if !self.present {
            return current.map(|gid| self.removal(gid, database)).into_iter().collect();
        }
        let new_gid = self.gid.filter(|gid| Some(*gid) != current);
        let mut args = Vec::new();
        if let Some(gid) = new_gid {
            if let Some(owner) = database.group_with(gid) {
                let why = format!("gid {gid} belongs to {owner}; choose another one");
                return Err(Obstacle::Conflict(why));
            }
            args.extend(["--gid".to_owned(), gid.to_string()]);
        }
        match (current, new_gid) {
            (Some(_), None) => Ok(Vec::new()),
            (Some(old), Some(gid)) => {
                Ok(vec![Step::new("groupmod", args, name, format!("gid set to {gid} (was {old})"))])
            }
            (None, _) if host.gid_of(name).is_some() => Err(Obstacle::Conflict(format!(
                "the group {name} comes from a directory service; manage it there"
            ))),
            (None, _) => {
                args.extend(self.system.then(|| "--system".to_owned()));
                Ok(vec![Step::new("groupadd", args, name, "created")])
            }
        }
    }
}

#[derive(Debug)]
struct Group(Arc<Wanted>);

#[async_trait]
impl Resource for Group {
    fn watches(&self) -> Vec<Watch> {
        vec![watch(GROUP)]
    }

    fn relations(&self) -> Option<Relations> {
        let Wanted { name, present, gid, .. } = &*self.0;
        let names = [name.clone()].into_iter().chain(gid.map(|gid| gid.to_string()));
        let provides = names.map(Name::Group).collect();
        Some(Relations { provides, absent: !present, ..Relations::default() })
    }

    fn observe(&self) -> Option<u64> {
        Some(Database::read().ok()?.digest)
    }

    async fn run(&self, cx: &Context) -> Result<Outcome, String> {
        kind::record_lasting(cx).await?;
        super::converge(&self.0, cx).await
    }
}
