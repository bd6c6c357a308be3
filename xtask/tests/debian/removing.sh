# shellcheck shell=sh
# Follows prelude.sh. Makes `apply`, `fails` and `serve` write a site, and `apply` consent to undos.
graph() {
    printf 'language: 3\ngraph: g\nresources:\n'
    printf '  %s\n' "$@"
}
apply() {
    graph "$@" >site.yaml
    quorate apply --local --confirm all --prefix /root/state site.yaml >log 2>&1
}
