#!/bin/sh
# The cancellation suite must pass as the crate is, and fail with each injected bug. Run from anywhere in the workspace.
set -u
export CARGO_TARGET_DIR="${CARGO_TARGET_DIR:-target}/injected"
suite() { RUSTFLAGS="$1" timeout 600 cargo test -p weir-ring --test all cancel:: >"$CARGO_TARGET_DIR/injected.log" 2>&1; }
mkdir -p "$CARGO_TARGET_DIR"
suite "" || { cat "$CARGO_TARGET_DIR/injected.log"; echo "the suite fails without a injected bug"; exit 1; }
for bug in buffer_at_drop fd_at_drop; do
    RUSTFLAGS="--cfg injected=\"$bug\"" cargo build --quiet -p weir-ring --tests || { echo "$bug does not build"; exit 1; }
    if suite "--cfg injected=\"$bug\""; then echo "injected bug $bug was not noticed"; exit 1; fi
    noticed=$(grep -cE '^test [a-z_:]+ \.\.\. FAILED|^[a-z_:]+ --- FAILED' "$CARGO_TARGET_DIR/injected.log")
    if [ "$noticed" -eq 0 ]; then tail -20 "$CARGO_TARGET_DIR/injected.log"; echo "$bug: the suite did not run to its end"; exit 1; fi
    echo "injected bug $bug: noticed by $noticed tests"
done
