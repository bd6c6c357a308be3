//! Lets many edits share what they have found out, so that not each of them parses the whole file.

use std::any::Any;
use std::sync::{Arc, Mutex, PoisonError};

/// Has at most one value of each type. The runs that share a cache belong to the same graph.
///
/// A file can change at any time. So a value that describes a file must compare the content that it
/// knows with the content that it is asked about.
#[derive(Clone, Default)]
pub struct EditCache(Arc<Mutex<Vec<Arc<dyn Any + Send + Sync>>>>);

impl EditCache {
    /// The value of this type, which starts as its default.
    pub(crate) fn get<T: Any + Default + Send + Sync>(&self) -> Arc<T> {
        let mut values = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = values.iter().find_map(|value| value.clone().downcast().ok()) {
            return known;
        }
        let new = Arc::new(T::default());
        values.push(new.clone());
        new
    }
}
