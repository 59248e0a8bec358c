#!/usr/bin/env bash
# Cargo calls this instead of rustc for the crates of the workspace. It adds counters to their code.
# Cargo does not notice a change of this file: run `cargo clean --profile dist` afterwards.
[[ ${CARGO_CRATE_NAME:-} != build_script_build ]] || exec "$@"
# The same metadata as in optimize.sh gives the same symbols. Relocated counters can live in a mapped file,
# and the profiles of values cannot.
exec "${@/#metadata=*/metadata=guided}" -Cprofile-generate -Cllvm-args=-runtime-counter-relocation -Cllvm-args=-disable-vp
