//! The fields that a `file` accepts, with their help texts.

use crate::kind::FieldDef;

pub(super) const FIELDS: &[FieldDef] = &[
    FieldDef::text(
        "path",
        "absolute path, with a trailing slash for a directory; default: the resource name",
    )
    .also_called("dest destination"),
    FieldDef::text("dirname", "replaces the directory part of the path; must end in a slash"),
    FieldDef::text("basename", "replaces the last part of the path; must not start with a slash"),
    FieldDef::choice(
        "state",
        &["exists", "absent", "undefined"],
        "`exists` creates the path and `absent` deletes it; by default, a file is created \
              only if you give its content",
    )
    .also_called("ensure status action")
    .in_ansible(&[("present", "exists")]),
    FieldDef::text(
        "content",
        "the whole content of the file; by default, the content is left as it is",
    )
    .also_called("block text body data"),
    FieldDef::text(
        "source",
        "a file or directory to copy, with its permissions (a directory must end in a slash); \
         with `symlink`, the target of the link",
    )
    .also_called("from deb"),
    FieldDef::text("template", "the path of a Jinja template file that produces the content"),
    FieldDef::list(
        "fragments",
        "local files to concatenate, each starting on a new line; a path with a trailing \
              slash adds all files in that directory, sorted by name",
    ),
    FieldDef::flag(
        "recurse",
        "also manage everything inside the directory; without `source` or `purge`, this works \
         like `chown -R` and `chmod -R`, but follows no link, and skips mount points and files \
         that another resource manages; each change causes a full scan, so set `meta.poll` \
         for a busy directory",
    )
    .also_called("recursive"),
    FieldDef::flag(
        "purge",
        "removes everything in the directory that is not in `source` and that no other \
              resource manages; needs `recurse`",
    ),
    FieldDef::flag(
        "force",
        "allows replacing a directory with a file, or a file with a directory; to replace a \
             non-empty directory, also set `recurse`",
    ),
    FieldDef::flag(
        "once",
        "writes the file only if it is missing, and then leaves its content to the application; \
         `owner`, `group` and `mode` still apply",
    ),
    FieldDef::flag("symlink", "makes the path a symbolic link to `source`"),
    FieldDef::flag("parents", "creates missing parent directories with mode 0755")
        .also_called("makedirs mkdir create_dirs create_parents"),
    FieldDef::text(
        "owner",
        "the user who owns the file (name or ID); if a package creates the user, the agent tries \
         again after the installation",
    )
    .also_called("user"),
    FieldDef::text("group", "the group of the file (name or ID)"),
    FieldDef::text(
        "mode",
        "permissions such as `0644`, `4755` or `u=rwX,go-w`; default: the mode of `source`, or \
         else 0644 for a new file, 0600 with private content, and 0755 for a new directory; a \
         path of others gets no new readers",
    )
    .also_called("permissions permission perms chmod"),
    FieldDef::text(
        "dirmode",
        "with `recurse`: the mode of directories; default: `mode`, plus `x` for everyone who may \
         read",
    ),
    FieldDef::text(
        "url",
        "an HTTP or HTTPS URL to download the content from; needs `sha256`; the download uses the \
         host's CA certificates and the agent's `https_proxy`, `http_proxy`, `all_proxy` and \
         `no_proxy`",
    )
    .also_called("baseurl uri uris repo"),
    FieldDef::text(
        "sha256",
        "the checksum of the download; a file that already matches is not downloaded again",
    )
    .also_called("checksum source_hash"),
    crate::shared::validate::FIELD,
];

/// The advice for fields that a user may know from Ansible, Puppet or Salt.
pub(super) const FOREIGN_FIELDS: &[(&str, &str)] = &[
    ("src", "write `source` to copy a file, or `template` to fill in its `{{ … }}`"),
    ("target link", "for a link, write `symlink: true`, and put the target in `source`"),
    ("type directory", "for a directory, write `state: exists`, and end the name with `/`"),
    ("line regexp", "to edit single lines, use the kind `line`"),
    ("replace overwrite", "to write the file only if it is missing, write `once: true`"),
    ("backup", "remove it; `quorate copy` shows the content that the agent has replaced"),
    ("remote_src", "remove it; an absolute `source` is a file on the host"),
];
