//! The secret values of this process, and their removal from texts.
//!
//! Any resource can print a secret of another one. So, like the log, the set is global.

pub mod age;
mod public;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, PoisonError, RwLock};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use zeroize::Zeroizing;

pub use self::public::is_public;
use crate::seal::PrivateKey;

/// What stands in for a secret.
pub const HIDDEN: &str = "***";
/// A shorter value is not hidden. It would also match exit codes and the message's own words.
const VALUE_MIN: usize = 4;
/// A shorter part of a value is not hidden by itself.
const PART_MIN: usize = 8;
/// The same for a part that is marked as a password. Words such as `false` are shorter.
const CREDENTIAL_MIN: usize = 6;
/// How many values of one owner stay hidden. A program may still use an earlier one.
const VERSIONS: usize = 8;
/// What a URL encodes.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

static ALL: RwLock<Secrets> = RwLock::new(Secrets::new());
/// The part of [`ALL`] that is known to be secret, and does not only look so.
static CERTAIN: RwLock<Secrets> = RwLock::new(Secrets::new());
static HAS_ANY: AtomicBool = AtomicBool::new(false);

/// Hides `value` from now on. `owner` names its source, such as a resource.
pub fn keep(owner: &str, value: &str) {
    CERTAIN.write().unwrap_or_else(PoisonError::into_inner).keep(owner, value);
    keep_suspected(owner, value);
}

/// Like [`keep`], for a value that only looks like a key or a password.
pub fn keep_suspected(owner: &str, value: &str) {
    ALL.write().unwrap_or_else(PoisonError::into_inner).keep(owner, value);
    HAS_ANY.store(true, Ordering::Release);
}

pub fn is_empty() -> bool {
    !HAS_ANY.load(Ordering::Acquire)
}

/// Whether a text contains a secret that is not only suspected.
pub fn has_certain_secret(text: &str) -> bool {
    CERTAIN.read().unwrap_or_else(PoisonError::into_inner).hide(text) != text
}

/// Replaces all secrets in a text.
pub fn hide(text: &str) -> Cow<'_, str> {
    if is_empty() {
        return Cow::Borrowed(text);
    }
    ALL.read().unwrap_or_else(PoisonError::into_inner).hide(text)
}

/// Like [`hide`], in place.
pub fn hide_in(text: &mut String) {
    if let Cow::Owned(hidden) = hide(text) {
        *text = hidden;
    }
}

/// Hides an input of a resource in a message of that resource, whether it is secret or not. A
/// template or a command can cut the value, so each word that is a part of it goes too.
pub fn hide_input(message: &str, value: &str) -> String {
    let mut own = Secrets::new();
    own.keep("", value);
    let ends_word = |c: char| !c.is_alphanumeric();
    let mut shown = String::new();
    for part in own.hide(message).split_inclusive(ends_word) {
        let word = part.trim_end_matches(ends_word);
        let is_hidden = word.len() >= VALUE_MIN && value.contains(word);
        shown.extend([if is_hidden { HIDDEN } else { word }, &part[word.len()..]]);
    }
    shown
}

/// The parts of a text that look like a key or a password, unlike names, paths and versions.
pub fn tokens(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_ascii_alphanumeric() && !"-_+".contains(c)).filter(|word| {
        let has = |is: fn(&u8) -> bool| word.as_bytes().iter().any(is);
        let has_both_cases = has(u8::is_ascii_lowercase) && has(u8::is_ascii_uppercase);
        let shortest = if has_both_cases { PART_MIN } else { 3 * PART_MIN };
        word.len() >= shortest && has(u8::is_ascii_digit) && has(u8::is_ascii_alphabetic)
    })
}

/// The texts that give a value away: the value, its lines and tokens, and their usual encodings.
fn forms(value: &str) -> BTreeSet<String> {
    let whole = value.trim();
    if whole.len() < VALUE_MIN {
        return BTreeSet::new();
    }
    let lines = whole.lines().map(str::trim);
    let credentials = lines.clone().filter_map(|line| {
        let (key, value) = line.split_once(['=', ':'])?;
        let key = key.to_ascii_lowercase();
        let value = value.trim_matches([' ', '"', '\'', ',', ';']);
        let is_credential = ["pass", "secret", "token", "key"].iter().any(|it| key.contains(it));
        (is_credential && !value.starts_with('/')).then_some(value)
    });
    let in_urls = whole.split("://").skip(1).filter_map(|rest| {
        Some(rest.split(['/', ' ', '\n']).next()?.rsplit_once('@')?.0.split_once(':')?.1)
    });
    let credentials = credentials.chain(in_urls).filter(|it| it.len() >= CREDENTIAL_MIN);
    let parts = lines.chain(tokens(whole)).filter(|it| it.len() >= PART_MIN);
    let spellings = parts.chain(credentials).chain([whole]).flat_map(spellings);
    // Inside a longer text, Base64 can start a group at each of the first three bytes.
    let inside = (0..3).map(|at| whole.as_bytes()[at..].as_chunks::<3>().0.as_flattened());
    let bytes =
        inside.filter(|it| it.len() >= CREDENTIAL_MIN).chain([value, whole].map(str::as_bytes));
    spellings.chain(bytes.map(|it| STANDARD_NO_PAD.encode(it))).collect()
}

/// A text with the escapes of JSON, URLs, the usual files of settings, and the filters `escape`
/// and `quote`.
fn spellings(text: &str) -> [String; 9] {
    let entities = [('&', "&amp;"), ('<', "&lt;"), ('>', "&gt;"), ('"', "&#34;"), ('\'', "&#39;")];
    let mut html = text.to_owned();
    for (sign, entity) in entities {
        html = html.replace(sign, entity);
    }

    let json = serde_json::Value::from(text).to_string();
    let escaped =
        |signs: &str| signs.chars().fold(text.to_owned(), |it, c| it.replace(c, &format!("\\{c}")));
    [
        text.to_owned(),
        json[1..json.len() - 1].to_owned(),
        utf8_percent_encode(text, RESERVED).to_string(),
        html,
        text.replace('\'', r"'\''"),
        text.replace('\'', r#"'"'"'"#),
        escaped("\\").replace('\'', "''"),
        escaped("\\\"`"),
        escaped("\\\"`$"),
    ]
}

struct Secrets {
    /// The values of each owner, the newest last.
    values: BTreeMap<String, Vec<String>>,
    /// Each form, with the number of values that have it.
    forms: BTreeMap<String, usize>,
}

impl Secrets {
    const fn new() -> Self {
        Secrets { values: BTreeMap::new(), forms: BTreeMap::new() }
    }

    fn keep(&mut self, owner: &str, value: &str) {
        let values = self.values.entry(owner.to_owned()).or_default();
        if let Some(at) = values.iter().position(|known| known == value) {
            return values[at..].rotate_left(1);
        }
        values.push(value.to_owned());
        forms(value).into_iter().for_each(|form| *self.forms.entry(form).or_default() += 1);
        for form in values.drain(..values.len().saturating_sub(VERSIONS)).flat_map(|it| forms(&it))
        {
            if let Some(count @ 2..) = self.forms.remove(&form) {
                self.forms.insert(form, count - 1);
            }
        }
    }

    /// The length of the secret at the start of `text`. The start of a token counts too.
    fn length_at(&self, text: &str) -> usize {
        let start = &text[..text.ceil_char_boundary(VALUE_MIN)];
        let from = self.forms.range::<str, _>((Bound::Included(start), Bound::Unbounded));
        let near = from.map(|(form, _)| form).take_while(|form| form.starts_with(start));
        let lengths = near.filter_map(|form| {
            let common = form.bytes().zip(text.bytes()).take_while(|(a, b)| a == b).count();
            let is_cut = common >= PART_MIN && tokens(form).next() == Some(form);
            (common == form.len() || is_cut).then_some(common)
        });
        lengths.max().unwrap_or_default()
    }

    /// The length of the end of a secret at the start of `text`.
    fn length_of_rest(&self, text: &str) -> usize {
        let line = text.lines().next().unwrap_or_default();
        let mut starts = (VALUE_MIN..=line.len()).rev().filter_map(|end| line.get(..end));
        starts.find(|start| self.forms.keys().any(|it| it.ends_with(start))).map_or(0, str::len)
    }

    fn hide<'t>(&self, text: &'t str) -> Cow<'t, str> {
        let mut shown = String::new();
        let mut end = 0;
        for (at, _) in text.char_indices().take_while(|(at, _)| at + VALUE_MIN <= text.len()) {
            // The end of a long output starts in this way.
            let rest = if text[..at] == *"…" { self.length_of_rest(&text[at..]) } else { 0 };
            let length = self.length_at(&text[at..]).max(rest);
            // Secrets that overlap become one.
            if length > 0 && at >= end {
                shown.extend([&text[end..at], HIDDEN]);
            }
            if length > 0 {
                end = end.max(at + length);
            }
        }
        if end == 0 { Cow::Borrowed(text) } else { Cow::Owned(shown + &text[end..]) }
    }
}

/// Creates a random key.
pub fn new_key() -> Option<Arc<PrivateKey>> {
    let mut seed = Zeroizing::new([0; 32]);
    match getrandom::fill(&mut *seed) {
        Ok(()) => Some(Arc::new(PrivateKey::new(seed))),
        Err(error) => {
            tracing::error!(
                %error,
                "cannot generate a private key, so this host cannot decrypt exports"
            );
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secret_is_hidden_in_the_forms_that_programs_print() {
        for (value, text, shown) in [
            ("sésame\n", "`PW=sésame (x)'", "`PW=*** (x)'"),
            ("a\"b c", r#"{"p":"a\"b c"} a%22b%20c YSJiIGM="#, r#"{"p":"***"} *** ***="#),
            ("user = shop\npassword = open sesame\n", "shop: open sesame", "shop: ***"),
            ("db://u:Zebra7Lantern@h", "near Zebra7Lant...", "near ***..."),
            ("open sesame", "…n sesame: bad", "…***: bad"),
            ("it's `x`", r"'it''s `x`' it's \`x\`", "'***' ***"),
            ("a&b'c", r#"<p>a&amp;b&#39;c</p> 'a&b'"'"'c'"#, "<p>***</p> '***'"),
            ("db://app:horses@h/x", "bad horses", "bad ***"),
            ("open sesame", "YXBwOm9wZW4gc2VzYW1l", "YXBwOm9w***"),
            ("abab", "xababab", "x***"),
            ("42", "exit 42", "exit 42"),
        ] {
            let mut secrets = Secrets::new();
            secrets.keep("a", value);
            assert_eq!(secrets.hide(text), shown);
        }
    }

    #[test]
    fn only_the_oldest_values_of_an_owner_are_forgotten() {
        let mut secrets = Secrets::new();
        secrets.keep("b", "value-1");
        (0..VERSIONS + 2).for_each(|n| secrets.keep("a", &format!("value-{n}")));
        assert_eq!(secrets.hide("value-0 value-1 value-2"), "value-0 *** ***");
    }
}
