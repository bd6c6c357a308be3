//! The items of one declaration. Successive results of an mcl program share the items of the
//! statements that read no live value.

use std::iter::zip;
use std::sync::Arc;

use super::expanded::Item;

#[derive(Clone, Default)]
pub(super) struct ItemList {
    /// The items that only this list has.
    pub(super) own: Vec<Item>,
    shared: Vec<SharedItems>,
}

#[derive(Clone)]
struct SharedItems {
    /// How many own items come before these.
    position: usize,
    items: Arc<[Item]>,
}

impl ItemList {
    pub(super) fn new(own: Vec<Item>) -> Self {
        ItemList { own, shared: Vec::new() }
    }

    pub(super) fn push(&mut self, item: Item) {
        self.own.push(item);
    }

    pub(super) fn reserve_exact(&mut self, additional: usize) {
        self.own.reserve_exact(additional);
    }

    /// Appends items without copying them.
    pub(super) fn share(&mut self, items: Arc<[Item]>) {
        self.shared.push(SharedItems { position: self.own.len(), items });
    }

    pub(super) fn len(&self) -> usize {
        self.own.len() + self.shared.iter().map(|shared| shared.items.len()).sum::<usize>()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(super) fn first(&self) -> Option<&Item> {
        self.iter().next()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Item> {
        let mut start = 0;
        let head = self.shared.iter().flat_map(move |shared| {
            let before = &self.own[start..shared.position];
            start = shared.position;
            before.iter().chain(&*shared.items)
        });
        let tail = self.shared.last().map_or(0, |shared| shared.position);
        head.chain(&self.own[tail..])
    }

    /// Whether the lists can differ only in the values of their own items.
    pub(super) fn has_shape_of(&self, other: &ItemList) -> bool {
        self.own.len() == other.own.len()
            && self.shared.len() == other.shared.len()
            && zip(&self.shared, &other.shared)
                .all(|(a, b)| a.position == b.position && Arc::ptr_eq(&a.items, &b.items))
    }
}
