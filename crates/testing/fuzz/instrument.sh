#!/bin/sh
# Cargo calls this instead of rustc for the crates of the workspace: `instrument.sh rustc ARGUMENTS`.
#
# It adds light optimization, coverage counters, debug assertions and overflow checks to the fuzzed crates. Dependencies
# do not use this wrapper and are shared with other builds. Build scripts and other crates are not instrumented, because
# the counters need libFuzzer to link. Cargo does not detect changes to this file; run `cargo clean --package
# duolog-types` to force a rebuild.
set -eu
name=
previous=
for argument; do
  if [ "$previous" = --crate-name ]; then
    name=$argument
  fi
  previous=$argument
done
case $name in
  duolog_types | duolog_record | duolog_state | duolog_commit_log | duolog_security | duolog_frontend | \
    duolog_kafka | duolog_rocketmq | duolog_fuzz | fuzz_*)
    exec "$@" \
      -Copt-level=1 \
      -Cpasses=sancov-module \
      -Cllvm-args=-sanitizer-coverage-level=4 \
      -Cllvm-args=-sanitizer-coverage-inline-8bit-counters \
      -Cllvm-args=-sanitizer-coverage-pc-table \
      -Cllvm-args=-sanitizer-coverage-trace-compares \
      -Cdebug-assertions -Coverflow-checks
    ;;
  *) exec "$@" ;;
esac
