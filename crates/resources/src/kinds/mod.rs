//! The resource kinds. Each has its own file or folder, which declares everything about it.
//!
//! To add a kind, write its module and list it in [`all`]. `edit`, `lines` and `validate` are
//! shared by the kinds that edit a part of a file.

pub(crate) mod account;
pub(crate) mod authorized_key;
pub(crate) mod cron;
pub(crate) mod edit;
pub(crate) mod exec;
pub mod file;
pub(crate) mod gzip;
pub(crate) mod hostname;
pub(crate) mod kv;
pub(crate) mod line;
pub(crate) mod lines;
pub(crate) mod mount;
pub(crate) mod msg;
pub(crate) mod noop;
pub(crate) mod output;
pub(crate) mod password;
pub(crate) mod pkg;
pub(crate) mod print;
pub(crate) mod probe;
pub mod puppet;
pub(crate) mod setting;
pub(crate) mod svc;
pub(crate) mod sysctl;
pub(crate) mod tar;
pub(crate) mod test;
pub(crate) mod timer;
pub mod validate;
pub mod value;

use crate::kind::Kind;

/// All kinds, in the order of their names.
pub fn all() -> &'static [&'static Kind] {
    static ALL: &[&Kind] = &[
        &file::archive::KIND,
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
        &pkg::repository::KIND,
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
