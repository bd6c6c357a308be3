//! The toolkit in the browser: [`view`] shows a cluster, and [`tour`] shows a book beside it.
//!
//! Both use `server`, which decides who may send requests, and `picture`, which follows a cluster.

#[macro_use]
extern crate lab;

mod address;
mod browser;
pub mod dev;
mod picture;
pub mod real;
mod server;
pub mod tour;
pub mod trial;
pub mod view;
