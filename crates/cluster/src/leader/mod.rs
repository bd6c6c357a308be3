//! Decisions of the controller: which hosts become members, which stay, which leave, and why.

pub mod change;
pub mod clocks;
pub mod decide;
pub mod eligible;
pub mod explanation;
pub mod plan;
pub mod sightings;
pub mod space;
pub mod writes;
