//! Exports are resources that one host offers to others. A host publishes its exports ([`publish`])
//! as records in the store ([`records`]). The other hosts keep a list of the live exports
//! ([`roster`]), and decide which of them to use ([`working_set`]). Their collect rules turn these
//! exports into resources ([`collector`]), within the limits of the [`operator_settings`]. Before a
//! host interrupts a service, it can withdraw that service's exports ([`drains`]).
//!
//! These modules do no input or output: callers read the store and the clock. An invalid record
//! from one host never stops another host's agent.

pub mod acks;
pub mod collector;
pub mod convergence;
pub mod drains;
mod export;
pub mod operator_settings;
pub mod publish;
pub mod records;
pub mod requests;
pub mod roster;
pub mod sealing;
pub mod working_set;

pub use self::collector::outcome::{Collection, HeldExport, ReasonCode};
pub use self::export::{Address, Content, DEFAULT_CHANNEL, Export, ExportTopic, Exports, HostInfo};
pub use self::operator_settings::hosts::OperatorSettings;
pub use self::operator_settings::policy::Policy;

#[cfg(test)]
mod tests;
