//! Says where the resources of a kind write, so that a collect rule can confine them with `within`.

use super::fields::text;
use quorate_base::ident::ResourceId;
use quorate_base::spec::Fields;

/// The paths that a resource's name and fields choose.
#[derive(Clone, Copy, Debug)]
pub struct KindPaths {
    /// The field with which a rule can set the path. `None` if the path is always the name.
    pub field: Option<&'static str>,
    /// The fields that would override or contradict [`KindPaths::field`].
    pub rivals: &'static [&'static str],
    /// Returns the paths. A path that only the host knows is missing, so the run must confine it.
    pub of: fn(&ResourceId, &Fields) -> Vec<String>,
    /// A likely value of `within`, for advice.
    pub usual_directory: &'static str,
}

impl KindPaths {
    /// The field `path`, or else the name.
    pub(crate) const PATH: KindPaths = KindPaths {
        field: Some("path"),
        rivals: &[],
        of: |id, fields| vec![text(fields, "path").unwrap_or(id.name()).to_owned()],
        usual_directory: "/etc/",
    };

    /// The field `file`, or else the name.
    pub(crate) const FILE: KindPaths = KindPaths {
        field: Some("file"),
        of: |id, fields| vec![text(fields, "file").unwrap_or(id.name()).to_owned()],
        ..KindPaths::PATH
    };
}
