//! Rules for certificates and join tokens. They decide which certificates an agent uses, which
//! hosts get a certificate, and how long a certificate is valid. The module also has the messages
//! for rejections.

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
