name: Nightly
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
  workflow_call:
permissions:
  contents: read
jobs:
  soak:
    name: soak (${{ matrix.name }})
    strategy:
      fail-fast: false
      matrix:
        # One job could exceed GitHub's limit of six hours.
        include:
          - { name: conformance, steps: conformance bucket }
          - { name: bugs, steps: bugs }
          - { name: seeds, steps: seeds determinism }
          - { name: deploy, steps: deploy, prefix: 'sudo -E env "PATH=$PATH"' }
          - { name: power-cuts, steps: power-cuts, prefix: 'sudo -E env "PATH=$PATH"' }
          - { name: install, steps: install }
          - { name: others, steps: "--except conformance,bucket,bugs,seeds,determinism,deploy,power-cuts,install" }
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@v5
        with: { persist-credentials: false }
      - uses: ./.github/actions/setup
      # Its own limit leaves time to upload the results.
      - run: ${{ matrix.prefix }} cargo xtask soak --strict ${{ matrix.steps }}
        timeout-minutes: 340
      - uses: actions/upload-artifact@v6
        if: ${{ !cancelled() }}
        with: { name: "soak-${{ matrix.name }}", path: target/soak, overwrite: true }
  table:
    needs: soak
    if: ${{ !cancelled() }}
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v5
        with: { persist-credentials: false }
      - uses: ./.github/actions/setup
      - uses: actions/download-artifact@v7
        with: { pattern: soak-*, merge-multiple: true, path: target/soak }
      - run: cargo xtask soak --report
