//! The data that hosts write to the store for each other: the layout of the keys, and the JSON
//! format of the values.

pub mod host;
pub mod keys;
pub mod record;
pub mod set_sum;
