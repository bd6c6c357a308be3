//! Which host name each node of a lab has, while machines come and go.

use std::collections::BTreeSet;

/// The number of a node decides its address, and the name of its container.
#[derive(Clone, Debug)]
pub(super) struct Roster {
    /// The newest name of each number, from 1 on. Its node may have been removed.
    pub(super) names: Vec<String>,
    /// The name and the number of each removed node.
    pub(super) removed: BTreeSet<(String, u8)>,
}

impl Roster {
    pub(super) fn new(names: Vec<String>) -> Roster {
        Roster { names, removed: BTreeSet::new() }
    }

    /// The name and the number of each node that exists.
    pub(super) fn nodes(&self) -> Vec<(String, u8)> {
        let all = self.names.iter().cloned().zip(1..);
        all.filter(|node| !self.removed.contains(node)).collect()
    }

    /// Returns the number of the new node: its earlier one if that is free, or else the lowest.
    pub(super) fn add(&mut self, name: &str) -> u8 {
        let taken = Vec::from_iter(self.nodes().into_iter().map(|(_, number)| number));
        let earlier = self.names.iter().zip(1..).find(|(earlier, _)| *earlier == name);
        let number = match earlier {
            Some((_, number)) => number,
            None => (1..u8::MAX).find(|number| !taken.contains(number)).unwrap_or(u8::MAX),
        };

        match self.names.get_mut(usize::from(number) - 1) {
            Some(earlier) => name.clone_into(earlier),
            None => self.names.push(name.to_owned()),
        }
        self.removed.remove(&(name.to_owned(), number));
        number
    }

    pub(super) fn remove(&mut self, name: &str, number: u8) {
        self.removed.insert((name.to_owned(), number));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn returning_machine_keeps_its_number_if_that_is_free() {
        let mut roster = Roster::new(["a", "b", "c"].map(str::to_owned).to_vec());
        roster.remove("a", 1);
        roster.remove("b", 2);
        assert_eq!(roster.nodes(), [("c".to_owned(), 3)]);

        assert_eq!(["b", "d", "a"].map(|name| roster.add(name)), [2, 1, 4]);
        assert_eq!(roster.nodes().len(), 4);
        assert_eq!(roster.removed, BTreeSet::from([("a".to_owned(), 1)]));
    }
}
