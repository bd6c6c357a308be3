//! Checks the options of a key, as sshd(8) lists them. sshd ignores a line with a bad option.

use std::net::IpAddr;

/// These can also start with `no-`.
const PERMISSIONS: [&str; 7] = [
    "agent-forwarding",
    "port-forwarding",
    "pty",
    "touch-required",
    "user-rc",
    "verify-required",
    "x11-forwarding",
];

/// Adds the quotes that sshd needs around a value, unless the user may mean several options.
pub(super) fn quoted(option: &str) -> String {
    let is_address = |text: &str| text.contains(['.', ':']) && !text.contains('=');
    let is_one = |name: &str, value: &str| {
        !value.contains(['"', ' '])
            && (!value.contains(',') || (name == "from" && value.split(',').all(is_address)))
            && !name.contains(',')
    };
    match option.split_once('=') {
        Some((name, value)) if is_one(name, value) => format!("{name}=\"{value}\""),
        _ => option.to_owned(),
    }
}

/// The number of the first option that sshd rejects, and the reason. The text may be secret.
pub(super) fn mistake(options: &str) -> Option<(usize, &'static str)> {
    let mut is_quoted = false;
    let mut previous = ' ';
    let all = options.split_terminator(|c| {
        is_quoted ^= std::mem::replace(&mut previous, c) != '\\' && c == '"';
        c == ',' && !is_quoted
    });
    let mut seen = Vec::new();
    (1..).zip(all).find_map(|(number, option)| {
        let (name, value) = option.split_once('=').map_or((option, None), |it| (it.0, Some(it.1)));
        let name = name.to_ascii_lowercase();
        let is_repeated =
            matches!(&*name, "command" | "from" | "principals") && seen.contains(&name);
        let why = if is_repeated {
            Some("may appear only once")
        } else if name == "principals" && !options.to_ascii_lowercase().contains("cert-authority") {
            Some("needs cert-authority")
        } else {
            problem(&name, value)
        };
        seen.push(name);
        Some((number, why?))
    })
}

fn problem(name: &str, value: Option<&str>) -> Option<&'static str> {
    let is_valid: fn(&str) -> bool = match name {
        "command" | "principals" => |_| true,
        "from" => |list| list.split(',').all(is_source),
        "environment" => |text| {
            text.split_once('=').is_some_and(|(name, _)| {
                !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
            })
        },
        "expiry-time" => |time| {
            let digits = time.trim_end_matches(['Z', 'z']).trim_end_matches("UTC");
            let mut parts =
                (4..digits.len()).step_by(2).zip([1..=12, 1..=31, 0..=23, 0..=59, 0..=61]);
            matches!(digits.len(), 8 | 12 | 14)
                && digits.parse::<u64>().is_ok()
                && parts.all(|(at, range)| {
                    digits[at..at + 2].parse().is_ok_and(|n: u8| range.contains(&n))
                })
        },
        "permitopen" => |target| target.contains([':', '/']) && has_port(target),
        "permitlisten" => has_port,
        "tunnel" => |device| device.split(':').all(|it| it == "any" || it.parse::<u32>().is_ok()),
        _ if matches!(name, "" | "restrict" | "cert-authority")
            || PERMISSIONS.contains(&name.trim_prefix("no-")) =>
        {
            return value.map(|_| "takes no value");
        }
        _ => return Some("is unknown to sshd"),
    };
    let inner = value.and_then(|value| value.strip_circumfix('"', '"'));
    match inner.filter(|inner| !inner.replace("\\\"", "").contains('"')) {
        Some(inner) => (!is_valid(inner)).then_some("has a value that sshd rejects"),
        None => Some("needs a value in double quotes"),
    }
}

/// A port can also be `*` or the name of a service.
fn has_port(target: &str) -> bool {
    let port = target.rsplit([':', '/']).next().unwrap_or_default();
    port.contains(|c: char| !c.is_ascii_digit()) || port.parse().is_ok_and(|n: u16| n > 0)
}

/// A network must have no bit set after its prefix.
fn is_source(pattern: &str) -> bool {
    let Some((address, prefix)) = pattern.trim_start_matches('!').split_once('/') else {
        return !pattern.is_empty();
    };
    let (bits, zeros) = match address.parse() {
        Ok(IpAddr::V4(address)) => (32, address.to_bits().trailing_zeros()),
        Ok(IpAddr::V6(address)) => (128, address.to_bits().trailing_zeros()),
        Err(_) => return true,
    };
    prefix.parse().is_ok_and(|prefix: u32| (bits - zeros..=bits).contains(&prefix))
}
