//! Rules for certificates and join tokens: which certificates an agent uses, which hosts get a
//! certificate, how long it is valid, and the messages for rejections.

pub mod join;
pub mod lifetime;
pub mod names;
pub mod plan;
pub mod refusal;
pub mod secret;
pub mod succession;
pub mod token;

pub use plan::{Files, Plan, TlsFlags, Trust};
pub use refusal::TlsError;
pub use secret::Secret;
