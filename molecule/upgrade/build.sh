#!/bin/sh
# Builds the wheels of an older commit and of this checkout, and collects the older commit's dependencies.
#   build.sh DIRECTORY COMMIT WHEELHOUSE    WHEELHOUSE is that of this checkout, for Debian 13
set -eu
out=$1 commit=$2 wheelhouse=$3
cd "$(dirname "$0")/../.."
pip() { "$PYTHON" -m pip --disable-pip-version-check --quiet "$@"; }

rm -rf "$out"
mkdir -p "$out/source"
git archive "$commit" | tar -x -C "$out/source"
pip wheel --no-deps --wheel-dir "$out/old" "$out/source"
pip wheel --no-deps --wheel-dir "$out/new" .

# The older commit may need packages that the current wheelhouse lacks.
tar -xf "$wheelhouse" -C "$out"
pip download --only-binary :all: --python-version 3.13 --dest "$out/wheels" \
    --constraint "$out/source/constraints/python3.13.txt" "$(echo "$out"/old/*.whl)[ssh]"
rm "$out"/wheels/blixard-*.whl
tar -cf "$out/old/wheels.tar" -C "$out" wheels
rm -r "$out/source" "$out/wheels"
