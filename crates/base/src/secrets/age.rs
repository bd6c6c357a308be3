//! Decrypts the age files of a site with the `age` program. The text stays in memory.

use std::io::{ErrorKind, Read as _, Write as _};
use std::path::Path;
use std::process::{Command, Stdio};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};

use crate::ident::shown_up_to;

/// The maximum size of a secret, in bytes.
pub const SECRET_BYTES_MAX: usize = 64 << 10;
/// The maximum length of `age`'s message, in characters.
const MESSAGE_MAX: usize = 300;

/// What an age file has after its header if its text is empty: a nonce, and one tag.
const EMPTY_PAYLOAD_BYTES: usize = 32;

/// What can go wrong when a text is piped into `age`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum SecretFlaw {
    /// The command before `age` has failed, or has printed a blank line.
    Empty,
    /// The only line ends with a line break, as after `echo`.
    LineBreak,
}

impl SecretFlaw {
    pub fn of(text: &str) -> Option<Self> {
        if text.trim().is_empty() {
            return Some(SecretFlaw::Empty);
        }
        (text.ends_with('\n') && text.lines().count() == 1).then_some(SecretFlaw::LineBreak)
    }

    /// What the length of an age file tells without its key.
    pub fn of_encrypted(encrypted: &[u8]) -> Option<Self> {
        let armour = str::from_utf8(encrypted).ok().filter(|text| text.trim().starts_with("-----"));
        let bytes = match armour {
            Some(text) => {
                let lines = text.lines().map(str::trim).filter(|line| !line.starts_with('-'));
                STANDARD.decode(String::from_iter(lines)).ok()?
            }
            None => encrypted.to_vec(),
        };
        // The last line of the header starts with three dashes.
        let last_line = bytes.windows(5).position(|window| window == b"\n--- ")? + 1;
        let payload = bytes[last_line..].splitn(2, |byte| *byte == b'\n').nth(1)?;
        (payload.len() == EMPTY_PAYLOAD_BYTES).then_some(SecretFlaw::Empty)
    }
}

/// Decrypts the content of an age file with the private key in the file `identity`.
pub fn decrypt(encrypted: &[u8], identity: &Path) -> Result<String, String> {
    // An absolute path keeps `age` from taking the name `-` for its standard input.
    let identity = std::path::absolute(identity).map_err(|why| format!("--age-identity: {why}"))?;
    let mut command = Command::new("age");
    command.arg("--decrypt").arg("--identity").arg(identity);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut age = command.spawn().map_err(|why| match why.kind() {
        ErrorKind::NotFound => "the program `age` is missing; run `apt install age`".to_owned(),
        _ => format!("cannot start `age`: {why}"),
    })?;
    let (input, output, mut text) = (age.stdin.take(), age.stdout.take(), Vec::new());
    let (read, ended) = std::thread::scope(|scope| {
        // A failed write shows up as the failure of `age`.
        scope.spawn(move || input.map(|mut input| input.write_all(encrypted)));
        let read = output.map(|it| it.take(SECRET_BYTES_MAX as u64 + 1).read_to_end(&mut text));
        (read.transpose(), age.wait_with_output())
    });
    let ended = read.and(ended).map_err(|why| format!("cannot read from `age`: {why}"))?;
    if text.len() > SECRET_BYTES_MAX {
        return Err(format!("it has more than {} KiB", SECRET_BYTES_MAX >> 10));
    }
    if !ended.status.success() {
        let message = String::from_utf8_lossy(&ended.stderr);
        let first = message.lines().next().map(|line| line.replacen("error: ", "", 1));
        return Err(shown_up_to(
            &first.unwrap_or_else(|| format!("age: {}", ended.status)),
            MESSAGE_MAX,
        ));
    }
    String::from_utf8(text).map_err(|_| "it is not UTF-8 text; encrypt its Base64 form".to_owned())
}
