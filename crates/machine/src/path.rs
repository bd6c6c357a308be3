//! Normalizes paths as text, without access to the file system.

/// Normalizes a path. The result has no empty parts and no `.`, and each `..` is removed together
/// with the part before it.
pub fn clean(path: &str) -> String {
    if is_clean(path) {
        return path.to_owned();
    }
    let rooted = path.starts_with('/');
    let mut parts: Vec<&str> = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => match parts.last() {
                Some(&last) if last != ".." => {
                    parts.pop();
                }
                _ if rooted => {}
                _ => parts.push(".."),
            },
            part => parts.push(part),
        }
    }
    match (rooted, parts.is_empty()) {
        (true, _) => format!("/{}", parts.join("/")),
        (false, true) => ".".to_owned(),
        (false, false) => parts.join("/"),
    }
}

/// Whether an absolute path is already normalized, so that [`clean`] can return early. As an
/// exception, the result is false for `/`.
fn is_clean(path: &str) -> bool {
    // This runs several times for each file, and `str::contains` is slow on short strings.
    let mut rest = path.as_bytes();
    while let [byte, after @ ..] = rest {
        if *byte == b'/' {
            let ([b'.', b'.', after_dots @ ..] | [b'.', after_dots @ ..] | after_dots) = after;
            if matches!(after_dots, [] | [b'/', ..]) {
                return false;
            }
        }
        rest = after;
    }
    path.starts_with('/')
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn cleaning_is_lexical() {
        for (path, expected) in [
            ("", "."),
            ("/..", "/"),
            ("/a/../../b", "/b"),
            ("a/../..", ".."),
            ("../../a", "../../a"),
            ("/a/b/", "/a/b"),
            ("/a//b", "/a/b"),
            ("/a/./.b/c.d", "/a/.b/c.d"),
            ("/", "/"),
            ("//", "/"),
            ("/.", "/"),
        ] {
            assert_eq!(clean(path), expected, "{path}");
        }
    }

    proptest! {
        #[test]
        fn clean_path_is_unchanged(parts in prop::collection::vec("[a.]{1,3}", 1..5)) {
            let path = format!("/{}", parts.join("/"));
            let same = !parts.iter().any(|part| part == "." || part == "..");
            prop_assert_eq!((is_clean(&path), clean(&path) == path), (same, same));
        }
    }
}
