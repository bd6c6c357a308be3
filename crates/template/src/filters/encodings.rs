//! The filters of language 3 that quote, encode and hash texts.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY as SHA1, SHA256, SHA384, SHA512, digest};
use uuid::{Builder, Uuid};

use super::{retext, site2, text};
use crate::eval::{Found, Run, STEP, wrong};
use crate::pipes::{Given, Pipe, pipe};
use crate::vars::Val;

pub(super) static FILTERS: &[Pipe] = &[
    pipe("b64decode", &[], 0, |run, of, _| {
        let bytes = STANDARD.decode(run.spelt(of)?.replace(char::is_whitespace, ""));
        let text = bytes.ok().and_then(|bytes| String::from_utf8(bytes).ok());
        let why = "`b64decode` needs a string in Base64; use `source` for binary files";
        run.string(&text.ok_or_else(|| wrong(why))?)
    }),
    pipe("b64encode", &[], 0, |run, of, _| retext(run, of, |text| STANDARD.encode(text))),
    pipe("checksum", &[], 0, |run, of, _| hash(run, of, &[None])),
    pipe("escape", &[], 0, |run, of, _| {
        let marks = [('&', "&amp;"), ('<', "&lt;"), ('>', "&gt;"), ('"', "&#34;"), ('\'', "&#39;")];
        retext(run, of, |text| marks.iter().fold(text.into(), |it, (a, b)| it.replace(*a, b)))
    }),
    pipe("hash", &["hashtype"], 0, hash),
    pipe("quote", &[], 0, |run, of, _| {
        retext(run, if let Val::None = of { &Val::Blank } else { of }, site2::quote)
    }),
    pipe("to_uuid", &["namespace"], 0, to_uuid),
    pipe("urlencode", &[], 0, urlencode),
];

/// The namespace that Ansible's manual gives for `to_uuid`.
const NAMESPACE: &str = "361e6d51-faec-444a-9079-341386da8e2e";

const IN_QUERY: &AsciiSet = &NON_ALPHANUMERIC.remove(b'_').remove(b'.').remove(b'-').remove(b'~');
const IN_PATH: &AsciiSet = &IN_QUERY.remove(b'/');

fn hash<'v>(run: &mut Run<'v>, of: &Val<'v>, given: Given<'_, 'v>) -> Found<'v> {
    let algorithm = match text(run, &given[0], "sha1")? {
        "sha1" => &SHA1,
        "sha256" => &SHA256,
        "sha384" => &SHA384,
        "sha512" => &SHA512,
        _ => return Err(wrong("`hash` takes sha1, sha256, sha384 or sha512")),
    };
    run.pay(32 * STEP)?;
    retext(run, of, |text| hex::encode(digest(algorithm, text.as_bytes())))
}

fn to_uuid<'v>(run: &mut Run<'v>, of: &Val<'v>, given: Given<'_, 'v>) -> Found<'v> {
    let namespace = Uuid::try_parse(text(run, &given[0], NAMESPACE)?);
    let namespace = namespace.map_err(|_| wrong("the namespace of `to_uuid` must be a UUID"))?;
    retext(run, of, |name| {
        let sum = digest(&SHA1, &[namespace.as_bytes(), name.as_bytes()].concat());
        Builder::from_sha1_bytes(std::array::from_fn(|at| sum.as_ref()[at])).into_uuid().to_string()
    })
}

fn urlencode<'v>(run: &mut Run<'v>, of: &Val<'v>, _: Given<'_, 'v>) -> Found<'v> {
    if !of.is_map() && !of.is_list() {
        return retext(run, of, |text| utf8_percent_encode(text, IN_PATH).collect());
    }
    let mut query = String::new();
    for (part, mark) in run.entries(of)?.iter().flatten().zip("=&".chars().cycle()) {
        let part = run.spelt(part)?;
        run.pay(part.len().saturating_mul(STEP / 2))?;
        query += &utf8_percent_encode(&part, IN_QUERY).to_string().replace("%20", "+");
        query.push(mark);
    }
    run.string(query.trim_end_matches('&'))
}
