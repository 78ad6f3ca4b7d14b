#!/bin/sh
# Builds the console into dist/, from which ../api/build.rs takes it. Where Node.js cannot be had the binary gets a plain page.
#   build.sh FOLDER    a folder for a Node.js of our own, if one is needed
set -eu
mkdir -p "$1"
folder=$(cd "$1" && pwd)
cd "$(dirname "$0")"
if ! sh node.sh "$folder" npm ci --silent --no-audit --no-fund; then
    echo "gamay: the console is not built, because Node.js 20 or its packages cannot be had (see above); the node will serve a plain query page" >&2
    exit 0
fi
exec sh node.sh "$folder" node build.mjs
