//! The filters of templates.

pub(super) mod plain;
pub(super) mod site2;
