#!/bin/sh
# Installs packages of conda-forge into a directory, unless an earlier call has completed it.
# Usage: conda-forge.sh DIR NAME=VERSION... or conda-forge.sh DIR --file LIST
#
# After an interruption, micromamba reuses the files that it has downloaded.
set -eu
dir=$1
shift
[ ! -e "$dir/.complete" ] || exit 0
command -v micromamba > /dev/null || { echo "install micromamba, which downloads $* from conda-forge" >&2 && exit 1; }
echo "downloading $* from conda-forge into $dir" >&2
rm -rf "$dir"
micromamba create --yes --quiet --override-channels --channel conda-forge --prefix "$dir" "$@" >&2 < /dev/null
touch "$dir/.complete"
