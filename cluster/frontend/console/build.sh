#!/bin/sh
# Builds the console into dist/, from which ../api/build.rs takes it. Without Node.js the binary gets a plain page.
set -eu
cd "$(dirname "$0")"
if ! npm ci --engine-strict --loglevel=error --no-audit --no-fund >&2; then
    echo "gamay: the console is not built, because Node.js 26 or its packages are missing (see above); the node will serve a plain query page" >&2
    exit 0
fi
exec node build.mjs
