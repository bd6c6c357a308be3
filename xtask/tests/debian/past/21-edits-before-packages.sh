# shellcheck shell=sh
# Two edits that each precede a package do not wait for each other.
edge() { echo "{from: {kind: line, name: /etc/$1.seed}, to: {kind: pkg, name: $1}}"; }
apply 'line: [{name: /etc/sed.seed, content: a}, {name: /etc/tar.seed, content: a}]' \
    "$(printf 'pkg: [{name: sed}, {name: tar}]\nedges: ')[$(edge sed), $(edge tar)]"
