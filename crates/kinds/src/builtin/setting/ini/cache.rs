//! Keeps the parse of each file up to date, so that its settings do not each parse it again.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::dialect::Dialect;
use super::document::Document;
use super::symptoms::{Examination, Symptoms};

#[derive(Default)]
pub(crate) struct ParseCache {
    examination: Mutex<Examination>,
    /// By their path and the name of their dialect.
    documents: Mutex<HashMap<(PathBuf, &'static str), Arc<Document>>>,
}

impl std::fmt::Debug for ParseCache {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // The content may be secret.
        formatter.write_str("ParseCache")
    }
}

impl ParseCache {
    pub(crate) fn symptoms(&self, content: &[u8]) -> Symptoms {
        self.examine(content).symptoms()
    }

    fn examine(&self, content: &[u8]) -> MutexGuard<'_, Examination> {
        let mut examination = self.examination.lock().unwrap_or_else(PoisonError::into_inner);
        examination.update(content);
        examination
    }

    /// The parse of a file with this content. Drop it before you ask about another content of the
    /// same file, or it has to be copied.
    pub(super) fn document(
        &self,
        path: &Path,
        content: &[u8],
        dialect: &'static Dialect,
    ) -> Arc<Document> {
        let style = dialect.separator.unwrap_or_else(|| self.examine(content).style());
        let mut documents = self.documents.lock().unwrap_or_else(PoisonError::into_inner);
        let document = documents
            .entry((path.to_owned(), dialect.name))
            .or_insert_with(|| Arc::new(Document::empty(dialect, style)));
        if document.bytes != content {
            Arc::make_mut(document).update(content, style);
        }
        document.clone()
    }
}
