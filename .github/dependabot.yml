# Proposes updates once a week. Compatible updates of crates share one pull request, and so do all updates of actions.
version: 2

updates:
  - package-ecosystem: cargo
    directory: /
    schedule:
      interval: weekly
    # A malicious or broken release is usually withdrawn within days.
    cooldown:
      default-days: 7
    allow:
      - dependency-type: all
    # Cargo.toml pins these.
    ignore:
      - dependency-name: idna_adapter
      - dependency-name: minijinja
      - dependency-name: saphyr-parser
        versions: [">= 0.6"]
    groups:
      crates:
        update-types: [minor, patch]

  - package-ecosystem: github-actions
    directories: [/, /.github/actions/prepare]
    schedule:
      interval: weekly
    cooldown:
      default-days: 7
    groups:
      actions:
        patterns: ["*"]
