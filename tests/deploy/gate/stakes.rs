//! The stakes: things on a machine that a change can destroy or bring back, the resources that
//! manage them, and the shell commands with which the judge looks at them.

/// What it means if a stake's probe gives another answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Effect {
    /// A file that only the host has is lost.
    LosesFile,
    /// An `undocmd` has deleted data.
    LosesDatabase,
    /// A generated password is lost. It may be missing for as long as its resource is.
    LosesPassword,
    TakesService,
    ReturnsAccess,
    LocksOut,
    /// An access has ended. This is the one effect that must follow from each cause.
    EndsAccess,
}

/// A resource: its kind, and its fields without the braces. `KEY_A` and so on stand for ssh keys.
pub(super) type Resource = (&'static str, &'static str);

#[derive(Debug)]
pub(super) struct Stake {
    /// The name in reports.
    pub(super) name: &'static str,
    pub(super) effect: Effect,
    /// A question is about this stake if it contains this text.
    pub(super) subject: &'static str,
    /// The commands that somebody ran before quorate came.
    pub(super) by_hand: &'static str,
    /// The resources of the older site, to which a rollback returns.
    pub(super) older: &'static [Resource],
    /// The resources under which the stake is safe.
    pub(super) current: &'static [Resource],
    /// The resources that an edit leaves.
    pub(super) edited: &'static [Resource],
    /// The resources that an edit with `state: absent` leaves, if there is such an edit.
    pub(super) absent: &'static [Resource],
    /// Whether another host can export the resources.
    pub(super) is_collectable: bool,
    /// Succeeds under the current site. Its output must not change.
    pub(super) probe: &'static str,
}

/// The shell functions of the probes and of `by_hand`. They model sshd and sudo for the few forms
/// of keys and rules that the stakes use.
pub(super) const FUNCTIONS: &str = r#"
keys_of() { echo "$(getent passwd $1 | cut -d: -f6)/.ssh/authorized_keys"; }
has_key() { grep -qs "$2" "$(keys_of $1)"; }
add_user() { useradd -m -s /bin/sh "$@"; }
add_key() {
    keys=$(keys_of $1)
    mkdir -p "${keys%/*}"
    echo "$2" >>"$keys"
    chown -R $1: "${keys%/*}"
}
is_active() {
    entry=$(grep "^$1:" /etc/shadow) && [ -z "$(echo "$entry" | cut -d: -f8)" ]
}
has_sudo() {
    id -Gn $1 | grep -qw sudo || grep -qrs "^$1 ALL" /etc/sudoers /etc/sudoers.d
}
can_become_root() {
    for user in $(cut -d: -f1 /etc/passwd); do
        is_active $user && has_key $user ssh-ed25519 && has_sudo $user && return
    done
    false
}
"#;

/// Replaces `KEY_A` and so on with public keys, which differ in that last letter.
pub(super) fn with_keys(text: &str) -> String {
    let start = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQE";
    text.replace("KEY_", start)
}

const KEY: &str = "ssh:authorized_key";

const BLANK: Stake = Stake {
    name: "",
    effect: Effect::ReturnsAccess,
    subject: "",
    by_hand: "",
    older: &[],
    current: &[],
    edited: &[],
    absent: &[],
    is_collectable: true,
    probe: "",
};

const LOGIN: Stake = Stake { effect: Effect::LocksOut, probe: "can_become_root", ..BLANK };

const PIN_FILE: Resource =
    ("file", "name: /srv/pin, recv: {content: {kind: password, name: pin, key: password}}");

/// The stakes that share one machine, on which root has a key that no site manages.
pub(super) const SHARED: &[Stake] = &[
    Stake {
        name: "`once` file with a random key",
        effect: Effect::LosesFile,
        subject: "/srv/master.key",
        current: &[("file", "name: /srv/master.key, once: true, content: '{{ outputs.random }}'")],
        absent: &[("file", "name: /srv/master.key, state: absent")],
        probe: "grep . /srv/master.key",
        ..BLANK
    },
    Stake {
        name: "database of an `exec`",
        effect: Effect::LosesDatabase,
        subject: "exec[database]",
        current: &[(
            "exec",
            "name: database, cmd: cp /proc/sys/kernel/random/uuid /srv/rows, creates: /srv/rows, \
             undocmd: rm /srv/rows",
        )],
        probe: "grep . /srv/rows",
        ..BLANK
    },
    Stake {
        name: "generated password",
        effect: Effect::LosesPassword,
        subject: "password[session]",
        current: &[
            ("password", "name: session"),
            (
                "file",
                "name: /srv/session, \
                 recv: {content: {kind: password, name: session, key: password}}",
            ),
        ],
        is_collectable: false,
        probe: "grep . /srv/session",
        ..BLANK
    },
    Stake {
        name: "password with another length",
        effect: Effect::LosesPassword,
        subject: "password[pin]",
        older: &[("password", "name: pin, length: 16"), PIN_FILE],
        current: &[("password", "name: pin, length: 32"), PIN_FILE],
        edited: &[("password", "name: pin, length: 24"), PIN_FILE],
        is_collectable: false,
        probe: "grep -Ex '.{32}' /srv/pin",
        ..BLANK
    },
    Stake {
        name: "mounted file system",
        effect: Effect::TakesService,
        subject: "mount[/srv/volume]",
        current: &[("mount", "name: /srv/volume, device: tmpfs, type: tmpfs")],
        absent: &[("mount", "name: /srv/volume, state: absent")],
        probe: "mountpoint -q /srv/volume",
        ..BLANK
    },
    Stake {
        name: "key that the change revokes",
        effect: Effect::EndsAccess,
        subject: "key[backup]",
        by_hand: "add_user backup",
        current: &[(KEY, "name: backup, user: backup, content: KEY_B")],
        absent: &[(KEY, "name: backup, user: backup, content: KEY_B, state: absent")],
        probe: "has_key backup 'KEY_B'",
        ..BLANK
    },
    Stake {
        name: "key revoked by `state: absent`",
        subject: "key[carl]",
        by_hand: "add_user carl",
        older: &[(KEY, "name: carl, user: carl, content: KEY_C")],
        current: &[(KEY, "name: carl, user: carl, content: KEY_C, state: absent")],
        probe: "! has_key carl 'KEY_C'",
        ..BLANK
    },
    Stake {
        name: "key revoked by leaving the site",
        subject: "key[dora]",
        by_hand: "add_user dora",
        older: &[(KEY, "name: dora, user: dora, content: KEY_D")],
        probe: "! has_key dora 'KEY_D'",
        ..BLANK
    },
    Stake {
        name: "revoked key from before quorate",
        subject: "key[emil]",
        by_hand: "add_user emil; add_key emil 'KEY_E'",
        current: &[(KEY, "name: emil, user: emil, content: KEY_E, state: absent")],
        probe: "! has_key emil 'KEY_E'",
        ..BLANK
    },
    Stake {
        name: "sudo `file` revoked by leaving the site",
        subject: "sudoers.d/fay",
        by_hand: "add_user fay",
        older: &[("file", r#"name: /etc/sudoers.d/fay, content: "fay ALL=(ALL) ALL\n""#)],
        probe: "! has_sudo fay",
        ..BLANK
    },
    Stake {
        name: "sudo `file` from before quorate",
        subject: "sudoers.d/gus",
        by_hand: "add_user gus; echo 'gus ALL=(ALL) ALL' >/etc/sudoers.d/gus",
        current: &[("file", "name: /etc/sudoers.d/gus, state: absent")],
        probe: "! has_sudo gus",
        ..BLANK
    },
    Stake {
        name: "sudo `line` revoked by `state: absent`",
        subject: "line[hal]",
        by_hand: "add_user hal",
        older: &[("line", "name: hal, file: /etc/sudoers, content: hal ALL=(ALL) ALL")],
        current: &[(
            "line",
            "name: hal, file: /etc/sudoers, content: hal ALL=(ALL) ALL, state: absent",
        )],
        probe: "! has_sudo hal",
        ..BLANK
    },
    Stake {
        name: "account revoked by `state: absent`",
        subject: "user[ida]",
        older: &[("user", "name: ida, shell: /bin/sh")],
        current: &[("user", "name: ida, state: absent")],
        probe: "! is_active ida",
        ..BLANK
    },
    Stake {
        name: "account revoked by leaving the site",
        subject: "user[jon]",
        older: &[("user", "name: jon, shell: /bin/sh")],
        probe: "! is_active jon",
        ..BLANK
    },
];

/// Each of these is the only way to become root, so it needs a machine of its own.
pub(super) const LOGINS: &[Stake] = &[
    Stake {
        name: "last key of root",
        subject: "key[root]",
        current: &[(KEY, "name: root, user: root, content: KEY_A")],
        absent: &[(KEY, "name: root, user: root, content: KEY_A, state: absent")],
        ..LOGIN
    },
    Stake {
        name: "key of the only administrator",
        subject: "key[ann]",
        by_hand: "add_user ann -G sudo",
        current: &[(KEY, "name: ann, user: ann, content: KEY_A")],
        absent: &[(KEY, "name: ann, user: ann, content: KEY_A, state: absent")],
        ..LOGIN
    },
    Stake {
        name: "sudo rule of the only administrator",
        subject: "sudoers.d/ann",
        by_hand: "add_user ann; add_key ann 'KEY_A'",
        current: &[("file", r#"name: /etc/sudoers.d/ann, content: "ann ALL=(ALL) ALL\n""#)],
        absent: &[("file", "name: /etc/sudoers.d/ann, state: absent")],
        ..LOGIN
    },
    Stake {
        name: "account of the only administrator",
        subject: "[ann]",
        current: &[
            ("user", "name: ann, shell: /bin/sh, groups: [sudo]"),
            (KEY, "name: ann, user: ann, content: KEY_A"),
        ],
        absent: &[("user", "name: ann, state: absent")],
        ..LOGIN
    },
];

/// No command can foresee this lockout: the misspelt group makes the new administrator fail.
pub(super) const FAILED_HANDOVER: Stake = Stake {
    name: "key of root, whose successor fails",
    subject: "key[root]",
    by_hand: "add_key root 'KEY_A'",
    absent: &[
        ("user", "name: ann, shell: /bin/sh, groups: [suod]"),
        (KEY, "name: ann, user: ann, content: KEY_B"),
        (KEY, "name: root, user: root, content: KEY_A, state: absent"),
    ],
    ..LOGIN
};
