# make quickstart   build, start one node with sample data, run three queries, keep serving
# make build        target/release/gamay (honours CARGO_TARGET_DIR)
# make dev          target/debug/gamay: incremental, with debug assertions
# make test         everything that CI runs: lint, lint-ansible, unit, compat and system
# make test-tasks   kills workers at every step of minion tasks and DELETE
# make test-realtime 100 kills of servers, controllers and Kafka during ingestion
# make test-cluster every fault under load: processes, S3 outage, network partitions
# make test-memory  every function at extreme arguments under a memory limit: [DURATION=600] [ARGS="--seed N"]
# make test-fleet   rebalances and migrations under load
# make test-ansible every playbook on six systemd hosts, as root: [OLD_GAMAY=binary] [ARGS="up site"]
# make fuzz         fuzz each parser: [DURATION=600] [SEED=N] [ARGS=csv]
# make test-upgrade rolling upgrade and rollback, and recovery from S3: [OLD_GAMAY=binary] [ARGS="--only NAME"]
# make test-import  gamay import-pinot against a real Pinot
# make test-crate   the tests of one crate: CRATE=cluster-catalog [TESTS=--lib] [ARGS=name]
# make pgo          release binaries with profile-guided optimisation, for the three targets below
# make deb          target/debian/gamay_VERSION.deb: binary, systemd unit, manual pages, completions
# make bench        compare with other engines and the hardware limits; writes target/bench/report.html
# make bench-tpch   TPC-H beside DuckDB and Hyper, gated: [ARGS="--scale 10 --shards 1,2"]
# make bench-generated  the same for generated queries: [SEED=N] [ARGS="--queries 'group-*'"]
# make bench-load   a sorted load of long strings, and how its CPU time grows with the rows
# make bench-reload  query p99 during a reload and a merge
# make bench-rebalance  simulated planning and catalog sizes, then query p99 during a real rebalance
# make bench-stream only Kafka ingestion, beside ClickHouse's Kafka engine
# make figures      measure kernels, footer parsing and latency during slow queries
# make profile      regenerate the PGO profile in perf/profiles (an hour)
# make docs         regenerate cluster/docs/reference/commands.md and errors.md
# make slt          regenerate the sqllogictest files (expected results from DuckDB)

SHELL := /bin/sh
TARGET := $(if $(CARGO_TARGET_DIR),$(CARGO_TARGET_DIR),target)
GAMAY := $(TARGET)/release/gamay
GAMAY_DEV := $(TARGET)/debug/gamay
PGO := $(TARGET)/pgo
VENV := $(TARGET)/python
NODE := $(TARGET)/node
LINT := $(TARGET)/lint
BENCH := $(TARGET)/bench
WEED ?= $(TARGET)/seaweedfs/bin/weed
PROMETHEUS := $(TARGET)/prometheus
CONSOLE := cluster/frontend/console
WITH_NODE := sh $(CONSOLE)/node.sh $(TARGET)/console
CARGO_DEB_VERSION := 3.8.0
CARGO_DEB := $(TARGET)/cargo-deb/$(CARGO_DEB_VERSION)
PROFILE := perf/profiles/$(word 2,$(shell rustc --version 2>/dev/null)).profdata.gz
WITH_PGO := sh perf/with_pgo.sh $(PROFILE) $(PGO)

.PHONY: quickstart build dev pgo deb deb-dev test test-cluster test-crate lint unit compat system bench figures profile docs slt

quickstart: build
	exec $(GAMAY) quickstart $(ARGS)

build: $(CONSOLE)/dist/index.html.gz
	@sh .ci/packages build
	cargo build --release --locked -p cluster --bin gamay

# --workspace selects the same features as `make unit`, so that both share their compiled dependencies.
dev: $(CONSOLE)/dist/index.html.gz
	@sh .ci/packages build
	cargo build --locked --workspace --bin gamay

# The binaries are copied to where cargo-deb and the scripts in perf/ look for them.
pgo: $(CONSOLE)/dist/index.html.gz
	@sh .ci/packages build
	$(WITH_PGO) cargo build --release --locked --workspace --bins
	-@[ ! -e $(PROFILE) ] || python3 perf/make_profile.py --check $(PGO)/release/gamay --out $(PROFILE)
	mkdir -p $(TARGET)/release
	cp --remove-destination $(PGO)/release/gamay $(PGO)/release/gamay-perf $(TARGET)/release

$(CONSOLE)/dist/index.html.gz: $(shell find $(CONSOLE) -name node_modules -prune -o -name dist -prune -o -type f -print)
	-@sh .ci/packages console
	@sh $(CONSOLE)/build.sh $(TARGET)/console

# $(call package,DIR) packages DIR/release/gamay into DIR/debian.
define package
	@sh .ci/packages deb
	rm -rf $1/release/package $1/debian/*.deb
	$1/release/gamay man --out $1/release/package/man
	for shell in bash zsh fish; do $1/release/gamay completions $$shell >$1/release/package/gamay.$$shell || exit 1; done
	CARGO_TARGET_DIR=$(abspath $1) \
	    $(CARGO_DEB)/bin/cargo-deb --package cluster --no-build --locked --compress-type gz --compress-system --fast
endef

deb: pgo $(CARGO_DEB)/bin/cargo-deb
	$(call package,$(TARGET))

# The same package around the development binary, for the system tests.
deb-dev: dev $(CARGO_DEB)/bin/cargo-deb
	mkdir -p $(TARGET)/deb-dev/release
	ln -f $(GAMAY_DEV) $(TARGET)/deb-dev/release/gamay
	$(call package,$(TARGET)/deb-dev)

# Unoptimised, because strip and gzip do its heavy work.
$(CARGO_DEB)/bin/cargo-deb:
	env -u CARGO_TARGET_DIR CARGO_PROFILE_DEV_DEBUG=false \
	    cargo install --debug --quiet --locked --no-default-features --root $(CARGO_DEB) cargo-deb@$(CARGO_DEB_VERSION)

test: lint lint-ansible unit compat system

ANSIBLE := $(abspath $(TARGET))/ansible
# The last commit at the previous feature level.
OLD_COMMIT := b7036e9
OLD_GAMAY ?= $(TARGET)/gamay-$(OLD_COMMIT)
.PHONY: lint-ansible test-ansible
lint-ansible: $(ANSIBLE)/ready dev
	$(ANSIBLE)/bin/python ansible/tests/static.py $(GAMAY_DEV)

test-ansible: $(ANSIBLE)/ready $(VENV)/ready $(OLD_GAMAY) deb-dev
	@sh .ci/packages ansible
	PYTHONPATH=cluster/tests/system $(ANSIBLE)/bin/python ansible/tests/proof.py --gamay $(GAMAY_DEV) --old-gamay $(OLD_GAMAY) \
	    --package $(TARGET)/deb-dev/debian/gamay_*.deb --bench-python $(VENV)/bin/python --cache $(TARGET)/ansible-test $(ARGS)

$(ANSIBLE)/ready: ansible/requirements.txt
	@sh .ci/packages lint
	python3 -m venv $(ANSIBLE)
	$(ANSIBLE)/bin/python -m pip install --quiet --disable-pip-version-check -r $<
	touch $@

# In a target directory of its own, where cargo cannot confuse the crates of the two versions.
$(TARGET)/gamay-$(OLD_COMMIT):
	@sh .ci/packages build
	mkdir -p $@.build
	git archive $(OLD_COMMIT) | tar -x -C $@.build
	cd $@.build && cargo build --locked -p cluster --bin gamay --target-dir target
	strip -o $@ $@.build/target/debug/gamay
	rm -rf $@.build

test-cluster: dev $(WEED)
	@sh .ci/packages cluster
	python3 cluster/tests/system/cluster_faults.py --gamay $(GAMAY_DEV) --weed $(WEED) $(ARGS)

.PHONY: test-upgrade test-import
test-upgrade: dev $(WEED) $(OLD_GAMAY)
	@sh .ci/packages cluster
	python3 cluster/tests/system/upgrade_faults.py --gamay $(GAMAY_DEV) --previous $(OLD_GAMAY) --weed $(WEED) $(ARGS)

test-import: dev $(VENV)/ready
	@sh .ci/packages test && sh .ci/packages cluster
	$(VENV)/bin/python cluster/tests/system/pinot_import.py --gamay $(GAMAY_DEV)

KILLS ?= 100
.PHONY: test-realtime
test-realtime: dev $(VENV)/ready
	@sh .ci/packages test
	cargo test --locked --workspace --lib ten_million_keys -- --ignored --nocapture
	$(VENV)/bin/python cluster/tests/system/realtime_faults.py --gamay $(GAMAY_DEV) --kills $(KILLS) $(ARGS)

.PHONY: test-tasks
test-tasks: dev $(VENV)/ready $(WEED)
	$(VENV)/bin/python cluster/tests/system/minion_tasks.py $(GAMAY_DEV) $(WEED) $(ARGS)

.PHONY: test-fleet
test-fleet: dev $(VENV)/ready
	@sh .ci/packages test
	$(VENV)/bin/python cluster/tests/system/fleet_operations.py --gamay $(GAMAY_DEV) $(ARGS)

$(TARGET)/seaweedfs/bin/weed:
	@command -v micromamba >/dev/null || { echo "gamay: install micromamba, or SeaweedFS and set WEED=/path/to/weed" >&2; exit 1; }
	micromamba create --quiet --yes --prefix $(abspath $(TARGET))/seaweedfs --channel conda-forge seaweedfs

.PHONY: test-memory
test-memory: build
	python3 cluster/tests/system/memory_stress.py --gamay $(GAMAY) --seconds $(or $(DURATION),600) $(ARGS)

.PHONY: fuzz
fuzz:
	@GAMAY_FUZZ_SECONDS=$(or $(DURATION),600) GAMAY_FUZZ_SEED=$(or $(SEED),$$(date +%s)) RUST_TEST_NOCAPTURE=1 \
	    sh .ci/test-crate cluster-fuzz --lib $(ARGS)

test-crate:
	@sh .ci/test-crate "$(CRATE)" "$(TESTS)" $(ARGS)

lint: $(LINT)/ready $(CONSOLE)/dist/index.html.gz
	@sh .ci/packages lint
	$(WITH_NODE) $(LINT)/bin/python .ci/lint/test_lint.py
	$(WITH_NODE) $(LINT)/bin/python .ci/lint/lint.py $(LINTERS)

unit: $(CONSOLE)/dist/index.html.gz
	@sh .ci/packages test
	$(WITH_NODE) sh $(CONSOLE)/test.sh
	cargo test --locked --workspace --no-fail-fast

compat: dev
	python3 cluster/tests/compat/check.py --gamay $(GAMAY_DEV)

system: $(PROMETHEUS)/usr/bin/promtool deb-dev $(VENV)/ready $(NODE)/ready
	@sh .ci/packages test
	$(VENV)/bin/python perf/test_bench.py
	$(VENV)/bin/python perf/test_analytics.py
	$(VENV)/bin/python cluster/tests/system/run.py --gamay $(GAMAY_DEV) --sample-data perf/data/nycflights13 \
	    --node-modules $(NODE) --debian $(TARGET)/deb-dev/debian --only "$(ONLY)"

$(LINT)/ready: .ci/lint/requirements.txt .ci/lint/package.json .ci/lint/eslint.config.mjs
	@sh .ci/packages lint
	python3 -m venv $(LINT)
	$(LINT)/bin/python -m pip install --quiet --disable-pip-version-check -r $<
	cp $^ $(LINT)
	$(WITH_NODE) npm install --prefix $(LINT) --silent --no-audit --no-fund --ignore-scripts
	touch $@

$(VENV)/ready: cluster/tests/system/requirements.txt
	@sh .ci/packages test
	python3 -m venv $(VENV)
	$(VENV)/bin/python -m pip install --quiet --disable-pip-version-check -r $<
	touch $@

# Unpacked, because installing the package would start a service.
$(PROMETHEUS)/usr/bin/promtool:
	mkdir -p $(PROMETHEUS)
	cd $(PROMETHEUS) && { apt-get download -qq prometheus || { apt-get update -qq && apt-get download -qq prometheus; }; }
	cd $(PROMETHEUS) && if dpkg-deb -f prometheus_*.deb Depends Recommends | grep -q promtool; then apt-get download -qq promtool; fi
	cd $(PROMETHEUS) && for package in *.deb; do dpkg-deb -x $$package . && rm $$package || exit 1; done

$(NODE)/ready: cluster/tests/system/package.json
	@sh .ci/packages test
	mkdir -p $(NODE)
	cp $< $(NODE)/package.json
	cd $(NODE) && npm install --silent --no-audit --no-fund --ignore-scripts
	touch $@

bench: pgo $(BENCH)/ready
	@sh .ci/packages bench
	mkdir -p $(BENCH)/runs
	$(BENCH)/bin/python perf/bench.py --target $(PGO)/release --cache $(BENCH)/data --baselines perf/baselines \
	    --out $(BENCH)/runs/$$(date -u +%Y%m%dT%H%M%S).json --html $(BENCH)/report.html --history $(BENCH)/runs $(ARGS)
	$(if $(ARGS),,$(BENCH_LIVE))
	$(if $(ARGS),,$(BENCH_STREAM))

CLICKHOUSE ?= $(BENCH)/clickhouse/usr/sbin/clickhouse-server
BENCH_STREAM = $(BENCH)/bin/python perf/stream_bench.py --gamay $(PGO)/release/gamay --clickhouse $(CLICKHOUSE) --out $(BENCH)/stream.json
.PHONY: bench-stream
bench: $(CLICKHOUSE)
bench-stream: pgo $(BENCH)/ready $(CLICKHOUSE)
	@sh .ci/packages bench
	$(BENCH_STREAM) $(ARGS)

# Unpacked rather than installed, which would start a service. The Kafka engine does not work in chdb.
$(BENCH)/clickhouse/usr/sbin/clickhouse-server:
	@sh .ci/packages bench
	mkdir -p $(BENCH)/clickhouse
	cd $(BENCH)/clickhouse && apt-get download clickhouse-server && dpkg -x clickhouse-server_*.deb .

$(BENCH)/ready: perf/requirements.txt
	@sh .ci/packages test
	python3 -m venv $(BENCH)
	$(BENCH)/bin/python -m pip install --quiet --disable-pip-version-check -r $<
	touch $@

.PHONY: bench-indexes
bench-indexes: build $(BENCH)/ready
	$(BENCH)/bin/python perf/index_speedup.py --gamay $(GAMAY) $(ARGS)

.PHONY: bench-load
bench-load: build $(BENCH)/ready
	$(BENCH)/bin/python perf/sorted_load.py --gamay $(GAMAY) --cache $(BENCH)/data $(ARGS)

.PHONY: bench-reload
bench-reload: build
	python3 perf/reload_latency.py --gamay $(GAMAY) $(ARGS)

.PHONY: bench-rebalance
bench-rebalance: build
	$(GAMAY) simulate rebalance --servers 150 --add-servers 30 --segments 400000
	$(GAMAY) simulate catalog --servers 10000 --zones 12 --tenants 200 --tables 4500 --segments 10000000
	for what in migration verdict; do \
	    $(GAMAY) simulate $$what --servers 14000 --zones 12 --tenants 215 --tables 4500 --segments 450000 || exit 1; done
	python3 perf/rebalance_latency.py --gamay $(GAMAY) $(ARGS)

BENCH_LIVE = $(BENCH)/bin/python perf/live_queries.py --gamay $(PGO)/release/gamay --cache $(BENCH)/data --out $(BENCH)/live.json
.PHONY: bench-live
bench-live: pgo $(BENCH)/ready
	$(BENCH_LIVE) $(ARGS)

BENCH_ANALYTICS = $(BENCH)/bin/python perf/analytics.py --gamay $(PGO)/release/gamay --cache $(BENCH)/data
.PHONY: bench-tpch bench-generated
bench-tpch: pgo $(BENCH)/ready
	$(BENCH_ANALYTICS) tpch --seed $(or $(SEED),0) $(ARGS)

bench-generated: pgo $(BENCH)/ready
	$(BENCH_ANALYTICS) generated --seed $(or $(SEED),$$(date +%s)) $(ARGS)

figures: pgo
	$(WITH_PGO) sh perf/figures.sh

# Runs a small benchmark with instrumented binaries and keeps their branch and call counts.
profile: export RUSTFLAGS := -Cprofile-generate=$(abspath $(TARGET))/profile/build
profile: $(BENCH)/ready $(CONSOLE)/dist/index.html.gz
	[ -n "$$LLVM_PROFDATA" ] || rustup component add llvm-tools
	rm -rf $(TARGET)/profile/counts
	cargo build --release --locked --workspace --bins --target-dir $(TARGET)/profile
	LLVM_PROFILE_FILE=$(abspath $(TARGET))/profile/counts/%m-%p.profraw $(BENCH)/bin/python perf/bench.py \
	    --target $(TARGET)/profile/release --cache $(BENCH)/data --scale 0.3 --peers duckdb --no-limits --runs 5 --load-seconds 1
	$(BENCH)/bin/python perf/make_profile.py --counts $(TARGET)/profile/counts --out $(PROFILE)

docs: dev
	env -u GAMAY_BROKER -u GAMAY_CONTROLLER $(GAMAY_DEV) reference --out cluster/docs/reference

slt:
	python3 cluster/tests/slt/make.py
