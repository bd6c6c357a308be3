//! A set of IDs. Most sets hold a single ID, and such a set needs no heap memory.

/// One or more IDs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum IdSet {
    One(u64),
    Many(Vec<u64>),
}

impl IdSet {
    pub(super) fn as_slice(&self) -> &[u64] {
        match self {
            IdSet::One(id) => std::slice::from_ref(id),
            IdSet::Many(ids) => ids,
        }
    }

    pub(super) fn push(&mut self, id: u64) {
        match self {
            IdSet::One(first) => *self = IdSet::Many(vec![*first, id]),
            IdSet::Many(ids) => ids.push(id),
        }
    }

    /// Removes an ID. Returns true if no ID is left.
    pub(super) fn remove(&mut self, id: u64) -> bool {
        match self {
            IdSet::One(only) => *only == id,
            IdSet::Many(ids) => {
                ids.retain(|one| *one != id);
                ids.is_empty()
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_stay_until_they_are_removed() {
        let mut ids = IdSet::One(1);
        assert!(!ids.remove(2) && ids.as_slice() == [1]);
        ids.push(2);
        ids.push(3);
        assert_eq!(ids.as_slice(), [1, 2, 3]);
        assert!(!ids.remove(1) && !ids.remove(3) && ids.as_slice() == [2]);
        assert!(ids.remove(2));
        assert!(IdSet::One(4).remove(4));
    }
}
