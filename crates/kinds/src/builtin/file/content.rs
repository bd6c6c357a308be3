//! Reads the wanted content of a file before the path is checked or changed. A missing source or
//! fragment is an error and does not count as empty content.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Seek};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use super::mirror::Source;
use super::observed::Observed;
use super::plan::narrow_to_fragments;
use super::template;
use super::tree::COPIED_BITS;
use super::wanted::{Body, Fragment};
use crate::shared::http::download::Download;
use crate::shared::paths::entry::{CONTENT_MAX, DirEntry, EntryInfo, Filling, open_source};
use crate::shared::paths::job::{FileJob, Trouble};
use crate::shared::paths::privacy;
use quorate_base::disk::TEMPORARY;
use quorate_machine::os_error::reason;
use quorate_machine::{directory, line_end};

/// The source of the wanted content.
pub(super) enum Material<'a> {
    /// The resource does not manage the content.
    Any,
    Bytes(&'a [u8]),
    /// Several files, joined in order.
    Joined {
        content: Vec<u8>,
        /// The permission bits that all these files have in common, or `None` if there are no
        /// files.
        mode: Option<u32>,
    },
    /// The complete content of a file, read in advance because its reported size is not reliable.
    Read {
        content: Vec<u8>,
        mode: u32,
    },
    File {
        file: File,
        bytes: u64,
        mode: u32,
    },
    Tree(Source),
    Download(&'a Download),
}

impl<'a> Material<'a> {
    pub(super) fn gather(body: &'a Body, job: &FileJob<'_>) -> Result<Self, Trouble> {
        match body {
            Body::Any
            | Body::TreePermissions(_)
            | Body::Link(_)
            | Body::Tree { source: None, .. } => Ok(Material::Any),
            Body::Content(content) => Ok(Material::Bytes(content.bytes())),
            Body::Download(download) => Ok(Material::Download(download)),
            Body::Copy(source) => copy(source),
            Body::Template(path) => fill(path, job),
            Body::Fragments(fragments) => join(fragments),
            Body::Tree { source: Some(source), .. } => {
                Ok(Material::Tree(Source::open(source, job)?))
            }
        }
    }

    /// The mode to use if the resource declares none, unless [`super::copied_mode`] allows more.
    /// It depends on where the content comes from.
    ///
    /// - A copy gets the permissions of its source, but an existing path gets no new readers.
    /// - A new file made of fragments gets the permissions that all fragments share.
    /// - An existing file made of fragments stays readable for the group only if every fragment is
    ///   readable for the group. The same applies to the owner and to others. The rest of its mode
    ///   is unchanged (see [`narrowed`]).
    pub(super) fn mode(&self, observed: &Observed) -> Option<u32> {
        match self {
            Material::Any | Material::Bytes(_) | Material::Download(_) => None,
            Material::Joined { mode, .. } => match *observed {
                Observed::File { attributes, .. } => {
                    mode.and_then(|all| narrow_to_fragments(attributes, all))
                }
                _ => mode.map(|all| all & COPIED_BITS),
            },
            Material::File { mode, .. }
            | Material::Read { mode, .. }
            | Material::Tree(Source { mode, .. }) => Some(match *observed {
                Observed::File { attributes, .. } | Observed::Directory { attributes, .. } => {
                    privacy::without_new_readers(mode & COPIED_BITS, attributes.mode)
                }
                _ => mode & COPIED_BITS,
            }),
        }
    }

    /// The permissions of the source, or those that all fragments share.
    pub(super) fn source_mode(&self) -> Option<u32> {
        self.mode(&Observed::Missing)
    }

    /// Whether the file at `place` already has the wanted content.
    pub(super) fn is_in(
        &mut self,
        place: &DirEntry<'_>,
        seen: EntryInfo,
        job: &FileJob<'_>,
    ) -> io::Result<bool> {
        match self {
            Material::Any | Material::Tree(_) => Ok(true),
            Material::Download(download) => download.is_in(place.open()?, job.cancel),
            Material::Bytes(content) => {
                Ok(seen.bytes == content.len() as u64 && place.holds(content)?)
            }
            Material::Joined { content, .. } | Material::Read { content, .. } => {
                Ok(seen.bytes == content.len() as u64 && place.holds(content)?)
            }
            Material::File { file, bytes, .. } => {
                file.rewind()?;
                Ok(seen.bytes == *bytes && place.equals(file, *bytes, job.cancel)?)
            }
        }
    }

    /// The digest of the content to write.
    pub(super) fn digest(&mut self, job: &FileJob<'_>) -> io::Result<String> {
        match self.filling(job)? {
            Filling::Bytes(content) => Ok(crate::ledger::digest(content)),
            Filling::Download(download, _) => Ok(download.sha256.clone()),
            Filling::File { file, .. } => crate::shared::paths::snapshot::digest_of(file),
        }
    }

    /// The content for a dry run. `None` for a download, and if it is too large.
    pub(super) fn preview(&mut self, job: &FileJob<'_>) -> Option<Vec<u8>> {
        let mut content = Vec::new();
        let limit = quorate_machine::replaced::COPY_BYTES_MAX;
        match self.filling(job).ok()? {
            Filling::Bytes(bytes) => bytes.take(limit + 1).read_to_end(&mut content).ok()?,
            Filling::File { file, .. } => file.take(limit + 1).read_to_end(&mut content).ok()?,
            Filling::Download(..) => return None,
        };
        (content.len() as u64 <= limit).then_some(content)
    }

    /// Returns the content to write. A source file is rewound first.
    pub(super) fn filling<'m>(&'m mut self, job: &'m FileJob<'_>) -> io::Result<Filling<'m>> {
        match self {
            Material::Any | Material::Tree(_) => Ok(Filling::Bytes(&[])),
            Material::Download(download) => Ok(Filling::Download(download, job.cancel)),
            Material::Bytes(content) => Ok(Filling::Bytes(content)),
            Material::Joined { content, .. } | Material::Read { content, .. } => {
                Ok(Filling::Bytes(content))
            }
            Material::File { file, bytes, .. } => {
                file.rewind()?;
                Ok(Filling::File { file, bytes: *bytes, cancel: job.cancel })
            }
        }
    }
}

/// The local files and directories from which the content comes.
pub(super) fn sources(body: &Body) -> Vec<PathBuf> {
    let mut paths = Vec::new();
    match body {
        Body::Copy(path) | Body::Template(path) => paths.push(path.clone()),
        Body::Fragments(fragments) => {
            for Fragment { path, directory } in fragments {
                paths.push(path.clone());
                paths.extend(directory.then(|| files_in(path).ok()).flatten().unwrap_or_default());
            }
        }
        Body::Any
        | Body::TreePermissions(_)
        | Body::Content(_)
        | Body::Link(_)
        | Body::Tree { .. }
        | Body::Download(_) => {}
    }
    paths
}

fn copy(path: &Path) -> Result<Material<'static>, Trouble> {
    let (file, found) = open_source(path).map_err(|error| lacking("source", path, &error))?;
    if !found.is_file() {
        let what = match found.is_dir() {
            true => {
                "a directory. To copy it, end `source` and the resource's path with a slash, and \
                 add `recurse: true`"
            }
            false => "not a regular file; set `source` to a regular file",
        };
        return Err(Trouble::Failed(format!("the source {} is {what}", path.display())));
    }
    let (bytes, mode) = (found.len(), found.mode());
    if bytes > 0 {
        return Ok(Material::File { file, bytes, mode });
    }
    // The reported size is 0, but the file may still have content, as files in /proc do. Read the
    // file to find out.
    let mut content = Vec::new();
    let read = file.take(CONTENT_MAX as u64 + 1).read_to_end(&mut content);
    read.map_err(|error| lacking("source", path, &error))?;
    if content.len() > CONTENT_MAX {
        return Err(Trouble::Failed(format!(
            "the source {} is larger than {CONTENT_MAX} bytes, which is the limit for files of \
             unknown size; copy it with an `exec`",
            path.display()
        )));
    }
    Ok(Material::Read { content, mode })
}

/// Renders a template for this host.
fn fill(path: &Path, job: &FileJob<'_>) -> Result<Material<'static>, Trouble> {
    let shown = path.display();
    let (file, found) = open_source(path).map_err(|error| lacking("template", path, &error))?;
    if !found.is_file() {
        return Err(Trouble::Failed(format!("the template {shown} is not a regular file")));
    }
    let mut text = Vec::new();
    let limit = template::TEXT_BYTES_MAX as u64;
    let read = file.take(limit + 1).read_to_end(&mut text);
    read.map_err(|error| lacking("template", path, &error))?;
    let warn = |warning| job.in_graph.warn(&format!("in the template {shown}, {warning}"));
    let content = template::fill_and_warn(&text, job.host, job.labels, warn)
        .map_err(|why| Trouble::Failed(format!("cannot render the template {shown}: {why}")))?;
    Ok(Material::Read { content: content.into_bytes(), mode: found.mode() })
}

/// The error for a missing or unreadable source or fragment.
fn lacking(role: &str, path: &Path, error: &io::Error) -> Trouble {
    let path = path.display();
    match error.kind() {
        ErrorKind::NotFound => Trouble::Lacking(format!(
            "the {role} {path} does not exist; create it, or name another one"
        )),
        _ => Trouble::Failed(format!("cannot read the {role} {path}: {}", reason(error))),
    }
}

/// Joins the fragments in order.
fn join(fragments: &[Fragment]) -> Result<Material<'static>, Trouble> {
    let (mut content, mut starts) = (Vec::new(), Vec::new());
    let mut all: Option<u32> = None;
    let mut add = |path: &Path, opened: io::Result<(File, fs::Metadata)>| {
        starts.push(content.len());
        let mode = append(path, opened, &mut content)?;
        all = Some(all.map_or(mode, |all| all & mode));
        Ok(())
    };
    for fragment in fragments {
        if fragment.directory {
            for path in files_in(&fragment.path)? {
                // Follow a symbolic link only if no other user could have created it. Without this
                // check, a user with write access to this directory could add a link to a secret
                // file. The agent would then copy the secret.
                let opened = directory::file(&path);
                add(&path, opened.and_then(|file| file.metadata().map(|found| (file, found))))?;
            }
        } else {
            add(&fragment.path, open_source(&fragment.path))?;
        }
    }
    Ok(Material::Joined { content: in_lines(content, &starts), mode: all })
}

/// The files in a directory, sorted by name. Hidden files are left out, because editors and the
/// agent use hidden names for unfinished files.
fn files_in(path: &Path) -> Result<Vec<PathBuf>, Trouble> {
    let cannot = |error: io::Error| lacking("fragment", path, &error);
    let mut files = Vec::new();
    for entry in fs::read_dir(path).map_err(cannot)? {
        let entry = entry.map_err(cannot)?;
        let hidden = entry.file_name().as_encoded_bytes().starts_with(b".");
        debug_assert!(TEMPORARY.starts_with('.'), "temporary files are hidden");
        // Include symbolic links to files. A link that another user may have created is rejected
        // later, when the file is opened.
        if !hidden && !entry.file_type().map_err(cannot)?.is_dir() {
            files.push(entry.path());
        }
    }
    files.sort();
    Ok(files)
}

/// Inserts line breaks so that each fragment starts on a new line. `starts` holds the offset of
/// each fragment in `content`. The content stays unchanged if it is binary or has no line break at
/// all.
fn in_lines(content: Vec<u8>, starts: &[usize]) -> Vec<u8> {
    if !content.contains(&b'\n') || content.contains(&0) {
        return content;
    }
    let mut all = Vec::with_capacity(content.len() + starts.len());
    let ends = starts.iter().skip(1).copied().chain([content.len()]);
    for part in starts.iter().zip(ends).filter_map(|(start, end)| content.get(*start..end)) {
        if !part.is_empty() {
            all.extend(line_end::missing(&all));
        }
        all.extend(part);
    }
    all
}

/// Appends the data of one fragment to `content`. Returns the fragment's mode.
fn append(
    path: &Path,
    opened: io::Result<(File, fs::Metadata)>,
    content: &mut Vec<u8>,
) -> Result<u32, Trouble> {
    let (file, found) = opened.map_err(|error| lacking("fragment", path, &error))?;
    let shown = path.display();
    if !found.is_file() {
        let help = if found.is_dir() {
            "is a directory; end its path with a slash"
        } else {
            "is not a regular file; remove it or name another one"
        };
        return Err(Trouble::Failed(format!("the fragment {shown} {help}")));
    }
    let left = (CONTENT_MAX - content.len()) as u64;
    file.take(left + 1).read_to_end(content).map_err(|error| lacking("fragment", path, &error))?;
    if content.len() > CONTENT_MAX {
        return Err(Trouble::Failed(format!(
            "the fragments are larger than {CONTENT_MAX} bytes in total (the limit was reached \
             at {shown}); make the fragments smaller"
        )));
    }
    Ok(found.mode())
}
