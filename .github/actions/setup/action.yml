name: Set up
description: Installs what `cargo xtask` needs on an Ubuntu runner.
runs:
  using: composite
  steps:
    - uses: mamba-org/setup-micromamba@v2
    - uses: actions/setup-java@v5
      with: { distribution: temurin, java-version: "25" }
    - uses: actions/setup-python@v6
      with: { python-version-file: .python-version }
    - name: Install the packages, and the Rust version of Cargo.toml
      shell: bash
      run: |
        crates/tooling/install/apt.sh g++ libclang-dev libssl-dev make patchelf pkg-config kcat
        version=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)
        rustup toolchain install "$version" --profile minimal --component clippy,rustfmt
        rustup default "$version"
