//! The interface between the resource kinds and the rest of quorate.
//!
//! A *kind*, such as `file` or `pkg`, is a type of resource. Three items make up its interface:
//!
//! 1. A [`Kind`] describes its fields. Sites and exports are checked against that description, and
//!    the compiler uses it to build each resource.
//! 2. A built [`Resource`] says which events to [`Watch`], and has the code of a run.
//! 3. A run gets a [`Context`] from the agent, checks and corrects one object on the host, and
//!    returns an [`Outcome`].
//!
//! The kinds themselves are in `crate::builtin`. The code of a kind works on a single resource, and
//! does not depend on the graph's structure.

mod braces;
mod conduct;
mod context;
mod damage;
pub mod default_retry;
mod description;
mod edit_cache;
mod edit_group;
mod field_def;
mod field_error;
pub mod fields;
pub(crate) mod file_edit;
pub mod health;
mod key_entry;
pub(crate) mod line_pattern;
mod lookup;
pub(crate) mod managed_object;
mod needs;
mod outcome;
mod past;
mod path_filter;
mod paths;
mod paths_in_graph;
pub(crate) mod permits;
mod preview;
pub mod primary;
pub mod private;
pub(crate) mod refreshes;
pub(crate) mod relations;
mod resource;
pub mod restart_lock;
mod sent_values;
#[cfg(test)]
pub(crate) mod test_run;
#[cfg(test)]
mod tests;
mod undo;
mod undo_profile;
pub mod unfilled;
mod unpacked_tree;
pub(crate) mod validation;
mod vertex;

pub use self::conduct::{Conduct, Power};
pub use self::context::Context;
pub(crate) use self::context::passed_on;
pub use self::damage::{Damage, Stake};
pub use self::default_retry::Pace;
pub(crate) use self::description::NeededAllowances;
pub use self::description::{Build, Kind};
pub use self::edit_cache::EditCache;
pub(crate) use self::edit_group::DraftWriter;
pub use self::edit_group::EditGroup;
pub use self::field_def::{FieldDef, FieldType, Notation};
pub use self::field_error::FieldError;
pub use self::file_edit::OldEdits;
pub(crate) use self::key_entry::KeyEntry;
pub(crate) use self::lookup::unpacked_archives;
pub use self::lookup::{exportable, find};
pub use self::managed_object::{Aspect, Conflict, conflict};
pub use self::needs::Needs;
pub use self::outcome::Outcome;
pub use self::past::{ObjectOrigin, returning};
pub use self::path_filter::PathFilter;
pub use self::paths::KindPaths;
pub use self::paths_in_graph::PathsInGraph;
pub use self::permits::{Permits, ProtectedServices, RunReport, gives_access};
pub use self::preview::{Preview, Previews};
pub use self::refreshes::Refreshes;
pub use self::relations::{
    GraphView, InGraph, Name, Notes, OtherPackageFile, OwnRestart, Relations, configuration_of,
};
pub use self::resource::{Hints, Resource, Watch};
pub use self::sent_values::{SentValues, Withheld};
pub(crate) use self::undo::{
    BlockingUndo, DELETE, REMOVE, Reverted, Stays, TextUndo, Undo, UndoJob, Verb, record,
    record_lasting,
};
pub use self::undo::{
    Newcomer, PUT_BACK, Passage, UndoEffect, deletes_files, drops_once, find_undo, overwrites,
    profile_of, removes,
};
pub use self::undo_profile::{Patience, Profile, Room, Stage};
pub use self::unfilled::{WAITS, stand_in, unfilled, withheld};
pub use self::unpacked_tree::{LoadTrees, UnpackedTree};
pub use self::validation::Validation;
pub use self::vertex::{Origin, Vertex, managed_paths};
use quorate_base::spec::{Fields, Value};

/// The field with the command that tests a change, and the kind of the resource that runs it.
pub const VALIDATE: &str = "validate";

/// The fields with commands that test or undo a change.
pub const UNDO_FIELDS: [&str; 3] = [VALIDATE, "undocmd", "undoshell"];

/// The advice for a user who has tried to give one resource several names.
pub const REPEAT: &str = "for several names, write `- {name: \"{{ item }}\", for_each: [A, B]}`";

/// Fails unless the agent runs as root. `action` completes the sentence "only root can".
pub fn needs_root(action: &str) -> Result<(), String> {
    if nix::unistd::Uid::effective().is_root() {
        return Ok(());
    }
    Err(format!("only root can {action}; run the agent as root"))
}

/// Returns the value of a field, if it is set to a string.
pub fn str_field<'a>(fields: &'a Fields, name: &str) -> Option<&'a str> {
    match fields.get(name) {
        Some(Value::Str(text)) => Some(text),
        _ => None,
    }
}
