//! Fetches a URL, for a download or a probe.

pub(crate) mod download;
pub(crate) mod request;
pub(crate) mod route;
pub(crate) mod tls_failure;
