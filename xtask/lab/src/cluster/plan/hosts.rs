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

    /// The file of each node. An alias such as `db.example.org` is the full name of `db`.
    pub(crate) fn hosts_file(&self, place: &Place) -> String {
        let mut file = LOCAL_NAMES.to_owned();
        for (short, number) in self.names.iter().zip(1..) {
            let address = place.address(number);
            let aliases = self.aliases.iter().filter(|(_, node)| *node == number);
            let mut aliases = Vec::from_iter(aliases.map(|(name, _)| name));

            // A lookup of the address returns the first name that has it.
            let prefix = format!("{short}.");
            match aliases.iter().position(|name| name.to_lowercase().starts_with(&prefix)) {
                Some(full) => file += &format!("{address}\t{} {short}\n", aliases.remove(full)),
                None => file += &format!("{address}\t{short}\n"),
            }
            for alias in aliases {
                file += &format!("{address}\t{alias}\n");
            }
        }
        file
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
        let file = machines.hosts_file(&PLACE).replace(LOCAL_NAMES, "");
        assert_eq!(file, "10.91.12.11\tdb.test db\n10.91.12.12\tweb\n10.91.12.12\twebshop.test\n");
    }
}
