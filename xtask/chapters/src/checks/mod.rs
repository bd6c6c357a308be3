//! Checks of a book's text and of its built pages.

pub(crate) mod browser;
pub mod devtools;
pub(crate) mod links;
pub(crate) mod shown;
pub(crate) mod size;
