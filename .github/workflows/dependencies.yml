name: Dependencies

on:
  push:
    branches: [main]
  pull_request:
  # An advisory can appear on a day without a commit.
  schedule:
    - cron: "43 4 * * *"

permissions:
  contents: read

jobs:
  deny:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v4
      - uses: EmbarkStudios/cargo-deny-action@v2
        with:
          arguments: --workspace
          command: check advisories licenses bans sources
