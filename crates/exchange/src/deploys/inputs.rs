//! The inputs of a deploy. An input is a file that one of the deploy's graph files refers to. A
//! host stores each input under a path that contains a hash of the file's content. An unchanged
//! input keeps its path, so the resources that use it do not run again.

use super::directory::{Directory, File, digest};

/// The number of hex digits in `Input::address`. This length is enough to prevent accidental hash
/// collisions. An attacker gains nothing from a deliberate collision, because anyone who can deploy
/// can already run commands as root.
const ADDRESS_DIGITS: usize = 32;

/// A file or directory that is named in one of the deploy's graph files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Input<'a> {
    /// A hash of the input's name and content. A host stores the input in a directory named after
    /// this hash.
    pub address: String,
    /// The name under which a host stores this file or directory: the last component of its path.
    /// For the root directory of the deploy, the name is `site`.
    pub name: &'a str,
    /// The input's files. Each entry holds a relative path, the content, and the permissions.
    /// The path is empty if the input is itself a file.
    pub files: Vec<(&'a str, &'a [u8], u32)>,
}

impl Directory {
    /// Finds an input by its normalised relative path. A trailing slash is ignored.
    pub fn input(&self, path: &str) -> Option<Input<'_>> {
        let path = path.trim_end_matches('/');
        if let Some((own, file)) = self.files.get_key_value(path) {
            let name = own.rsplit('/').next().unwrap_or(own);
            let files = vec![("", self.bytes(file), file.mode())];
            return Some(Input { address: address(name, &[("", file)]), name, files });
        }
        let below: Vec<(&str, &File)> = match path {
            "." => self.files.iter().map(|(path, file)| (path.as_str(), file)).collect(),
            _ => {
                let start = format!("{path}/");
                let from = self.files.range(start.clone()..);
                let inside = from.map_while(|(one, file)| Some((one.strip_prefix(&start)?, file)));
                inside.collect()
            }
        };
        let (first, _) = self.files.range(format!("{path}/")..).next().unzip();
        let name = match path {
            "." => "site",
            _ => first?.get(..path.len())?.rsplit('/').next()?,
        };
        let files = below.iter().map(|(path, file)| (*path, self.bytes(file), file.mode()));
        (!below.is_empty()).then(|| Input {
            address: address(name, &below),
            name,
            files: files.collect(),
        })
    }
}

fn address(name: &str, files: &[(&str, &File)]) -> String {
    let mut list = format!("{name}\0");
    for (path, file) in files {
        let mode = if file.executable { 'x' } else { '-' };
        let private = if file.private { "private\0" } else { "" };
        list.push_str(&format!("{private}{}{mode}{path}\0", file.sha256));
    }
    let mut address = digest(list.as_bytes());
    address.truncate(ADDRESS_DIGITS);
    address
}

#[cfg(test)]
mod tests {
    use super::super::directory::tests::directory;

    #[test]
    fn address_of_an_input_follows_from_name_and_content() {
        let first =
            directory(&[("files/motd", "a"), ("files/tree/x", "1"), ("files/tree.old", "")]);
        let second = directory(&[("motd", "a"), ("tree/x", "1"), ("tree/y", "2")]);
        let input = first.input("files/motd").unwrap();
        assert_eq!((input.name, &*input.files), ("motd", &[("", &b"a"[..], 0o644)][..]));
        assert_eq!(input.address, second.input("motd").unwrap().address);
        let tree = first.input("files/tree/").unwrap();
        assert_eq!((tree.name, &*tree.files), ("tree", &[("x", &b"1"[..], 0o644)][..]));
        assert_ne!(tree.address, second.input("tree/").unwrap().address);
        assert_eq!(second.input(".").unwrap().files.len(), 3);
        let alike = directory(&[("a", ""), ("b", "")]);
        assert_ne!(alike.input("a").unwrap().address, alike.input("b").unwrap().address);
    }

    #[test]
    fn missing_input_is_not_found() {
        let one = directory(&[("files/motd", "a"), ("z", "")]);
        for path in ["files/mot", "file", "motd", "zz", "files/motd/x"] {
            assert_eq!(one.input(path), None, "{path}");
        }
    }
}
