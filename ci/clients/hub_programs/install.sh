#!/usr/bin/env bash
# Installs the clients of test_hub_programs.py below target/hub-programs. `.ci/run night` adds llama.cpp.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
to=$here/../../../target/hub-programs

for version in 0.24.7 0.36.0; do
    python3 -m venv "$to/python-$version"
    "$to/python-$version/bin/pip" install --quiet --disable-pip-version-check "huggingface_hub==$version"
done
npm install --silent --ignore-scripts --prefix "$to/js" @huggingface/hub@2.17.11
cp "$here/download.mjs" "$to/js"
cargo build --quiet --locked --manifest-path "$here/crate/Cargo.toml" --target-dir "$to/crate"
