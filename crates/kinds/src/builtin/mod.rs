//! The resource kinds. Each has its own file or folder, which declares everything about it.
//!
//! To add a kind, write its module and list it in [`all`]. The interface of a kind is in
//! `crate::kind`, and the code that several kinds use is in `crate::shared`.

pub(crate) mod account;
pub(crate) mod archive;
pub(crate) mod authorized_key;
pub mod cron;
mod edit_undo;
pub(crate) mod exec;
pub mod file;
pub(crate) mod gzip;
pub mod hostname;
pub mod kv;
pub(crate) mod line;
pub mod mount;
pub(crate) mod msg;
pub mod noop;
pub(crate) mod output;
pub(crate) mod password;
pub mod pkg;
pub(crate) mod print;
pub mod probe;
pub mod puppet;
pub(crate) mod repository;
pub mod setting;
pub mod svc;
pub(crate) mod sysctl;
pub(crate) mod tar;
pub(crate) mod test;
pub(crate) mod timer;
pub mod value;

use crate::kind::Kind;

/// All kinds, in the order of their names.
pub fn all() -> &'static [&'static Kind] {
    static ALL: &[&Kind] = &[
        &archive::KIND,
        &cron::KIND,
        &exec::KIND,
        &file::KIND,
        &account::group::KIND,
        &gzip::KIND,
        &hostname::KIND,
        &kv::KIND,
        &line::KIND,
        &mount::KIND,
        &msg::KIND,
        &noop::KIND,
        &output::KIND,
        &password::KIND,
        &pkg::KIND,
        &print::KIND,
        &probe::KIND,
        &repository::KIND,
        &setting::KIND,
        &authorized_key::KIND,
        &svc::KIND,
        &sysctl::KIND,
        &tar::KIND,
        &test::KIND,
        &timer::KIND,
        &account::user::KIND,
        &value::KIND,
    ];
    ALL
}
