//! Remembers the last parses, so that the settings of one file do not each parse it again.

use std::sync::{Arc, Mutex, PoisonError};

use super::dialect::{Dialect, Symptoms};
use super::document::Document;

/// An edit looks at the old and at the new content.
const KEPT: usize = 2;

self_cell::self_cell!(
    /// A content together with its parse.
    pub(super) struct Parsed {
        owner: Vec<u8>,
        #[covariant]
        dependent: Document,
    }
);

/// The newest value comes first.
type Recent<T> = Mutex<Vec<Arc<T>>>;

#[derive(Default)]
pub(crate) struct ParseCache {
    symptoms: Recent<(Vec<u8>, Symptoms)>,
    documents: Recent<Parsed>,
}

impl std::fmt::Debug for ParseCache {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // The content may be secret.
        formatter.write_str("ParseCache")
    }
}

impl ParseCache {
    pub(crate) fn symptoms(&self, content: &[u8]) -> Symptoms {
        let make = || (content.to_vec(), Symptoms::of(content));
        find_or_add(&self.symptoms, |(known, _)| known == content, make).1
    }

    pub(super) fn document(&self, content: &[u8], dialect: &'static Dialect) -> Arc<Parsed> {
        let fits = |known: &Parsed| {
            let document = known.borrow_dependent();
            std::ptr::eq(document.dialect, dialect) && document.bytes == content
        };
        let make = || {
            let style = dialect.separator.or_else(|| self.symptoms(content).style);
            Parsed::new(content.to_vec(), |bytes| Document::with_style(bytes, dialect, style))
        };
        find_or_add(&self.documents, fits, make)
    }
}

fn find_or_add<T>(
    recent: &Recent<T>,
    fits: impl Fn(&T) -> bool,
    make: impl FnOnce() -> T,
) -> Arc<T> {
    let mut recent = recent.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(known) = recent.iter().find(|known| fits(known)) {
        return known.clone();
    }
    let new = Arc::new(make());
    recent.insert(0, new.clone());
    recent.truncate(KEPT);
    new
}
