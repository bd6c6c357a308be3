# shellcheck shell=sh
# Follows prelude.sh. Makes `apply`, `fails` and `serve` write a site with `gone: remove`.
graph() {
    printf 'language: 2\ngraph: g\ngone: remove\nresources:\n'
    printf '  %s\n' "$@"
}
