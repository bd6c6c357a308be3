//! Warnings for `file` fields that probably do not do what the user expects.

use super::fields::has_content;
use super::path::declared_path;
use crate::kind::FieldError;
use crate::kind::fields::{flag, mistake, text};
use quorate_base::ident::ResourceId;
use quorate_base::spec::{Fields, Value};

/// Common modes. A YAML tool may rewrite the octal `0644` as the decimal `420`. This list is used
/// to recognize such a number and to warn about it.
const USUAL_MODES: [u32; 24] = [
    0o400, 0o440, 0o444, 0o500, 0o550, 0o555, 0o600, 0o640, 0o644, 0o660, 0o664, 0o666, 0o700,
    0o711, 0o750, 0o755, 0o770, 0o775, 0o777, 0o1777, 0o2755, 0o2770, 0o2775, 0o4755,
];

/// Returns all warnings.
pub(super) fn all(id: &ResourceId, fields: &Fields) -> Vec<FieldError> {
    let mut warnings = Vec::new();
    if let Some(mode) = text(fields, "mode")
        && let Some(meant) = meant_mode(mode)
    {
        let message = format!(
            "`mode: {mode}` is read as octal, which gives unusual permissions; did you mean \
             {meant}?"
        );
        let mut help = format!("write `mode: \"{meant}\"`");
        if u32::from_str_radix(mode, 8).is_ok() {
            help += &format!("; for those permissions, write `mode: \"0{mode}\"`");
        }
        warnings.push(mistake("mode", message, &help));
    }
    let path = declared_path(id.name(), fields);
    // In Ansible, this means "only if it is missing". A link has the same default there.
    if fields.get("force") == Some(&Value::Bool(false))
        && has_content(fields)
        && !flag(fields, "once")
        && !flag(fields, "symlink")
    {
        let message = "`force: false` does not keep an existing file, unlike in Ansible".to_owned();
        let help = if path.ends_with('/') {
            "to write only missing files, declare each with `once: true`; otherwise remove `force`"
        } else {
            "to write the file only if it is missing, write `once: true`; otherwise remove `force`"
        };
        warnings.push(mistake("force", message, help));
    }
    if path.contains('*') && !fields.contains_key("basename") && !fields.contains_key("dirname") {
        let field = text(fields, "path").map(|_| "path");
        let message =
            format!("patterns are not expanded: this resource manages a file named `{path}`");
        let help = "declare one resource per file, or use `purge: true` on the directory; for \
                    a name with a star, use `basename`";
        warnings.push(FieldError { field, message, help: Some(help.to_owned()) });
    }
    warnings
}

/// Detects a mode that was probably written in decimal, and returns it in octal: `420` gives
/// `0644`. Only the modes in [`USUAL_MODES`] are detected.
pub(super) fn meant_mode(mode: &str) -> Option<String> {
    let decimal = mode.parse::<u32>().ok().filter(|_| !mode.starts_with('0'))?;
    let as_octal = u32::from_str_radix(mode, 8).ok();
    let usual = |mode: u32| USUAL_MODES.contains(&mode);
    (usual(decimal) && !as_octal.is_some_and(usual)).then(|| format!("{decimal:04o}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decimal_mode_is_reported_with_its_octal_digits() {
        for (mode, meant) in [
            ("420", Some("0644")),
            ("416", Some("0640")),
            ("436", Some("0664")),
            ("384", Some("0600")),
            ("493", Some("0755")),
            ("511", Some("0777")),
            ("0420", None),
            ("644", None),
            ("400", None),
            ("755", None),
            ("0644", None),
            ("u+x", None),
        ] {
            assert_eq!(meant_mode(mode).as_deref(), meant, "{mode}");
        }
    }
}
