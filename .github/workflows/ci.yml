name: CI
on:
  push:
    branches: [main]
  pull_request:
  workflow_call:
permissions:
  contents: read
concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}
jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
        with: { persist-credentials: false }
      - uses: ./.github/actions/setup
      # The compiled dependencies, and the programs and the RocksDB that xtask downloads.
      - uses: Swatinem/rust-cache@v2
        with:
          cache-directories: ~/.cache/duolog
          save-if: ${{ github.ref == 'refs/heads/main' }}
      - run: .ci/run
  site:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v5
        with: { persist-credentials: false }
      - uses: ./.github/actions/setup
      - run: cargo xtask workflow-check
      - run: cargo xtask site
      - uses: actions/upload-artifact@v6
        with: { name: site, path: target/site/book, include-hidden-files: true }
