# An advisory can appear without a commit, so the dependencies are also checked every day.
# After 60 days without a commit, GitHub turns off each workflow with a schedule. So the schedule has this file to itself.
name: deny, daily

on:
  schedule:
    - cron: "17 4 * * *"

permissions:
  contents: read

jobs:
  deny:
    uses: ./.github/workflows/deny.yml
