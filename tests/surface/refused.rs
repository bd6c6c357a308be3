//! Some of mgmt's examples use resource kinds or syntax that quorate does not support. These tests
//! check that the agent rejects each such example and names the unsupported feature.

use super::{answer, refused};

/// A test case for one mgmt example. It holds the example's name, a YAML version of the example's
/// resources, and the expected error messages.
struct Row {
    file: &'static str,
    resources: &'static str,
    said: &'static [&'static str],
}

const VIRT: &[&str] = &["kind `virt` is not supported yet"];

const ROWS: &[Row] = &[
    Row {
        file: "augeas1",
        resources: "  augeas:\n  - name: x\n    lens: Sshd.lns\n    file: \
        DIR/sshd_config\n    sets: \
                    [{path: X11Forwarding, value: false}]\n",
        said: &["kind `augeas` is not supported yet"],
    },
    Row {
        file: "autoedges2",
        resources: "  file:\n  - {name: file1, path: DIR/drbd.conf, content: x}\n  - {name: file2, \
                    path: DIR/drbd.d/, content: x}\n  pkg:\n  - {name: drbd-utils, state: \
                    installed}\n",
        said: &["file[file2]: a directory cannot have `content`"],
    },
    Row {
        file: "aws_ec2_1",
        resources: "  aws:ec2:\n  - {name: host, state: running, region: eu-west-1}\n",
        said: &["kind `aws:ec2` is not supported yet"],
    },
    Row {
        file: "nspawn1",
        resources: "  nspawn:\n  - {name: machine, state: running}\n",
        said: &["kind `nspawn` is not supported yet"],
    },
    Row {
        file: "virt1",
        resources: "  virt:\n  - {name: v, uri: 'test:///default', state: shutoff, transient: \
        true}\n",
        said: VIRT,
    },
    Row {
        file: "virt2",
        resources: "  virt:\n  - {name: v, uri: 'test:///default', state: shutoff}\n",
        said: VIRT,
    },
    Row {
        file: "virt3",
        resources: "  virt:\n  - {name: v, state: running, disk: [{type: qcow2, source: \
        DIR/v.img}]}\n",
        said: VIRT,
    },
    Row {
        file: "virt4",
        resources: "  virt:\n  - {name: v, state: running, meta: {limit: .inf, burst: 0}}\n",
        said: VIRT,
    },
];

/// The names of the mgmt examples in `ROWS`.
pub(crate) fn files() -> impl Iterator<Item = &'static str> {
    ROWS.iter().map(|row| row.file)
}

#[test]
fn unsupported_kinds_are_rejected_by_name() {
    for Row { file, resources, said } in ROWS {
        let answer = refused(&format!("graph: {file}\nresources:\n{resources}"));
        for part in *said {
            assert!(answer.contains(part), "{file}: no {part:?} in\n{answer}");
        }
        let errors = answer.lines().filter(|line| line.starts_with("error: ")).count();
        assert_eq!(errors, said.len(), "{file}: {answer}");
    }
}

#[test]
fn invalid_directory_is_rejected_beside_valid_resources() {
    let answer = refused(
        "graph: autoedges3\nresources:\n  pkg:\n  - {name: p, meta: {noop: true}}\n  file:\n  - \
        {name: \
         f, path: DIR/d/, source: /dev/null, meta: {noop: true}}\n  svc:\n  - {name: s, meta: \
         {noop: \
         true}}\n",
    );
    for part in ["file[f]", "`source`"] {
        assert!(answer.contains(part), "no {part:?} in\n{answer}");
    }
}

#[test]
fn remote_hosts_cause_a_warning() {
    for keys in ["remote: 'ssh://root:pw@host:22'\n", "remote: ssh://a@b\ncollect: []\n"] {
        let output = answer(&format!("graph: r\n{keys}resources:\n  noop:\n  - name: n\n"));
        let said = String::from_utf8_lossy(&output.stderr).into_owned();
        assert_eq!(output.status.code(), Some(0), "{said}");
        assert!(said.contains("warning: `remote` has no effect"), "{said}");
    }
}
