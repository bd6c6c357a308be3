//! Lets a resource find the files that others have unpacked near it. No field names those files.

use std::fmt::Debug;
use std::path::{Path, PathBuf};

use super::InGraph;
use quorate_base::ident::ResourceId;
use quorate_base::spec::Fields;

/// Loads trees from a state directory. The filter gets the ID and the directory of each resource.
pub type LoadTrees =
    fn(&InGraph, &Path, &dyn Fn(&ResourceId, &Path) -> bool) -> Vec<Box<dyn UnpackedTree>>;

/// What one resource has unpacked.
pub trait UnpackedTree: Debug + Send + Sync {
    fn directory(&self) -> &Path;

    /// The declared fields of the resource.
    fn fields(&self) -> &Fields;

    /// The absolute paths of its release.
    fn paths(&self) -> Vec<PathBuf>;

    /// Whether it has a file or a link at this path, or has created this directory.
    fn manages(&self, path: &Path) -> bool;
}
