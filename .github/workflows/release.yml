name: Release
on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+"]
permissions:
  contents: read
jobs:
  ci:
    uses: ./.github/workflows/ci.yml
  soak:
    uses: ./.github/workflows/nightly.yml
  build:
    strategy:
      matrix:
        # A newer Ubuntu would raise the version of glibc that the archive needs.
        include:
          - { arch: x86_64, runner: ubuntu-24.04, checks: files monitoring archive image testcontainers systemd compose helm }
          - { arch: aarch64, runner: ubuntu-24.04-arm, checks: archive image }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v5
        with: { persist-credentials: false }
      - uses: ./.github/actions/setup
      - run: cargo xtask publish --repository "$GITHUB_REPOSITORY" --tag "$GITHUB_REF_NAME" --dry-run
      - run: sudo -E env "PATH=$PATH" cargo xtask release --pull --source "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY" ${{ matrix.checks }}
      - uses: actions/upload-artifact@v6
        with:
          name: ${{ matrix.arch }}
          path: |
            dist/*.tar*
            dist/*.tgz*
          if-no-files-found: error
  publish:
    needs: [ci, soak, build]
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    permissions:
      contents: write
      packages: write
    env:
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/checkout@v5
        with: { persist-credentials: false }
      - uses: ./.github/actions/setup
      - uses: actions/download-artifact@v7
        with: { pattern: "{x86_64,aarch64}", path: dist }
      - run: docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<< "$GH_TOKEN"
      - run: cargo xtask publish --repository "$GITHUB_REPOSITORY" --tag "$GITHUB_REF_NAME"
