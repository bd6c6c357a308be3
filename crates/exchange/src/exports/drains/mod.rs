//! The exports with `while`, and what their collectors answer to a drain. The gate that decides
//! about them is in `quorate_services`.

pub mod backends;
pub mod collectors;
pub mod lists;
