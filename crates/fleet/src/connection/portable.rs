//! A login as one line of text, for a CI job that starts with an empty home each time.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::{Deserialize, Serialize};

use crate::CommandError;
use quorate_cluster::runtime::Deployer;
use quorate_cluster::tls::Secret;

/// The variable that holds the text.
pub const VARIABLE: &str = "QUORATE_LOGIN";
/// The start of the text, with the version of the format.
const HEADER: &str = "quorate-login-1.";

/// Whether a text contains a login.
pub(crate) fn is_in(text: &str) -> bool {
    // The encoded JSON starts with these letters.
    text.contains(&format!("{HEADER}eyJ"))
}

/// The seeds of a cluster, and a certificate for it.
#[derive(Serialize, Deserialize)]
pub struct PortableLogin {
    pub seeds: Vec<String>,
    authority: String,
    certificate: String,
    key: Secret,
}

impl PortableLogin {
    pub fn new(seeds: Vec<String>, deployer: Deployer) -> Self {
        let Deployer { authority, certificate, key } = deployer;
        PortableLogin { seeds, authority, certificate, key }
    }

    pub fn of_environment() -> Result<Option<Self>, CommandError> {
        let text = std::env::var(VARIABLE).unwrap_or_default();
        if text.trim().is_empty() {
            return Ok(None);
        }
        let next = "set it to the line that `quorate cluster auth issue` prints";
        let invalid = || CommandError::failed(format!("{VARIABLE} holds no whole login; {next}"));
        PortableLogin::parse(&text).map(Some).ok_or_else(invalid)
    }

    /// A form may have wrapped the line.
    fn parse(text: &str) -> Option<Self> {
        let text: String = text.trim_start_matches('\u{feff}').split_whitespace().collect();
        serde_json::from_slice(&URL_SAFE_NO_PAD.decode(text.strip_prefix(HEADER)?).ok()?).ok()
    }

    pub fn text(&self) -> Secret {
        let json = serde_json::json!(self).to_string();
        Secret::new(format!("{HEADER}{}", URL_SAFE_NO_PAD.encode(json)))
    }

    pub(super) fn deployer(self) -> Deployer {
        Deployer { authority: self.authority, certificate: self.certificate, key: self.key }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn login_of_format_1_opens_also_if_it_was_wrapped() {
        let stored = include_str!("../../../../tests/compat/login-1.txt");
        let login = PortableLogin::parse(&stored.replace('J', "\r\nJ")).unwrap();
        assert_eq!(login.seeds, ["https://10.0.0.1:2379"]);
        assert_eq!(login.text().expose(), stored.trim());
        assert!(PortableLogin::parse(&stored[..40]).is_none());
    }
}
