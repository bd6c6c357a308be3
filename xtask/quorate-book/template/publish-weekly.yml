# Shows whether the book still fits today's packages.
# After 60 days without a commit, GitHub turns off each workflow with a schedule. So the schedule has this file to itself.
name: book, weekly

on:
  schedule:
    # Twice a week, because GitHub drops the saved nodes after seven days without use.
    - cron: "17 4 * * 1,4"
  workflow_dispatch:

permissions:
  contents: read
  pages: write
  id-token: write

jobs:
  book:
    uses: ./.github/workflows/publish.yml
    with:
      update: true
