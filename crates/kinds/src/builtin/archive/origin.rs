//! Where an archive comes from, and the digest that it must have.

use std::fs::File;
use std::path::{Path, PathBuf};

use ureq::http::Uri;

use super::digest::{DIGEST_FIELDS, declared_digest, digest_of};
use super::downloads;
use super::error::ArchiveError;
use crate::builtin::file::tree_permissions::unless_gone;
use crate::kind::fields::{Reader, mistake};
use crate::kind::{Context, FieldError};
use crate::shared::http::download::read_url;
use crate::shared::paths::entry::open_source;
use quorate_base::spec::Fields;

/// The length of a digest tells its algorithm.
pub(super) enum Origin {
    File { path: PathBuf, digest: Option<String> },
    Download { url: Uri, digest: String },
}

impl std::fmt::Debug for Origin {
    /// Omits the URL, which may be secret.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Origin::File { path, .. } => path.fmt(f),
            Origin::Download { digest, .. } => digest.fmt(f),
        }
    }
}

impl Origin {
    /// Reads `source` or `url` with the digest, and records their mistakes.
    pub(super) fn read(fields: &Fields, errors: &mut Vec<FieldError>) -> Option<Origin> {
        let mut reader = Reader::new(fields);
        let place = reader.at_most_one(&["source", "url"]);
        let source = reader.absolute("source");
        let digest_field = reader.at_most_one(&["sha256", "sha512"]);
        errors.extend(reader.done(()).err().unwrap_or_default());

        let digest = declared_digest(fields);
        for (field, digits) in DIGEST_FIELDS {
            if digest.is_none() && digest_field == Some(field) {
                let message = format!("`{field}` must have {digits} hexadecimal digits");
                errors.push(mistake(
                    field,
                    message,
                    &format!("use the output of `{field}sum FILE`"),
                ));
            }
        }

        match place {
            Some("source") => Some(Origin::File { path: source?, digest }),
            Some(_) => {
                let url = read_url(fields, errors);
                if digest_field.is_none() {
                    let message = "a download needs `sha256` or `sha512`".to_owned();
                    errors.push(mistake("sha256", message, "use the output of `sha256sum FILE`"));
                }
                Some(Origin::Download { url: url?, digest: digest? })
            }
            None => {
                let message = "an `archive` resource needs `source` or `url`".to_owned();
                errors.push(mistake("url", message, "name the archive to unpack"));
                None
            }
        }
    }

    pub(super) fn digest(&self) -> Option<&str> {
        match self {
            Origin::File { digest, .. } => digest.as_deref(),
            Origin::Download { digest, .. } => Some(digest),
        }
    }

    /// Opens the archive, and checks its digest.
    pub(super) fn open(&self, bytes_max: u64, cx: &Context) -> Result<File, ArchiveError> {
        match self {
            Origin::File { path, digest } => open_local(path, digest.as_deref()),
            Origin::Download { url, digest } => downloads::open(url, digest, bytes_max, cx),
        }
    }
}

fn open_local(path: &Path, digest: Option<&str>) -> Result<File, ArchiveError> {
    let opened = unless_gone(open_source(path)).map_err(ArchiveError::at(path))?;
    let Some((file, found)) = opened else {
        let source = path.display();
        return Err(ArchiveError::Lacking(format!("{source} does not exist; check `source`")));
    };
    if !found.is_file() {
        return Err(ArchiveError::UnknownFormat);
    }

    if let Some(wanted) = digest {
        let found = digest_of(&file, digest)?;
        if found != wanted {
            return Err(ArchiveError::Digest(found));
        }
    }
    Ok(file)
}
