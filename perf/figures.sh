#!/bin/sh
# The figures of cluster/docs/reference/performance.md that perf/bench.py does not give, measured anew: kernels, footer, small queries beside slow ones.
# Needs python3 with numpy and pyarrow; takes some minutes and 3 GB in a temporary folder.
set -eu
binaries=${1:?name the folder of gamay and gamay-perf}
work=$(mktemp -d)
controller=http://127.0.0.1:29000 broker=http://127.0.0.1:28099
trap 'kill "$node" 2>/dev/null || true; wait "$node" 2>/dev/null || true; rm -rf "$work"' EXIT
node=

"$binaries/gamay-perf" limits --widths
cargo bench --locked -q -p segfmt --bench footer

python3 perf/data/gen_ssb.py --sf 1 --out "$work/ssb.parquet"
python3 perf/data/gen_slow.py --rows 6000000 --out "$work/slow.parquet"
"$binaries/gamay" start --data-dir "$work/data" --controller-port 29000 --broker-port 28099 2>"$work/node.log" &
node=$!
until curl -sf "$broker/health" >/dev/null; do sleep 0.2; done
"$binaries/gamay" ingest "$work/ssb.parquet" --table lineorder_flat --sort lo_orderdate --rows-per-segment 1000368 --controller "$controller"
"$binaries/gamay" ingest "$work/slow.parquet" --table slow --controller "$controller"
"$binaries/gamay-perf" load --broker "$broker" --clients 32 --shares 0.25,0.5 --range 19940101..19940129 \
    --sql "SELECT lo_discount, COUNT(*), SUM(lo_revenue) FROM lineorder_flat WHERE lo_orderdate = {} GROUP BY lo_discount" \
    --slow "SELECT COUNT(*) FROM slow WHERE REGEXP_LIKE(text, 'm[a-z]+ .*o[a-z]k .*(fir|elm) p')" \
    --slow "SELECT name, COUNT(*), MAX(text) FROM slow GROUP BY name ORDER BY COUNT(*) DESC, name LIMIT 10"
