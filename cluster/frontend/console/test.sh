#!/bin/sh
# Checks the console's types and runs its tests.
set -eu
cd "$(dirname "$0")"
[ -d node_modules/typescript ] || npm ci --silent --no-audit --no-fund
node_modules/.bin/tsc
exec node test/run.mjs
