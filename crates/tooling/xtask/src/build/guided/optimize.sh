#!/usr/bin/env bash
# Cargo calls this instead of rustc for the crates of the workspace. It optimizes them for the counts in $DUOLOG_PROFDATA.
# Cargo does not notice a change of this file: run `cargo clean --profile dist` afterwards.
[[ ${CARGO_CRATE_NAME:-} != build_script_build ]] || exec "$@"
# Code that is rare in the training may be common in production. So more of it counts as hot, and none is optimized for size.
exec "${@/#metadata=*/metadata=guided}" "-Cprofile-use=${DUOLOG_PROFDATA:?}" \
  -Cllvm-args=-profile-summary-cutoff-hot=999000 -Cllvm-args=-pgso=false -Cllvm-args=-disable-vp
