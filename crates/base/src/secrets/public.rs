//! Recognises public keys and certificates. They look like secrets, but are meant for everybody.

/// The labels of the blocks in PEM or OpenPGP's armour that hold nothing private.
const PUBLIC_BLOCKS: [&str; 6] = [
    "CERTIFICATE",
    "CERTIFICATE REQUEST",
    "PGP PUBLIC KEY BLOCK",
    "PUBLIC KEY",
    "RSA PUBLIC KEY",
    "X509 CRL",
];

/// How the types of SSH keys start.
const SSH_KEY_TYPES: [&str; 4] = ["ssh-", "ecdsa-sha2-", "sk-ssh-", "sk-ecdsa-"];

/// The length of a recipient of age, in bytes.
const AGE_RECIPIENT_BYTES: usize = 62;

/// Whether a text consists only of public keys and certificates.
pub fn is_public(text: &str) -> bool {
    let mut is_in_block = false;
    for line in text.lines().map(str::trim).filter(|line| !line.is_empty()) {
        if let Some(label) = line.strip_prefix("-----BEGIN ") {
            if !PUBLIC_BLOCKS.contains(&label.trim_end_matches('-')) {
                return false;
            }
            is_in_block = true;
        } else if is_in_block {
            is_in_block = !line.starts_with("-----END ");
        } else if !is_ssh_key(line) && !is_age_recipient(line) {
            return false;
        }
    }
    !is_in_block
}

/// Whether a line is that of a `.pub` file or of `known_hosts`. The options in `authorized_keys`
/// can contain a secret.
fn is_ssh_key(line: &str) -> bool {
    let is_key = |key_type: &str, key: &str| {
        SSH_KEY_TYPES.iter().any(|start| key_type.starts_with(start)) && key.starts_with("AAAA")
    };
    match line.split_whitespace().collect::<Vec<_>>()[..] {
        [key_type, key, ..] if is_key(key_type, key) => true,
        [hosts, key_type, key, ..] => !hosts.contains('"') && is_key(key_type, key),
        _ => false,
    }
}

fn is_age_recipient(line: &str) -> bool {
    line.starts_with("age1")
        && line.len() == AGE_RECIPIENT_BYTES
        && line.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_public_keys_and_certificates_are_public() {
        let block = |label| format!("-----BEGIN {label}-----\nMIIB3xYz\n-----END {label}-----\n");
        let key = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5";
        for (text, wanted) in [
            (format!("{key} root@h1"), true),
            (format!("h1,10.0.0.1 {key}\n\nh2 {key}"), true),
            (format!("age1{}", "q7".repeat(29)), true),
            (block("CERTIFICATE") + &block("PUBLIC KEY"), true),
            (block("CERTIFICATE") + &block("PRIVATE KEY"), false),
            (block("CERTIFICATE") + "Zebra7Lantern", false),
            ("-----BEGIN CERTIFICATE-----\nZebra7Lantern".to_owned(), false),
            (format!("environment=\"PW=Zebra7Lantern\" {key}"), false),
            (format!("{key}\nZebra7Lantern"), false),
        ] {
            assert_eq!(is_public(&text), wanted, "{text}");
        }
    }
}
