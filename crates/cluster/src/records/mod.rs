//! The store holds records that describe the cluster. This module defines their keys and JSON
//! format. It also handles etcd's heartbeat interval and election timeout.

pub mod keys;
pub mod timers;
