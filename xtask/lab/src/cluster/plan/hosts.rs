//! The names of machines, and the `/etc/hosts` that they start with.

use super::addresses::Place;
use super::objects::Machines;

/// The lines that Docker gives to every container.
const LOCAL_NAMES: &str = "127.0.0.1\tlocalhost\n::1\tlocalhost ip6-localhost ip6-loopback\n\
    fe00::0\tip6-localnet\nff00::0\tip6-mcastprefix\nff02::1\tip6-allnodes\n\
    ff02::2\tip6-allrouters\n";

impl Machines {
    /// Each host name and each alias, with the number of its node.
    pub(crate) fn all_names(&self) -> impl Iterator<Item = (&String, u8)> {
        let aliases = self.aliases.iter().map(|(name, node)| (name, *node));
        self.names.iter().zip(1..).chain(aliases)
    }

    /// The file of the n-th node. An alias such as `db.example.org` is the full name of `db`.
    pub(crate) fn hosts_file(&self, number: u8, place: &Place) -> String {
        let short = &self.names[usize::from(number) - 1];
        let prefix = format!("{short}.");
        let full = self
            .all_names()
            .find(|(name, node)| *node == number && name.to_lowercase().starts_with(&prefix))
            .map(|(name, _)| name);

        let mut others = String::new();
        for (name, node) in self.all_names() {
            if name != short && Some(name) != full {
                others.push_str(&format!("{}\t{name}\n", place.address(node)));
            }
        }

        // A lookup of the address returns the first name that has it.
        let address = place.address(number);
        match full {
            Some(full) => format!("{LOCAL_NAMES}{address}\t{full} {short}\n{others}"),
            None => format!("{LOCAL_NAMES}{others}{address}\t{short}\n"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::plan::objects::tests::PLACE;

    #[test]
    fn only_an_alias_with_the_host_name_is_the_full_name() {
        let machines = Machines {
            names: vec!["db".into(), "web".into()],
            aliases: vec![("db.test".into(), 1), ("webshop.test".into(), 2)],
            ..Machines::default()
        };
        let file = |number| machines.hosts_file(number, &PLACE).replace(LOCAL_NAMES, "");

        let db = "10.91.12.11\tdb.test db\n10.91.12.12\tweb\n10.91.12.12\twebshop.test\n";
        assert_eq!(file(1), db);
        assert!(file(2).ends_with("\twebshop.test\n10.91.12.12\tweb\n"), "{}", file(2));
    }
}
