# make quickstart   build, start one node with sample data, run three queries, keep serving; GAMAY=PATH skips the build
# make build        target/release/gamay (honours CARGO_TARGET_DIR)
# make dist         target/dist: a Debian package, an RPM, a tarball and checksums, with profile-guided optimisation
# make dev          target/debug/gamay: incremental, with debug assertions
# make opt          target/opt/gamay and gamay-perf: optimised and incremental, for long tests and benchmarks
# make test         everything that CI runs
# make release-check   every long test, on the packaged binary
#
# cluster/docs/internals/development.md describes the other targets.

SHELL := /bin/sh
TARGET := $(if $(CARGO_TARGET_DIR),$(CARGO_TARGET_DIR),target)
# Long tests and benchmarks run on this build: opt, or pgo for the one that is packaged.
BUILD := opt
GAMAY := $(TARGET)/$(BUILD)/gamay
GAMAY_DEV := $(TARGET)/debug/gamay
# GAMAY=PATH replaces the build.
GIVEN := $(filter command,$(origin GAMAY))
OPTIMISED := $(if $(GIVEN),,$(BUILD))
# The binary of `make compat` and `make system`.
TESTED := $(if $(GIVEN),$(GAMAY),$(GAMAY_DEV))
# The last release. Its build is kept outside the checkout, because it takes long.
RELEASE := 26a625b
RELEASES := $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/gamay/releases
OLD_GAMAY ?= $(RELEASES)/gamay-$(RELEASE)
PGO := $(TARGET)/pgo
ANSIBLE := $(abspath $(TARGET))/ansible
VENV := $(TARGET)/python
NODE := $(TARGET)/node
LINT := $(TARGET)/lint
BENCH := $(TARGET)/bench
WEED ?= $(TARGET)/seaweedfs/bin/weed
PROMETHEUS := $(TARGET)/prometheus
TESTS_PATH := PYTHONPATH=cluster/tests:perf
CONSOLE := cluster/frontend/console
CARGO_DEB_VERSION := 3.8.0
CARGO_DEB := $(TARGET)/cargo-deb/$(CARGO_DEB_VERSION)
PROFILE := perf/profiles/$(word 2,$(shell rustc --version 2>/dev/null)).profdata.gz
WITH_PGO := sh perf/with_pgo.sh $(PROFILE) $(PGO)

.PHONY: quickstart build dev opt pgo released deb deb-dev dist bench figures profile docs slt
.PHONY: test test-tools test-cluster test-crate test-api lint deny compat
.PHONY: unit-build unit unit-crates unit-cluster unit-exclusive system system-parallel system-exclusive

quickstart: $(if $(GIVEN),,build)
	exec $(if $(GIVEN),$(GAMAY),$(TARGET)/release/gamay) quickstart $(ARGS)

# --workspace selects the same features in every build, so that builds share their compiled dependencies.
RELEASE_BUILD := cargo build --release --locked --workspace
build: $(CONSOLE)/dist/index.html.gz
	@sh .ci/packages build
	$(RELEASE_BUILD) --bin gamay $(CARGO_ARGS)

dev: $(CONSOLE)/dist/index.html.gz
	@sh .ci/packages build
	cargo build --locked --workspace --bin gamay

# $(call keep,DIR) copies the binaries to DIR, because every release build writes the same files.
keep = mkdir -p $1 && cp --remove-destination $(addprefix $(TARGET)/release/,gamay gamay-perf gamay-hollow) $1

# These settings reach only the workspace's crates: Cargo.toml fixes those of the dependencies.
opt: $(CONSOLE)/dist/index.html.gz
	@sh .ci/packages build
	CARGO_PROFILE_RELEASE_INCREMENTAL=true CARGO_PROFILE_RELEASE_CODEGEN_UNITS=256 $(RELEASE_BUILD) --bins $(CARGO_ARGS)
	$(call keep,$(TARGET)/opt)

pgo: $(CONSOLE)/dist/index.html.gz
	@sh .ci/packages build
	$(WITH_PGO) $(RELEASE_BUILD) --bins $(CARGO_ARGS)
	$(call keep,$(PGO))
	-@[ ! -e $(PROFILE) ] || python3 perf/make_profile.py --check $(PGO)/gamay --out $(PROFILE)

released: $(RELEASES)/gamay-$(RELEASE)

# With this checkout's compiler settings, so that most dependencies are compiled once for both versions.
# Cargo caches a workspace's crates separately for each wrapper, which keeps it from confusing the two.
# The build script lets it start on the Ansible tests' hosts, whose C++ library can be older than the compiler's.
$(RELEASES)/gamay-$(RELEASE):
	@sh .ci/packages build
	mkdir -p $@.build
	git archive $(RELEASE) | tar -x --touch -C $@.build
	cp -r --parents rust-toolchain.toml .cargo cluster/build.rs cluster/package/glibc_compat.c $@.build
	cd $@.build && cargo add --package cluster --build cc@1
	sed -i '/^\[profile/,$$d' $@.build/Cargo.toml && sed -n '/^\[profile/,$$p' Cargo.toml >>$@.build/Cargo.toml
	env -u CARGO_TARGET_DIR -u MAKEFLAGS make -C $@.build cluster/console/dist/index.html.gz
	cd $@.build && CARGO_TARGET_DIR=target CARGO_BUILD_BUILD_DIR=$(abspath $(TARGET)) RUSTC_WORKSPACE_WRAPPER=nice \
	    $(RELEASE_BUILD) --bin gamay $(CARGO_ARGS)
	mv $@.build/target/release/gamay $@
	rm -rf $@.build

$(CONSOLE)/dist/index.html.gz: $(shell find $(CONSOLE) -name node_modules -prune -o -name dist -prune -o -type f -print)
	@sh $(CONSOLE)/build.sh

# $(call package,BINARY,DIR) writes a package of BINARY to DIR/debian. cargo-deb looks for its files in DIR/release.
# Two more arguments are options of cargo-deb, and the emulator that runs BINARY.
# LD_LIBRARY_PATH shows dpkg-shlibdeps the system's libraries first: those of a separately installed GCC belong to no package.
define package
	@sh .ci/packages deb
	rm -rf $2/release $2/debian/*.deb
	mkdir -p $2/release
	cp $1 $2/release/gamay
	$4 $1 man --out $2/release/package/man
	for shell in bash zsh fish; do $4 $1 completions $$shell >$2/release/package/gamay.$$shell || exit 1; done
	python3 cluster/package/notices.py >$2/release/package/third-party-notices
	CARGO_TARGET_DIR=$(abspath $2) LD_LIBRARY_PATH=/usr/lib/$$(dpkg-architecture --query DEB_HOST_MULTIARCH) \
	    $(CARGO_DEB)/bin/cargo-deb --package cluster --no-build --locked --compress-type gz --compress-system $3
	@dpkg-deb --field $2/debian/gamay_*.deb Depends | grep -q libc6 || \
	    { echo "gamay: the package names no dependencies, because dpkg-shlibdeps failed: see the warning above" >&2; exit 1; }
endef

# Fails before the long build, not after it.
.PHONY: deb-ready
deb-ready: $(CONSOLE)/dist/index.html.gz
	@sh .ci/packages deb
	@[ -e $< ] || { echo "gamay: a package needs the web console: install Node.js 26" >&2; exit 1; }

# Only Debian 12 and Ubuntu 22.04 have libraries old enough for packages that fit all supported systems.
export PORTABLE ?= $(if $(filter 2.35 2.36,$(shell getconf GNU_LIBC_VERSION)),yes,no)
NOT_PORTABLE := gamay: this package fits only hosts with this system or a later release; build on Debian 12 for others and for an RPM
check_libraries = $(if $(filter no,$(PORTABLE)),@echo "$(NOT_PORTABLE)" >&2,python3 cluster/package/check_libraries.py $1/debian/gamay_*.deb)

deb: deb-ready $(CARGO_DEB)/bin/cargo-deb pgo
	$(call package,$(PGO)/gamay,$(PGO)/package)
	$(call check_libraries,$(PGO)/package)
	rm -rf $(TARGET)/debian && mkdir -p $(TARGET)/debian && cp $(PGO)/package/debian/*.deb $(TARGET)/debian

.PHONY: rpm-ready
rpm-ready:
	$(if $(filter no,$(PORTABLE)),,@sh .ci/packages rpm)

dist: rpm-ready deb
	sh cluster/package/dist.sh $(TARGET)/debian/gamay_*.deb $(TARGET)/dist

PACKAGED := $(abspath $(TARGET))/packaged
.PHONY: packaged release-check release-bench
packaged: dist
	rm -rf $(PACKAGED) && mkdir $(PACKAGED)
	cp $(PGO)/gamay-perf $(PGO)/gamay-hollow $(PACKAGED)
	dpkg-deb --fsys-tarfile $(TARGET)/dist/gamay_*.deb | tar -x -C $(PACKAGED) --strip-components=3 ./usr/bin/gamay
	cd $(PACKAGED) && sha256sum gamay

# STEPS selects by name or pattern.
release-check release-bench:
	$(if $(GIVEN),$(error $@ builds the package that it runs: leave out GAMAY))
	@set -f; exec python3 .ci/release/run.py --steps .ci/release/$(if $(filter %check,$@),tests,benchmarks).toml \
	    --gamay $(PACKAGED)/gamay --out $(TARGET)/release-check $(ARGS) $(STEPS)

ARM := $(abspath $(TARGET))/arm64
ARM_TRIPLE := aarch64-unknown-linux-gnu
WITH_ARM := sh cluster/package/arm64.sh $(ARM)
.PHONY: dist-arm64 test-arm test-packages
dist-arm64: rpm-ready deb-ready $(CARGO_DEB)/bin/cargo-deb
	@sh .ci/packages cross
	$(if $(GIVEN),,$(WITH_ARM) $(RELEASE_BUILD) --bin gamay)
	rm -rf $(ARM)/package && mkdir -p $(ARM)/package/$(ARM_TRIPLE) && ln -s ../release $(ARM)/package/$(ARM_TRIPLE)
	aarch64-linux-gnu-strip -o $(ARM)/gamay $(if $(GIVEN),$(GAMAY),$(ARM)/target/$(ARM_TRIPLE)/release/gamay)
	$(call package,$(ARM)/gamay,$(ARM)/package,--target $(ARM_TRIPLE) --variant cross --no-strip,$(WITH_ARM) qemu-aarch64)
	python3 cluster/package/check_libraries.py $(ARM)/package/debian/gamay_*.deb
	sh cluster/package/dist.sh $(ARM)/package/debian/gamay_*.deb $(TARGET)/dist-arm64

# QUICK=1 builds with little optimisation. GAMAY is the x86-64 build that exchanges data with the arm64 one.
test-arm: $(VENV)/ready $(if $(GIVEN),,$(if $(QUICK),dev,$(BUILD)))
	@sh .ci/packages cross && sh .ci/packages arm
	$(TESTS_PATH) $(WITH_ARM) $(VENV)/bin/python -m arm --cache $(ARM) $(if $(QUICK),--quick) \
	    --gamay $(if $(GIVEN),$(GAMAY),$(if $(QUICK),$(GAMAY_DEV),$(GAMAY))) $(ARGS)

test-packages: $(OPTIMISED) $(VENV)/ready $(CARGO_DEB)/bin/cargo-deb
	@sh .ci/packages test
	$(call package,$(GAMAY),$(TARGET)/deb-systems,--fast)
	$(call check_libraries,$(TARGET)/deb-systems)
	$(TESTS_PATH) $(VENV)/bin/python -m system.packaging.other_systems $(TARGET)/deb-systems/debian/gamay_*.deb $(ARGS)

# The same package around the development binary, for the system tests.
deb-dev: $(if $(GIVEN),,dev) $(CARGO_DEB)/bin/cargo-deb
	$(call package,$(TESTED),$(TARGET)/deb-dev,--fast)

# Unoptimised, because strip and gzip do its heavy work.
$(CARGO_DEB)/bin/cargo-deb:
	env -u CARGO_TARGET_DIR CARGO_PROFILE_DEV_DEBUG=false \
	    cargo install --debug --quiet --locked --no-default-features --root $(CARGO_DEB) cargo-deb@$(CARGO_DEB_VERSION)

# Each quoted group is one step, whose targets run side by side.
test: $(CONSOLE)/dist/index.html.gz
	@sh .ci/packages test && sh .ci/packages deb
	@python3 .ci/stages.py $(TARGET)/test-logs \
	    "unit-build test-tools" "unit-crates deb-dev lint lint-ansible compat" "unit-cluster system-parallel" \
	    unit-exclusive system-exclusive

# $(call venv,PYTHON,DIR) also replaces an environment of another Python version, whose interpreter venv would keep.
venv = [ "$$($2/bin/python --version 2>&1)" = "$$($1 --version)" ] || rm -rf $2/bin $2/lib; $1 -m venv $2

test-tools: $(LINT)/ready $(ANSIBLE)/ready $(VENV)/ready $(NODE)/ready $(PROMETHEUS)/usr/bin/promtool $(CARGO_DEB)/bin/cargo-deb

.PHONY: lint-ansible test-ansible
lint-ansible: $(ANSIBLE)/ready dev
	$(ANSIBLE)/bin/python ansible/tests/unit
	$(ANSIBLE)/bin/python ansible/tests/static.py $(GAMAY_DEV)

test-ansible: $(ANSIBLE)/ready $(VENV)/ready $(OLD_GAMAY) $(OPTIMISED) $(CARGO_DEB)/bin/cargo-deb
	@sh .ci/packages ansible
	$(ANSIBLE)/bin/python ansible/tests/unit
	$(call package,$(GAMAY),$(TARGET)/deb-opt,--fast)
	$(TESTS_PATH) $(ANSIBLE)/bin/python ansible/tests/proof.py --gamay $(GAMAY) --old-gamay $(OLD_GAMAY) \
	    --package $(TARGET)/deb-opt/debian/gamay_*.deb --bench-python $(VENV)/bin/python --cache $(TARGET)/ansible-test $(ARGS)

.PHONY: test-numa
test-numa: $(ANSIBLE)/ready $(OPTIMISED)
	@sh .ci/packages numa
	$(TESTS_PATH) $(ANSIBLE)/bin/python -m numa --gamay $(GAMAY) --cache $(TARGET)/numa

$(ANSIBLE)/ready: ansible/requirements.txt .python-version
	@sh .ci/packages lint
	$(call venv,python3,$(ANSIBLE))
	$(ANSIBLE)/bin/python -m pip install --quiet --disable-pip-version-check -r $<
	touch $@

test-cluster: $(OPTIMISED) $(WEED)
	@sh .ci/packages cluster
	$(TESTS_PATH) python3 -m system.cluster.cluster_faults --gamay $(GAMAY) --weed $(WEED) $(ARGS)

.PHONY: soak test-faults
test-faults: $(OPTIMISED) $(VENV)/ready
	@sh .ci/packages test && sh .ci/packages cluster
	$(TESTS_PATH) $(VENV)/bin/python -m soak --gamay $(GAMAY) --out $(TARGET)/soak --scenarios $(ARGS)

soak: $(OPTIMISED) $(WEED) $(VENV)/ready
	@sh .ci/packages test && sh .ci/packages cluster
	$(TESTS_PATH) $(VENV)/bin/python -m soak --gamay $(GAMAY) --weed $(WEED) --out $(TARGET)/soak \
	    $(addprefix --seed=,$(SEED)) $(addprefix --seconds=,$(DURATION)) $(ARGS)

.PHONY: test-upgrade test-import
test-upgrade: $(OPTIMISED) $(WEED) $(OLD_GAMAY)
	@sh .ci/packages cluster
	$(TESTS_PATH) python3 -m system.fleet.upgrade_faults --gamay $(GAMAY) --previous $(OLD_GAMAY) --weed $(WEED) $(ARGS)

test-import: $(OPTIMISED) $(VENV)/ready
	@sh .ci/packages test && sh .ci/packages cluster
	$(TESTS_PATH) $(VENV)/bin/python -m system.fleet.pinot_import --gamay $(GAMAY)
	$(TESTS_PATH) $(VENV)/bin/python -m system.fleet.pinot_migration --gamay $(GAMAY) $(addprefix --seed=,$(SEED)) $(ARGS)

PINOT_SEGMENTS := $(abspath $(TARGET))/pinot-segments
.PHONY: test-pinot-segments
test-pinot-segments: $(OPTIMISED) $(VENV)/ready
	@sh .ci/packages test
	rm -rf $(PINOT_SEGMENTS)
	$(TESTS_PATH) $(VENV)/bin/python -m pinot_segments $(PINOT_SEGMENTS) --seed $(or $(SEED),$$(date +%s))
	$(TESTS_PATH) $(VENV)/bin/python -m system.files.pinot_segment_loads --gamay $(GAMAY) $(PINOT_SEGMENTS)

TRINO ?= $(TARGET)/trino
.PHONY: test-trino
test-trino: $(TRINO)/bin/trino-server $(OPTIMISED) $(VENV)/ready
	@sh .ci/packages test
	$(TESTS_PATH) $(VENV)/bin/python -m trino --gamay $(GAMAY) --trino $(TRINO)

$(TARGET)/trino/bin/trino-server:
	@command -v micromamba >/dev/null || { echo "gamay: install micromamba, or conda-forge's trino-server and set TRINO=PREFIX" >&2; exit 1; }
	micromamba create --quiet --yes --prefix $(abspath $(TARGET))/trino --channel conda-forge trino-server=434

KILLS ?= 100
.PHONY: test-realtime
test-realtime: $(OPTIMISED) $(VENV)/ready
	@sh .ci/packages test
	cargo test --locked --workspace --lib ten_million_keys -- --ignored --nocapture
	$(TESTS_PATH) $(VENV)/bin/python -m system.streams.kafka_truncation --gamay $(GAMAY)
	$(TESTS_PATH) $(VENV)/bin/python -m system.streams.realtime_faults --gamay $(GAMAY) --kills $(KILLS) $(ARGS)

.PHONY: test-tasks
test-tasks: $(OPTIMISED) $(VENV)/ready $(WEED)
	$(TESTS_PATH) $(VENV)/bin/python -m system.files.minion_tasks $(GAMAY) $(WEED) $(ARGS)

AZURITE_VERSION := 3.38.0
AZURITE := $(TARGET)/azurite/$(AZURITE_VERSION)
.PHONY: test-cloud-storage
test-cloud-storage: $(OPTIMISED) $(VENV)/ready $(AZURITE)/ready
	@sh .ci/packages test
	$(TESTS_PATH) $(VENV)/bin/python -m cloud_storage --gamay $(GAMAY) --azurite $(AZURITE)/node_modules/.bin/azurite-blob

$(AZURITE)/ready:
	@sh .ci/packages test
	mkdir -p $(AZURITE)
	npm install --prefix $(AZURITE) --silent --no-audit --no-fund --ignore-scripts azurite@$(AZURITE_VERSION)
	touch $@

.PHONY: test-fleet
test-fleet: $(OPTIMISED) $(VENV)/ready
	@sh .ci/packages test
	$(TESTS_PATH) $(VENV)/bin/python -m system.fleet.fleet_operations --gamay $(GAMAY) $(ARGS)

.PHONY: test-hollow
test-hollow: $(OPTIMISED)
	@sh .ci/packages cluster
	$(TESTS_PATH) python3 -m system.fleet.hollow_fleet --gamay $(GAMAY) --hollow $(dir $(GAMAY))gamay-hollow $(ARGS)

KUBERNETES ?= $(TARGET)/kubernetes/bin
.PHONY: test-kubernetes
test-kubernetes: $(KUBERNETES)/kube-apiserver $(OPTIMISED)
	@sh .ci/packages kubernetes
	$(TESTS_PATH) python3 -m kubernetes --gamay $(GAMAY) --tools $(KUBERNETES) $(ARGS)

$(TARGET)/kubernetes/bin/kube-apiserver:
	@command -v micromamba >/dev/null || { echo "gamay: install micromamba, or Kubernetes, etcd and Helm 4 and set KUBERNETES=DIR" >&2; exit 1; }
	micromamba create --quiet --yes --prefix $(abspath $(TARGET))/kubernetes --channel conda-forge \
	    kubernetes-server=1.34 kubernetes-client=1.34 kubernetes-helm=4.2 etcd=3.4

$(TARGET)/seaweedfs/bin/weed:
	@command -v micromamba >/dev/null || { echo "gamay: install micromamba, or SeaweedFS and set WEED=/path/to/weed" >&2; exit 1; }
	micromamba create --quiet --yes --prefix $(abspath $(TARGET))/seaweedfs --channel conda-forge seaweedfs

.PHONY: test-slt test-sql test-bi-tools
test-slt: unit-build
	GAMAY_SLT_ALL=1 cargo test --locked --no-fail-fast -p cluster -p perf --test it --test cluster -- slt:: sqllogictest

# Six generators, for DURATION seconds each.
test-sql: $(OPTIMISED) $(VENV)/ready
	@sh .ci/packages test
	for generator in postgres subqueries joins operators dates scans; do $(TESTS_PATH) $(VENV)/bin/python -m system.query.random_$$generator \
	    --gamay $(GAMAY) --seconds $(or $(DURATION),400) $(addprefix --seed=,$(SEED)) || failed=1; done; exit $${failed:-0}

# Each client has an environment of its own, because they need different versions of the same libraries.
BI_TOOLS := $(TARGET)/bi-tools
test-bi-tools: $(OPTIMISED) $(VENV)/ready $(BI_TOOLS)/superset/ready $(BI_TOOLS)/ibis/ready
	@sh .ci/packages test
	$(TESTS_PATH) $(VENV)/bin/python -m bi_tools.compare --gamay $(GAMAY) --environments $(BI_TOOLS) $(ARGS)

# Superset needs a NumPy that has no build for Python 3.14.
SUPERSET_PYTHON ?= $(BI_TOOLS)/python/bin/python3.12
$(BI_TOOLS)/superset/ready: | $(SUPERSET_PYTHON)
$(BI_TOOLS)/python/bin/python3.12:
	@command -v micromamba >/dev/null || { echo "gamay: install micromamba, or Python 3.12 and set SUPERSET_PYTHON=PATH" >&2; exit 1; }
	micromamba create --quiet --yes --prefix $(abspath $(BI_TOOLS))/python --channel conda-forge python=3.12

$(BI_TOOLS)/%/ready: cluster/tests/bi_tools/requirements-%.txt .python-version
	@sh .ci/packages python
	$(call venv,$(if $(filter superset,$*),$(SUPERSET_PYTHON),python3),$(@D))
	$(@D)/bin/python -m pip install --quiet --disable-pip-version-check -r $<
	touch $@

.PHONY: test-memory
test-memory: $(OPTIMISED)
	$(TESTS_PATH) python3 -m system.query.memory_stress --gamay $(GAMAY) --seconds $(or $(DURATION),600) $(ARGS)

.PHONY: fuzz
fuzz:
	@GAMAY_FUZZ_SECONDS=$(or $(DURATION),600) GAMAY_FUZZ_SEED=$(or $(SEED),$$(date +%s)) RUST_TEST_NOCAPTURE=1 \
	    sh .ci/test-crate cluster-fuzz --lib $(ARGS)

test-crate:
	@sh .ci/packages build
	@sh .ci/test-crate "$(CRATE)" "$(TESTS)" $(ARGS)

lint: $(LINT)/ready $(CONSOLE)/dist/index.html.gz
	@sh .ci/packages lint
	$(LINT)/bin/python .ci/lint/test_lint.py
	$(LINT)/bin/python .ci/lint/lint.py $(LINTERS)

DENY ?= $(TARGET)/cargo-deny/bin/cargo-deny
deny: $(DENY)
	$(DENY) --locked check $(ARGS)

$(TARGET)/cargo-deny/bin/cargo-deny:
	@command -v micromamba >/dev/null || { echo "gamay: install micromamba, or cargo-deny and set DENY=/path/to/cargo-deny" >&2; exit 1; }
	micromamba create --quiet --yes --prefix $(abspath $(TARGET))/cargo-deny --channel conda-forge cargo-deny

# --tests leaves out the examples, which clippy checks without linking them.
CARGO_TEST := cargo test --locked --workspace --no-fail-fast
# These bound a measured time, so they need an otherwise idle machine.
EXCLUSIVE_TESTS := every_kernel_is_measured_in_both_places cores_read_all_rounds_at_a_believable_speed
unit-build: $(CONSOLE)/dist/index.html.gz
	@sh .ci/packages test
	$(CARGO_TEST) --tests --no-run

# Test binaries report times only with this variable. Setting it for cargo too would rebuild every dependency.
TIMED := --config 'target."cfg(all())".runner="env RUSTC_BOOTSTRAP=1"' -- \
    -Zunstable-options --report-time $(addprefix --skip=,$(EXCLUSIVE_TESTS))
unit: unit-crates unit-cluster

unit-crates: unit-build
	sh $(CONSOLE)/test.sh
	$(CARGO_TEST) --exclude cluster --tests $(TIMED)
	$(CARGO_TEST) --doc

# These start nodes and often wait, like the system tests. `perf` is selected for its features: see .ci/test-crate.
# One at a time, because the low-priority threads of one test's node would starve beside another test in its session.
unit-cluster: unit-build
	cargo test --locked --no-fail-fast -p cluster -p perf --lib --bin gamay --test '*' $(TIMED) --test-threads=1

unit-exclusive: unit-build
	$(CARGO_TEST) --tests -- --test-threads=1 $(EXCLUSIVE_TESTS)

test-api: $(CONSOLE)/dist/index.html.gz
	@sh .ci/packages build
	python3 cluster/tests/api/check.py $(RELEASE)

compat: $(if $(GIVEN),,dev)
	$(TESTS_PATH) python3 cluster/tests/compat/check.py --gamay $(TESTED)

.PHONY: fixture
fixture: $(if $(NAME),$(OPTIMISED) $(VENV)/ready)
	$(if $(NAME),,$(error name the new folder, as in `make fixture NAME=format-3`))
	@sh .ci/packages test
	$(TESTS_PATH) $(VENV)/bin/python -m compat.record --gamay $(GAMAY) $(NAME)

WORKERS ?= 3
PYTHON_TESTS := cluster/tests/system perf/test_bench.py perf/test_analytics.py
PYTEST = $(VENV)/bin/python -m pytest --config-file=cluster/tests/pytest.ini --rootdir=. $(PYTHON_TESTS) \
    --gamay=$(TESTED) --sample-data=perf/data/nycflights13 \
    --node-modules=$(NODE) --debian=$(TARGET)/deb-dev/debian
system system-parallel system-exclusive: $(PROMETHEUS)/usr/bin/promtool deb-dev $(VENV)/ready $(NODE)/ready
system:
	$(if $(ONLY),$(PYTEST) -k "$(ONLY)",$(MAKE) --assume-old=deb-dev --keep-going system-parallel system-exclusive)

system-parallel:
	$(PYTEST) -n $(WORKERS) -m "not exclusive"

# The tests that need an otherwise idle machine.
system-exclusive:
	$(if $(GIVEN),,cargo build --locked --workspace --bin gamay-hollow)
	$(PYTEST) -m exclusive

$(LINT)/ready: .ci/lint/requirements.txt .ci/lint/package.json .ci/lint/eslint.config.mjs .python-version
	@sh .ci/packages lint
	$(call venv,python3,$(LINT))
	$(LINT)/bin/python -m pip install --quiet --disable-pip-version-check -r $<
	cp $^ $(LINT)
	npm install --prefix $(LINT) --silent --no-audit --no-fund --ignore-scripts
	touch $@

$(VENV)/ready: cluster/tests/system/requirements.txt .python-version
	@sh .ci/packages test
	$(call venv,python3,$(VENV))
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

BINARIES = $(if $(filter gamay,$(notdir $(GAMAY))),$(dir $(GAMAY)),$(error GAMAY must be a file named gamay, with gamay-perf beside it))
# The baselines were recorded with the packaged build, so only BUILD=pgo is gated against them.
bench: $(OPTIMISED) $(BENCH)/ready
	@sh .ci/packages bench
	mkdir -p $(BENCH)/runs
	$(BENCH)/bin/python perf/bench.py --target $(BINARIES) --cache $(BENCH)/data $(if $(filter pgo,$(BUILD)),--baselines perf/baselines) \
	    --out $(BENCH)/runs/$$(date -u +%Y%m%dT%H%M%S).json --html $(BENCH)/report.html --history $(BENCH)/runs $(ARGS)

CLICKHOUSE ?= $(BENCH)/clickhouse/usr/sbin/clickhouse-server
.PHONY: bench-stream
bench-stream: $(OPTIMISED) $(BENCH)/ready $(CLICKHOUSE)
	@sh .ci/packages bench
	$(BENCH)/bin/python perf/stream_bench.py --gamay $(GAMAY) --clickhouse $(CLICKHOUSE) --out $(BENCH)/stream.json $(ARGS)

# Unpacked rather than installed, which would start a service. The Kafka engine does not work in chdb.
$(BENCH)/clickhouse/usr/sbin/clickhouse-server:
	@sh .ci/packages bench
	mkdir -p $(BENCH)/clickhouse
	cd $(BENCH)/clickhouse && apt-get download clickhouse-server && dpkg -x clickhouse-server_*.deb .

$(BENCH)/ready: perf/requirements.txt .python-version
	@sh .ci/packages python
	$(call venv,python3,$(BENCH))
	$(BENCH)/bin/python -m pip install --quiet --disable-pip-version-check -r $<
	touch $@

.PHONY: bench-indexes
bench-indexes: $(OPTIMISED) $(BENCH)/ready
	$(BENCH)/bin/python perf/index_speedup.py --gamay $(GAMAY) $(ARGS)

.PHONY: bench-index-choice
bench-index-choice: $(OPTIMISED) $(BENCH)/ready
	$(BENCH)/bin/python perf/index_choice.py --target $(BINARIES) $(ARGS)

.PHONY: bench-cluster bench-quic
bench-cluster: $(OPTIMISED) $(BENCH)/ready
	$(BENCH)/bin/python perf/cluster_cost.py --gamay $(GAMAY) --cache $(BENCH)/data $(ARGS)

bench-quic: $(OPTIMISED)
	$(BINARIES)gamay-perf quic-vs-https $(GAMAY) $(ARGS)

.PHONY: bench-tune
bench-tune: $(OPTIMISED)
	mkdir -p $(BENCH)
	$(GAMAY) profile tune --dir $(BENCH) --dry-run $(ARGS)

.PHONY: bench-cold
bench-cold: $(OPTIMISED) $(BENCH)/ready
	$(BENCH)/bin/python perf/cold.py --gamay $(GAMAY) --cache $(BENCH)/data --profile dedicated $(ARGS)

.PHONY: bench-load
bench-load: $(OPTIMISED) $(BENCH)/ready
	$(BENCH)/bin/python perf/sorted_load.py --gamay $(GAMAY) --cache $(BENCH)/data $(ARGS)

.PHONY: bench-import
bench-import: $(OPTIMISED) $(VENV)/ready
	@sh .ci/packages test && sh .ci/packages cluster
	$(TESTS_PATH) $(VENV)/bin/python perf/import_speed.py --gamay $(GAMAY) --cache $(BENCH)/data $(ARGS)

.PHONY: bench-reload
bench-reload: $(OPTIMISED)
	python3 perf/reload_latency.py --gamay $(GAMAY) $(ARGS)

.PHONY: bench-simulations bench-rebalance
bench-simulations: $(OPTIMISED)
	$(GAMAY) simulate rebalance --servers 150 --add-servers 30 --segments 400000
	$(GAMAY) simulate catalog --servers 10000 --zones 12 --tenants 200 --tables 4500 --segments 10000000
	for what in migration verdict; do \
	    $(GAMAY) simulate $$what --servers 14000 --zones 12 --tenants 215 --tables 4500 --segments 450000 || exit 1; done

bench-rebalance: $(OPTIMISED)
	python3 perf/rebalance_latency.py --gamay $(GAMAY) $(ARGS)

.PHONY: bench-live
bench-live: $(OPTIMISED) $(BENCH)/ready
	$(BENCH)/bin/python perf/live_queries.py --gamay $(GAMAY) --cache $(BENCH)/data --out $(BENCH)/live.json $(ARGS)

.PHONY: bench-serving
bench-serving: $(OPTIMISED) $(BENCH)/ready
	$(BENCH)/bin/python perf/serving.py --gamay $(GAMAY) --seed $(or $(SEED),$$(date +%s)) $(ARGS)

.PHONY: bench-tenants
bench-tenants: $(OPTIMISED) $(BENCH)/ready
	$(BENCH)/bin/python perf/tenants.py --gamay $(GAMAY) $(ARGS)

.PHONY: bench-applications
bench-applications: $(OPTIMISED) $(BENCH)/ready
	$(BENCH)/bin/python perf/applications.py --gamay $(GAMAY) --cache $(BENCH)/data --seed $(or $(SEED),$$(date +%s)) $(ARGS)

BENCH_ANALYTICS = $(BENCH)/bin/python perf/analytics.py --gamay $(GAMAY) --cache $(BENCH)/data
.PHONY: bench-http bench-tpch bench-generated
bench-http: $(OPTIMISED) $(BENCH)/ready
	for suite in $(or $(SUITES),hits ssb events); do $(BENCH_ANALYTICS) $$suite --no-hyper $(ARGS) || exit 1; done

bench-tpch: $(OPTIMISED) $(BENCH)/ready
	$(BENCH_ANALYTICS) tpch --seed $(or $(SEED),0) $(ARGS)

bench-generated: $(OPTIMISED) $(BENCH)/ready
	$(BENCH_ANALYTICS) generated --seed $(or $(SEED),$$(date +%s)) $(ARGS)

figures: $(OPTIMISED) $(BENCH)/ready
	$(BINARIES)gamay-perf limits --widths
	$(BENCH)/bin/python perf/slow_queries.py --gamay $(GAMAY) --cache $(BENCH)/data $(ARGS)

# Deletes the generated data and the other engines' copies of it.
.PHONY: bench-clean
bench-clean:
	rm -rf $(BENCH)/data

INSTRUMENTED := $(TARGET)/profile
.PHONY: profile-build profile-train
profile: $(BENCH)/ready $(if $(GIVEN),,profile-build)
	$(MAKE) profile-train

profile-build: $(CONSOLE)/dist/index.html.gz
	@sh .ci/packages build
	python3 perf/make_profile.py --check-tool --out $(PROFILE)
	sh perf/with_pgo.sh --record $(INSTRUMENTED) $(RELEASE_BUILD) --bins $(CARGO_ARGS)
	$(call keep,$(INSTRUMENTED))
	rm -rf $(INSTRUMENTED)/counts $(addprefix $(TARGET)/release/,gamay gamay-perf gamay-hollow)

profile-train: $(BENCH)/ready
	@sh .ci/packages test
	$(BENCH)/bin/python perf/train_profile.py --binaries $(if $(GIVEN),$(BINARIES),$(INSTRUMENTED)) \
	    --cache $(BENCH)/data --counts $(INSTRUMENTED)/counts --out $(PROFILE) $(ARGS)

docs: dev
	env -u GAMAY_BROKER -u GAMAY_CONTROLLER $(GAMAY_DEV) reference --out cluster/docs/reference

slt:
	python3 cluster/tests/slt/make.py
