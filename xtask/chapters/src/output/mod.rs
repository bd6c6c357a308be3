//! Converts the output of code blocks to recorded lines and to HTML. The output can be coloured
//! text, a picture or a table.

pub(crate) mod colour;
pub(crate) mod commands;
pub(crate) mod generated;
pub(crate) mod picture;
pub(crate) mod recording;
pub(crate) mod timeline;
pub(crate) mod topology;
