//! The exports with `while`, and what their collectors answer to a drain. The gate that decides
//! about them is in `quorate_host`.

pub mod backends;
pub mod collectors;
pub mod lists;
