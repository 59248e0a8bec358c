#!/usr/bin/env bash
# A RUSTC_WRAPPER that appends "PACKAGE USER_SECONDS SYSTEM_SECONDS" to the file $DUOLOG_RUSTC_TIMES.
LC_ALL=C TIMEFORMAT="${CARGO_PKG_NAME:-rustc} %U %S"
exec {errors}>&2
{ time "$@" 2>&"$errors"; } 2>>"$DUOLOG_RUSTC_TIMES"
