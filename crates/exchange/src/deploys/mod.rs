//! A deploy is a copy of a directory, kept in the store. Hosts get their graph files from it.
//!
//! `quorate deploy` copies a local directory to the store. An agent without a local graph file
//! applies the newest deploy that targets its host. These modules have the formats and the
//! decisions of a deploy. `quorate_fleet` previews it and rolls it out.

pub mod accepted;
mod choice;
pub mod confirmation;
pub mod contents;
pub mod destructive;
pub mod directory;
pub mod export_move;
pub mod fetch;
pub mod health;
mod inputs;
mod later_steps;
pub mod progress;
mod record;
pub mod sealed;
mod site_files;

pub use self::choice::{Deploys, Next, Refused, RollbackRefused, Submission};
pub use self::directory::{
    BYTES_MAX, Directory, DirectoryError, EMPTY_MARK, FILES_MAX, PATH_BYTES_MAX, SITE_FILE,
    SourceFile, check_limits, marks_directory,
};
pub use self::fetch::fetch;
pub use self::inputs::Input;
pub use self::record::{
    Before, Checkout, DeployRecord, PIECE_BYTES, RolledBack, RunningDeploy, data_key, data_of,
    data_prefix, deployer_key, id_of, key, prefix,
};
pub use self::site_files::DeployedFiles;
