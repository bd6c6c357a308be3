//! Lets all entries of a resource share one description of it. A copied directory has entries
//! for each of its paths.

use std::hash::{Hash, Hasher};
use std::ops::Deref;
use std::sync::{Arc, OnceLock};

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{Owner, fields_of};
use quorate_base::ident::ResourceId;
use quorate_base::spec::Fields;

/// An [`Owner`] that is cheap to clone, and that parses its name and its fields only once.
#[derive(Clone, Debug)]
pub struct SharedOwner(Arc<Parsed>);

#[derive(Debug)]
struct Parsed {
    owner: Owner,
    id: OnceLock<ResourceId>,
    fields: OnceLock<Fields>,
}

impl SharedOwner {
    pub fn id(&self) -> ResourceId {
        self.0.id.get_or_init(|| Owner::parse(&self.resource)).clone()
    }

    pub fn fields(&self) -> Fields {
        self.0.fields.get_or_init(|| fields_of(&self.fields)).clone()
    }
}

impl From<Owner> for SharedOwner {
    fn from(owner: Owner) -> Self {
        SharedOwner(Arc::new(Parsed { owner, id: OnceLock::new(), fields: OnceLock::new() }))
    }
}

impl Deref for SharedOwner {
    type Target = Owner;

    fn deref(&self) -> &Owner {
        &self.0.owner
    }
}

impl PartialEq for SharedOwner {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0) || self.0.owner == other.0.owner
    }
}

impl Eq for SharedOwner {}

impl Hash for SharedOwner {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.0.owner.hash(hasher);
    }
}

impl Serialize for SharedOwner {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.owner.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for SharedOwner {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Owner::deserialize(deserializer).map(SharedOwner::from)
    }
}
