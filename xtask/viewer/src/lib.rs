//! The toolkit in the browser: [`view`] shows a cluster, and [`tour`] shows a book beside it.
//!
//! Both use `server`, which decides who may send requests, and `dashboard`, which follows a
//! cluster.

#[macro_use]
extern crate lab;

mod address;
mod browser;
mod dashboard;
pub mod dev;
pub mod real;
mod server;
pub mod tour;
pub mod trial;
pub mod view;
