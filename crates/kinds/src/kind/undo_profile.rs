//! What a kind says about an undo, so that the plan can order it without knowing the kind.

use std::collections::HashSet;
use std::path::PathBuf;

/// What an undo waits for, unless a rollback or an operator has asked for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Patience {
    /// It may end an access, so it waits only for the resource that takes its place.
    Successor,
    /// It waits for the resources of its role.
    Role,
    /// It destroys something, so it waits for the whole site.
    Site,
}

/// What an undo does. Of the entries of one resource, the latest variant counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stage {
    /// It puts back or deletes data.
    #[default]
    Restore,
    /// It takes away what services run on, such as a package.
    Remove,
    /// It runs a command of the user.
    Command,
    /// It stops a service.
    Stop,
    /// It starts a service, which needs its files first.
    Start,
}

/// Something that an old object takes up, and that a new resource may need.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Room {
    /// The ports of the host. quorate cannot know which ones a service uses.
    Ports,
    /// The same for a resource that may bring a service and start it. It counts as `Ports` if no
    /// new resource asks for those.
    PortsUnasked,
    /// A place among the installed packages. Only the package manager knows the conflicts.
    Packages,
    /// A place among the sources of packages. Two versions of one source cannot exist together.
    Sources,
    Device(String),
    /// The paths below this one. An old object also takes up the rooms of the directories above.
    Below(PathBuf),
    /// An argument of a command, which may name a table, a container or a path.
    Word(String),
}

/// The undo of one entry, or of all entries of one resource.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Profile {
    pub stage: Stage,
    /// `None` if nothing is lost by the undo.
    pub patience: Option<Patience>,
    pub occupies: Vec<Room>,
    /// The paths without which the undo cannot run again. Each stands for all below it.
    pub reads: Vec<PathBuf>,
    /// Whether the undo may close a way into the host.
    pub concerns_access: bool,
}

impl Profile {
    /// The profile of an undo that only waits.
    pub(crate) fn waiting_for(patience: Patience) -> Profile {
        Profile { patience: Some(patience), ..Profile::default() }
    }

    /// The profile of an undo that ends an access to the host.
    pub(crate) fn ending_access() -> Profile {
        Profile { concerns_access: true, ..Profile::waiting_for(Patience::Successor) }
    }

    /// The profile of all entries of one resource. It has each room once.
    pub fn of_all(profiles: impl Iterator<Item = Profile>) -> Profile {
        let mut all = Profile::default();
        let mut rooms = HashSet::new();
        for mut one in profiles {
            all.stage = all.stage.max(one.stage);
            all.patience = all.patience.into_iter().chain(one.patience).min();
            all.reads.extend(one.reads);
            all.concerns_access |= one.concerns_access;

            while let Some(room) = one.occupies.pop() {
                if rooms.contains(&room) {
                    continue;
                }
                if let Room::Below(path) = &room {
                    one.occupies.extend(path.parent().map(|it| Room::Below(it.to_owned())));
                }
                all.occupies.push(room.clone());
                rooms.insert(room);
            }
        }
        all
    }
}
