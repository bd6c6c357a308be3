//! The kind `user`: the fields of a local user. `user_plan` decides what to change.

use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;

use super::{check_name, is_present, number, watch};
use crate::kind::fields::Reader;
use crate::kind::{
    Conduct, Context, Damage, FieldDef, FieldError, Kind, Name, Notation, Outcome, Pace, Power,
    Relations, Resource, Stake, Watch,
};
use crate::shared::access::database::{Database, GROUP, PASSWD, SHADOW};
use crate::shared::access::lockout::{gives_no_login, is_locked};
use quorate_base::ident::ResourceId;
use quorate_base::spec::{Fields, Value};
use quorate_machine::atomic_write::explain;
use quorate_machine::blocking::blocking;
use quorate_machine::resource_state::{state_file, write_state};

const FIELDS: &[FieldDef] = &[
    FieldDef::state("`exists` (the default) or `absent`, which keeps the home directory")
        .in_ansible(&[("present", "exists")]),
    FieldDef::list("groups", "the user's supplementary groups").written_as(Notation::Names),
    FieldDef::text("shell", "absolute path of the login shell").also_called("executable provider"),
    FieldDef::text("homedir", "absolute path of the home directory").also_called("home"),
    FieldDef::flag("system", "create an account for a service: a low uid, and no home directory"),
    FieldDef::text("password", "a hash from `openssl passwd -6`, or `!` for no password login"),
    FieldDef::flag("once", "set `password` only for a new account, so that the user can change it"),
    FieldDef::text("comment", "the full name or purpose of the user").also_called("fullname"),
    FieldDef::int("uid", "the user's number; default: the system chooses one"),
    FieldDef::text("group", "the primary group; default for a new user: one with the user's name"),
    FieldDef::int("gid", "the number of the primary group, instead of `group`"),
    FieldDef::choice(
        "membership",
        &["minimum", "inclusive"],
        "`minimum` (the default) adds the user to `groups`; `inclusive` also removes the user \
         from other groups",
    ),
    FieldDef::flag(
        "managehome",
        "create a new user's home directory; default: true, except with `system`. An explicit \
         `true` also moves or creates the home of an existing user",
    )
    .also_called("create_home createhome"),
    FieldDef::flag("allowduplicateuid", "accept a `uid` that another user has"),
];

const FOREIGN_FIELDS: &[(&str, &str)] = &[
    ("append", "remove it; `groups` only adds groups, unless `membership` is `inclusive`"),
    ("ssh_key ssh_keys authorized_keys", "use the kind `ssh:authorized_key`"),
    ("update_password", "for `on_create`, write `once: true`; for `always`, remove it"),
    ("sudo", "add the user to that group, as in `groups: [sudo]`"),
];

const CONDUCT: Conduct = Conduct {
    power: Power::Powerful,
    retries: |_| Some(Pace::Quick),
    damage: Damage {
        stake: Some(Stake::Account),
        removal: Some("deletes the account {name}"),
        undo: Some("locks the account {name}, unless it was there before"),
        ..Damage::NONE
    },
    runs_in_container: true,
};

/// The kind `user`.
pub(crate) static KIND: Kind = Kind {
    sealable: &["password"],
    inverse: super::inverse,
    subject: super::subject,
    needed_allowances: super::needed_allowances,
    unblocks: true,
    undo: Some(&super::undo::Users),
    other_names: "account",
    foreign_fields: FOREIGN_FIELDS,
    ..Kind::new("user", CONDUCT, FIELDS, build)
};

fn build(id: &ResourceId, fields: &Fields) -> Result<Arc<dyn Resource>, Vec<FieldError>> {
    Ok(Arc::new(User(Arc::new(Wanted::read(id, fields)?))))
}

/// A primary group.
#[derive(Clone)]
pub(super) enum Primary {
    Named(String),
    Numbered(u32),
}

/// Whether a user may be in other groups than the wanted ones.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Membership {
    Minimum,
    Inclusive,
}

/// The wanted user. What is `None` stays as it is.
#[derive(Clone)]
pub(crate) struct Wanted {
    pub(crate) name: String,
    pub(crate) present: bool,
    pub(super) uid: Option<u32>,
    pub(super) primary: Option<Primary>,
    pub(crate) groups: Option<Vec<String>>,
    pub(crate) membership: Membership,
    pub(super) home: Option<String>,
    pub(crate) shell: Option<String>,
    pub(super) comment: Option<String>,
    pub(super) password: Option<String>,
    /// Whether the password is only for a new account.
    pub(super) once: bool,
    pub(super) system: bool,
    pub(super) manage_home: Option<bool>,
    pub(super) may_share_uid: bool,
}

impl Wanted {
    /// Whether the user gets a home directory when it is created.
    pub(super) fn has_home(&self) -> bool {
        self.present && self.manage_home.unwrap_or(!self.system)
    }

    /// Whether nobody can log in to the account, unless another resource gives it a key.
    pub(super) fn is_for_service(&self) -> bool {
        let has_password = self.password.as_deref().is_some_and(|hash| !is_locked(hash));
        self.shell.as_deref().is_some_and(gives_no_login) || (self.system && !has_password)
    }

    pub(crate) fn read(id: &ResourceId, fields: &Fields) -> Result<Self, Vec<FieldError>> {
        let mut reader = Reader::new(fields);
        check_name(&mut reader, "name", id.name());
        for field in ["homedir", "shell", "comment"] {
            if reader.text(field).is_some_and(|text| text.contains(is_separator)) {
                let message = format!("`{field}` contains a colon or a control character");
                reader.refuse(field, message, "remove it, because /etc/passwd cannot store it");
            }
        }
        let groups = reader.list("groups");
        for group in groups.iter().flatten() {
            check_name(&mut reader, "groups", group);
        }
        reader.need(&["membership"], "groups");
        let memberships = [("minimum", Membership::Minimum), ("inclusive", Membership::Inclusive)];
        let manage_home = fields.get("managehome").map(|value| *value == Value::Bool(true));
        let wanted = Wanted {
            name: id.name().to_owned(),
            present: is_present(&mut reader),
            uid: number(&mut reader, "uid"),
            primary: primary(&mut reader),
            groups,
            membership: reader.choice("membership", &memberships, Membership::Minimum),
            home: reader.absolute("homedir").map(|path| path.to_string_lossy().into_owned()),
            shell: reader.absolute("shell").map(|path| path.to_string_lossy().into_owned()),
            comment: reader.raw("comment"),
            password: password(&mut reader),
            once: reader.flag("once"),
            system: reader.flag("system"),
            manage_home,
            may_share_uid: reader.flag("allowduplicateuid"),
        };
        reader.done(wanted)
    }
}

/// Whether the character could end a column or a line of an account file.
fn is_separator(character: char) -> bool {
    character == ':' || character.is_control()
}

fn primary(reader: &mut Reader<'_>) -> Option<Primary> {
    let gid = number(reader, "gid");
    let Some(group) = reader.text("group") else { return gid.map(Primary::Numbered) };
    if gid.is_some() {
        let message = "`group` and `gid` both name the primary group".to_owned();
        reader.refuse("gid", message, "remove one of them");
    }
    if let Ok(gid) = group.parse() {
        return Some(Primary::Numbered(gid));
    }
    check_name(reader, "group", group);
    Some(Primary::Named(group.to_owned()))
}

fn password(reader: &mut Reader<'_>) -> Option<String> {
    // The hash may be the output of a command, which ends with a line break.
    let text = reader.text("password")?.trim();
    let hash = text.trim_start_matches('!');
    let is_hash = hash.starts_with('$') && hash.matches('$').count() >= 3;
    let is_lock = !text.is_empty() && matches!(hash, "" | "*");
    if !(is_hash || is_lock) || text.contains(is_separator) || text.contains(' ') {
        let message = "`password` is not a hash".to_owned();
        reader.refuse("password", message, "create one with `openssl passwd -6`");
    }
    Some(text.to_owned())
}

struct User(Arc<Wanted>);

impl std::fmt::Debug for User {
    /// Omits the fields, because they include the password.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("User").field(&self.0.name).finish()
    }
}

impl User {
    /// Converges a user whose password is only for a new account.
    ///
    /// The password is set after the creation. An empty file remembers that it is still owed, in
    /// case the agent stops or fails between the two.
    async fn converge_with_first_password(&self, cx: &Context) -> Result<Outcome, String> {
        let id = ResourceId::new(KIND.name, self.0.name.as_str());
        let owed = state_file(&cx.state_dir, &id).with_extension("first-password");
        let database = Database::read()?;
        let is_new = !database.users.contains_key(&self.0.name);
        let present = database.passwords.as_ref().and_then(|all| all.get(&self.0.name));
        let is_owed = is_new || (owed.exists() && present.is_none_or(|hash| is_locked(hash)));

        let mut wanted = self.0.clone();
        if !is_owed {
            wanted = Arc::new(Wanted { password: None, ..Wanted::clone(&self.0) });
        } else if cx.apply {
            let owed = owed.clone();
            blocking(move || write_state(&owed, &[])).await?;
        }

        let outcome = super::converge(&wanted, cx).await?;
        if cx.apply && owed.exists() {
            std::fs::remove_file(&owed).map_err(|error| explain(&owed, &error))?;
        }
        Ok(outcome)
    }
}

#[async_trait]
impl Resource for User {
    fn watches(&self) -> Vec<Watch> {
        let shadow = self.0.password.as_ref().map(|_| SHADOW);
        [PASSWD, GROUP].into_iter().chain(shadow).map(watch).collect()
    }

    fn relations(&self) -> Option<Relations> {
        let Wanted { name, present, uid, primary, groups, .. } = &*self.0;
        let names = [name.clone()].into_iter().chain(uid.map(|uid| uid.to_string()));
        let mut provides: Vec<Name> = names.map(Name::User).collect();
        let primary = match primary {
            Some(Primary::Named(group)) => group.clone(),
            Some(Primary::Numbered(gid)) => gid.to_string(),
            // A new user takes the group with its name, or creates it.
            None => {
                provides.push(Name::Group(name.clone()));
                name.clone()
            }
        };
        let needs = groups.iter().flatten().cloned().chain([primary]).map(Name::Group).collect();
        Some(Relations { provides, needs, absent: !present, ..Relations::default() })
    }

    /// Only a new user waits for a mount, because the change of another one may end an access.
    fn writes_at(&self) -> Option<PathBuf> {
        let Wanted { name, home, .. } = &*self.0;
        let is_new = self.0.has_home() && !Database::read().ok()?.users.contains_key(name);
        let home = home.clone().unwrap_or_else(|| format!("/home/{name}"));
        is_new.then(|| PathBuf::from(home).join(".profile"))
    }

    fn observe(&self) -> Option<u64> {
        Some(Database::read().ok()?.digest)
    }

    async fn run(&self, cx: &Context) -> Result<Outcome, String> {
        let hash = self.0.password.as_ref();
        hash.inspect(|hash| quorate_base::secrets::keep(&cx.in_graph.id().to_string(), hash));
        super::undo::record(&self.0.name, cx).await?;
        if self.0.once && self.0.present && hash.is_some() {
            return self.converge_with_first_password(cx).await;
        }
        super::converge(&self.0, cx).await
    }
}
