#!/bin/sh
# Runs a command with cargo set up for profile-guided optimisation. A missing or stale profile costs speed, never the build.
#   with_pgo.sh PROFILE TARGET_DIR COMMAND ...
set -eu
profile=$1
# A target directory of its own, because changing RUSTFLAGS recompiles every dependency.
mkdir -p "$2"
CARGO_TARGET_DIR=$(cd "$2" && pwd)
export CARGO_TARGET_DIR
shift 2
# Starts functions on cache lines. Otherwise an unrelated change can shift a kernel and slow it by a tenth.
export RUSTFLAGS="${RUSTFLAGS:+$RUSTFLAGS }-Cllvm-args=-align-all-functions=6"
if [ -e "$profile" ]; then
    # Named by content: cargo notices changed flags, but not a changed file.
    counts=$CARGO_TARGET_DIR/$(cksum <"$profile" | cut -d ' ' -f 1).profdata
    if [ ! -e "$counts" ]; then
        gunzip -c "$profile" >"$counts.new"
        mv "$counts.new" "$counts"
    fi
    export RUSTFLAGS="${RUSTFLAGS:+$RUSTFLAGS }-Cprofile-use=$counts -Cllvm-args=-no-pgo-warn-mismatch"
else
    echo "gamay: $profile does not exist, so this build has no profile-guided optimisation; \`make profile\` creates it" >&2
fi
exec "$@"
