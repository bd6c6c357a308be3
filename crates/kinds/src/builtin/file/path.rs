//! Computes file paths the same way as mgmt. The functions work only on text and do not access the
//! file system.

use std::borrow::Cow;
use std::path::PathBuf;

use crate::kind::fields::text;
use quorate_base::spec::Fields;
use quorate_machine::path::clean;

/// The path that a `file` resource manages, given its name and fields. A trailing slash means a
/// directory.
///
/// The path comes from the field `path`, or from the resource name if that field is absent. If
/// `dirname` is set, it replaces the directory part. If `basename` is set, it replaces the last
/// part.
pub fn result_path(name: &str, fields: &Fields) -> String {
    declared_path(name, fields).into_owned()
}

/// Like [`result_path`], but copies the path only if it consists of several fields.
pub(super) fn declared_path<'a>(name: &'a str, fields: &'a Fields) -> Cow<'a, str> {
    let path = text(fields, "path").unwrap_or(name);
    match (text(fields, "dirname"), text(fields, "basename")) {
        (None, None) => path.into(),
        (None, Some(base)) => (directory_part(path) + base).into(),
        (Some(dir), None) => (dir.to_owned() + &base_part(path)).into(),
        (Some(dir), Some(base)) => (dir.to_owned() + base).into(),
    }
}

/// Like [`clean`], but returns a [`PathBuf`].
pub(super) fn clean_path(path: &str) -> PathBuf {
    PathBuf::from(clean(path))
}

/// The last part of a path, including a trailing slash. The result for `/` is `/`.
fn base_part(path: &str) -> String {
    let clean = clean(path);
    let base = clean.rsplit('/').next().unwrap_or_default();
    if path.ends_with('/') { format!("{base}/") } else { base.to_owned() }
}

/// The directory part of `path`, with a trailing slash: `/etc/` for `/etc/hosts`. Empty for the
/// root directory and for a bare name.
fn directory_part(path: &str) -> String {
    let clean = clean(path);
    match clean.rfind('/') {
        Some(_) if clean == "/" => String::new(),
        Some(slash) => clean[..=slash].to_owned(),
        None => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_base::spec::Value;

    fn result(name: &str, fields: &[(&str, &str)]) -> String {
        let fields =
            fields.iter().map(|(k, v)| ((*k).to_owned(), Value::Str((*v).to_owned()))).collect();
        result_path(name, &fields)
    }

    #[test]
    fn pattern_replaces_the_directory_as_in_mgmt() {
        let cases = [
            ("/tmp/mgmtA/fA", "/tmp/mgmtA/fA"),
            ("/tmp/mgmtA/", "/tmp/mgmtA/mgmtA/"),
            ("/tmp/x", "/tmp/mgmtA/x"),
            ("/tmp/xy/z", "/tmp/mgmtA/z"),
            ("/path/to/a/hidden/dir", "/tmp/mgmtA/dir"),
            ("/", "/tmp/mgmtA//"),
            ("/a/..", "/tmp/mgmtA/"),
            ("/a//b/", "/tmp/mgmtA/b/"),
            ("/a/.", "/tmp/mgmtA/a"),
            ("rel/f", "/tmp/mgmtA/f"),
            ("..", "/tmp/mgmtA/.."),
        ];
        for (path, expected) in cases {
            assert_eq!(
                result("f", &[("path", path), ("dirname", "/tmp/mgmtA/")]),
                expected,
                "{path}"
            );
        }
        assert_eq!(result("filea", &[("dirname", "/tmp/mgmtA/")]), "/tmp/mgmtA/filea");
    }

    #[test]
    fn basename_replaces_the_last_part() {
        let cases = [
            ("/a/b", "c", "/a/c"),
            ("/a/b/", "c/", "/a/c/"),
            ("/b", "c", "/c"),
            ("/", "c", "c"),
            ("b", "c", "c"),
        ];
        for (path, base, expected) in cases {
            assert_eq!(result("f", &[("path", path), ("basename", base)]), expected, "{path}");
        }
        let both = [("path", "/a/b"), ("dirname", "/o/"), ("basename", "../../etc/x")];
        assert_eq!(result("f", &both), "/o/../../etc/x");
    }

    #[test]
    fn name_is_the_default_path() {
        assert_eq!(result("/tmp/d/", &[]), "/tmp/d/");
        assert_eq!(result("/tmp/d/", &[("path", "")]), "/tmp/d/");
    }
}
