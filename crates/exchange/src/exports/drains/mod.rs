//! A drain withdraws the exports of a service, and waits until the collecting hosts have dropped
//! them. These modules find the exports with `while`, and judge the answers of the collecting
//! hosts. The gate in `quorate_services` decides when a host drains.

pub mod backends;
pub mod collectors;
pub mod lists;
