//! Decides which tools change a user, and with which options.

use std::collections::BTreeSet;
use std::path::Path;

use super::user::{Membership, Primary, Wanted};
use super::{Host, Obstacle, Plan, Step};
use crate::shared::access::database::{CLOSED, Database, User};

/// The options of one call of `useradd` or `usermod`, and the changes that they make.
#[derive(Default)]
struct Options {
    args: Vec<String>,
    changes: Vec<String>,
    /// A change that `usermod` refuses while the user has processes.
    needs_idle: Option<&'static str>,
}

impl Options {
    fn set(&mut self, option: &str, value: impl ToString, field: &str) {
        let value = value.to_string();
        self.changes.push(format!("{field} set to {value}"));
        self.args.extend([option.to_owned(), value]);
    }

    fn flag(&mut self, option: &str) {
        self.args.push(option.to_owned());
    }
}

impl Plan for Wanted {
    fn steps(&self, database: &Database, host: &dyn Host) -> Result<Vec<Step>, Obstacle> {
        let name = &self.name;
        let current = database.users.get(name);
        if !self.present {
            let removal = current.map(|user| Step {
                needs_idle: Some((user.uid, format!("remove {name}"))),
                ..Step::new("userdel", Vec::new(), name, "removed")
            });
            return Ok(Vec::from_iter(removal));
        }
        if current.is_none() && host.knows_user(name) {
            let why = format!("the user {name} comes from a directory service; manage it there");
            return Err(Obstacle::Conflict(why));
        }
        let mut options = Options::default();
        self.plan_ids(current, database, host, &mut options)?;
        self.plan_groups(current.is_some(), database, &mut options)?;
        self.plan_login(current, host, &mut options)?;
        if database.closed.contains(name) {
            options.args.extend(["--expiredate".to_owned(), String::new()]);
            options.changes.push("login allowed".to_owned());
        }
        let home = current.and_then(|user| self.home_step(user, host));
        if let Some(user) = current.filter(|_| self.manage_home == Some(true))
            && let home = self.home.as_ref().unwrap_or(&user.home)
            && let Some(why) = host.awaited_mount(home).filter(|_| !host.exists(home))
        {
            return Err(Obstacle::Missing(why));
        }
        let step = match current {
            None => Some(self.creation(options, host)),
            Some(_) if options.args.is_empty() => None,
            Some(user) => Some(Step {
                needs_idle: (options.needs_idle)
                    .map(|field| (user.uid, format!("change the {field} of {name}"))),
                ..Step::new("usermod", options.args, name, options.changes.join(", "))
            }),
        };
        Ok(step.into_iter().chain(self.password_step(database)?).chain(home).collect())
    }

    fn revocations(&self, database: &Database) -> Vec<Step> {
        let name = &self.name;
        let Some(user) = database.users.get(name) else { return Vec::new() };
        let usermod = |option: &str, value: &str, what: String| {
            Step::new("usermod", vec![option.to_owned(), value.to_owned()], name, what)
        };
        let mut steps = Vec::new();
        if self.present {
            let is_none =
                |shell: &&String| shell.ends_with("/nologin") || shell.ends_with("/false");
            let shell = self.shell.as_ref().filter(is_none).filter(|shell| **shell != user.shell);
            steps.extend(shell.map(|it| usermod("--shell", it, format!("shell set to {it}"))));
            let old = database.passwords.as_ref().and_then(|all| all.get(name));
            let has_password = old.is_some_and(|old| !old.starts_with(['!', '*']));
            steps.extend(self.password_step(database).ok().flatten().filter(|_| has_password));
            let gid = self.primary.as_ref().and_then(|primary| match primary {
                Primary::Numbered(gid) => Some(*gid),
                Primary::Named(group) => Some(database.groups.get(group)?.gid),
            });
            let gid = gid.filter(|gid| *gid != user.gid).map(|gid| gid.to_string());
            steps.extend(gid.map(|it| usermod("--gid", &it, format!("group set to {it}"))));
        } else if name == "root" {
            return steps;
        } else if !database.closed.contains(name) {
            // Unlike a locked password, this also stops keys.
            steps.push(usermod("--expiredate", CLOSED, "account locked".to_owned()));
        }
        let may_stay = |group: &String| {
            let is_listed = self.groups.as_ref().is_none_or(|groups| groups.contains(group));
            self.present && (is_listed || self.membership == Membership::Minimum)
        };
        let joined = database.groups.iter().filter(|(_, group)| group.members.contains(name));
        steps.extend(joined.filter(|(group, _)| !may_stay(group)).map(|(group, _)| {
            let args = vec!["--delete".to_owned(), name.clone()];
            Step::new("gpasswd", args, group, format!("group {group} removed"))
        }));
        steps
    }
}

impl Wanted {
    /// Creates the missing home of an existing user, if there is no old one to move.
    fn home_step(&self, user: &User, host: &dyn Host) -> Option<Step> {
        let home = self.home.as_ref().unwrap_or(&user.home);
        let is_missing = home != "/nonexistent" && !host.exists(home) && !host.exists(&user.home);
        let umask = "0077";
        let step = Step::new("mkhomedir_helper", vec![self.name.clone()], umask, "home created");
        (is_missing && self.manage_home == Some(true)).then_some(step)
    }

    fn creation(&self, mut options: Options, host: &dyn Host) -> Step {
        let name = &self.name;
        // `useradd` fails if it would create a group that exists.
        if self.primary.is_none() && host.gid_of(name).is_some() {
            options.set("--gid", name, "group");
        }
        if self.system {
            options.flag("--system");
        }
        options.flag(if self.has_home() { "--create-home" } else { "--no-create-home" });
        Step::new("useradd", options.args, name, "created")
    }

    fn plan_ids(
        &self,
        current: Option<&User>,
        database: &Database,
        host: &dyn Host,
        options: &mut Options,
    ) -> Result<(), Obstacle> {
        if let Some(uid) = self.uid.filter(|uid| current.is_none_or(|user| user.uid != *uid)) {
            if let Some((owner, _)) = database.users.iter().find(|(_, user)| user.uid == uid) {
                if !self.may_share_uid {
                    let why = format!("uid {uid} belongs to {owner}; choose another one");
                    return Err(Obstacle::Conflict(why));
                }
                options.flag("--non-unique");
            }
            options.set("--uid", uid, "uid");
            options.needs_idle = Some("uid");
        }
        let (gid, group) = match &self.primary {
            None => return Ok(()),
            Some(Primary::Numbered(gid)) => (*gid, gid.to_string()),
            Some(Primary::Named(group)) => {
                let local = database.groups.get(group).map(|group| group.gid);
                (local.or_else(|| host.gid_of(group)).ok_or_else(|| missing(group))?, group.clone())
            }
        };
        if current.is_none_or(|user| user.gid != gid) {
            options.set("--gid", group, "group");
        }
        Ok(())
    }

    fn plan_groups(
        &self,
        exists: bool,
        database: &Database,
        options: &mut Options,
    ) -> Result<(), Obstacle> {
        let Some(wanted) = &self.groups else { return Ok(()) };
        let wanted: BTreeSet<&str> = wanted.iter().map(String::as_str).collect();
        if let Some(group) = wanted.iter().find(|group| !database.groups.contains_key(**group)) {
            return Err(missing(group));
        }
        let joined = database.groups.iter().filter(|(_, group)| group.members.contains(&self.name));
        let joined: BTreeSet<&str> = joined.map(|(name, _)| &**name).collect();
        let all = match self.membership {
            Membership::Minimum => &wanted | &joined,
            Membership::Inclusive => wanted,
        };
        if all == joined {
            return Ok(());
        }
        let added = all.difference(&joined).map(|group| format!("group {group} added"));
        let removed = joined.difference(&all).map(|group| format!("group {group} removed"));
        options.changes.extend(added.chain(removed));
        // `--append` also keeps a group that another program adds in this moment.
        let appends = exists && self.membership == Membership::Minimum;
        let listed = if appends { &all - &joined } else { all };
        options.args.extend(appends.then(|| "--append".to_owned()));
        options.args.extend(["--groups".to_owned(), Vec::from_iter(listed).join(",")]);
        Ok(())
    }

    fn plan_login(
        &self,
        current: Option<&User>,
        host: &dyn Host,
        options: &mut Options,
    ) -> Result<(), Obstacle> {
        let is_new = |home: &&String| current.is_none_or(|user| Path::new(&user.home) != *home);
        if let Some(home) = self.home.as_ref().filter(is_new) {
            options.set("-d", home, "homedir");
            options.needs_idle.get_or_insert("home directory");
            let can_move = |user: &User| host.exists(&user.home) && !host.exists(home);
            if self.manage_home == Some(true) && current.is_some_and(can_move) {
                options.flag("--move-home");
                options.changes.push("home directory moved".to_owned());
            }
        }
        let is_new = |shell: &&String| current.is_none_or(|user| user.shell != **shell);
        if let Some(shell) = self.shell.as_ref().filter(is_new) {
            // The tools accept a missing shell, and the user could then no longer log in.
            if !host.exists(shell) {
                let why = format!("the shell {shell} does not exist; install it, or name another");
                return Err(Obstacle::Missing(why));
            }
            options.set("--shell", shell, "shell");
        }
        let is_new = |comment: &&String| current.is_none_or(|user| user.comment != **comment);
        if let Some(comment) = self.comment.as_ref().filter(is_new) {
            options.args.extend(["--comment".to_owned(), comment.clone()]);
            options.changes.push("comment set".to_owned());
        }
        Ok(())
    }

    fn password_step(&self, database: &Database) -> Result<Option<Step>, Obstacle> {
        let Some(hash) = &self.password else { return Ok(None) };
        let Some(passwords) = &database.passwords else {
            let why = "cannot read /etc/shadow to check the password; run the agent as root";
            return Err(Obstacle::Conflict(why.to_owned()));
        };
        Ok((passwords.get(&self.name) != Some(hash)).then(|| Step {
            tool: "chpasswd",
            args: vec!["--encrypted".to_owned()],
            input: Some(format!("{}:{hash}\n", self.name)),
            what: "password set".to_owned(),
            needs_idle: None,
        }))
    }
}

fn missing(group: &str) -> Obstacle {
    Obstacle::Missing(format!("the group {group} does not exist; add a `group` resource for it"))
}
