//! Knows the ways into a host: accounts, ssh keys and the rules of sudo.

pub(crate) mod database;
pub(crate) mod key;
pub(crate) mod key_file;
pub(crate) mod key_search;
pub mod lockout;
pub mod rules;
