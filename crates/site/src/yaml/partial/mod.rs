//! Splits a large file into pieces that can be parsed in parallel. After an edit, reads only the
//! changed part.

pub(crate) mod edit;
pub(crate) mod pieces;
pub(crate) mod seams;
mod shift;
