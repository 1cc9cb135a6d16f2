# `make help` lists the targets. Build output and downloads are kept outside the checkout, in
# PLATBOOK_CACHE (default ~/.cache/platbook), and are shared between clones.

SHELL := /bin/bash
.SHELLFLAGS := -eu -o pipefail -c
.DEFAULT_GOAL := help

export PLATBOOK_CACHE ?= $(HOME)/.cache/platbook
export CARGO_TARGET_DIR ?= $(PLATBOOK_CACHE)/target
export ROCKSDB_STATIC := 1
export PLATBOOK_PYTHON ?= $(PLATBOOK_CACHE)/venv/bin/python
export PLATBOOK_BROWSER_TOOLS ?= $(PLATBOOK_CACHE)/browser
export PATH := $(PLATBOOK_CACHE)/bin:$(PATH)
# The commit that `platbook version`, the package and the image tag report.
export PLATBOOK_COMMIT := $(shell git describe --always --abbrev=8 --exclude='*' --dirty=.dirty 2>/dev/null)
# Development builds compile the workspace with clippy, so that linting needs no pass of its own.
# Lints are warnings here, which cannot break the demo; `make test` fails on any warning.
export RUSTC_WORKSPACE_WRAPPER := clippy-driver
export CLIPPY_ARGS := --cap-lints=warn
export CLIPPY_CONF_DIR := $(PLATBOOK_CACHE)/clippy

# These targets build optimised programs. They omit clippy, which disables some optimisations.
OPTIMISED := build-dist build-bench bench-paired sim fuzz
$(OPTIMISED): export RUSTC_WORKSPACE_WRAPPER :=
$(OPTIMISED): export PLATBOOK_BUILD ?= $(or $(PLATBOOK_COMMIT),release)
# Unless the caller supplies its own RocksDB, packages and benchmarks link the one built from source.
ifeq ($(filter-out $(PLATBOOK_CACHE)/rocksdb/%,$(ROCKSDB_LIB_DIR)),)
SCRIPT_ENV := PLATBOOK_CACHE='$(PLATBOOK_CACHE)' PLATBOOK_ROCKSDB='$(PLATBOOK_ROCKSDB)'
export ROCKSDB_LIB_DIR := $(shell $(SCRIPT_ENV) ops/setup/rocksdb.sh --where)
$(filter-out sim fuzz,$(OPTIMISED)): export ROCKSDB_LIB_DIR = $(shell $(SCRIPT_ENV) ops/setup/rocksdb/compile.sh --where)
endif

# Cargo selects features by the packages and kinds of target in a command. Naming the workspace and
# one small test gives every build the features of `make test`, so that nothing is compiled twice.
BUILD := cargo build --locked --workspace --test tls
BUILD_DIST := cargo build --locked --profile dist --workspace
TEST := cargo test --locked --workspace
NEXTEST := cargo nextest run --locked --workspace
# The simulator shares its dependencies with that build. Only openraft, whose checks it enables, and
# the crates that use the simulated network are compiled for it.
SIM_TARGET := --bin platbook-sim --features platbook-sim/simulation --config chaos-tests/sim/assertions.toml
SIM := $(CARGO_TARGET_DIR)/debug/platbook-sim

CARGO_DENY := 0.22.3
# `make chaos`: the number of faults, the random seed and the duration.
ROUNDS ?= 20
KILLS ?= 20
SEED ?= 1
CHAOS_FOR ?= 2m
# `make sim` and `make truth`: the number of seeds, and the first seed. TWICE simulations are repeated
# to check determinism.
SEEDS ?= $(if $(filter truth,$@),20,200)
START ?= 1
TWICE ?= 5
# `make fuzz`: seconds per target, and the targets (default: all).
FUZZ_SECONDS ?= 300
TARGETS ?=
# `make bench QUICK=1` runs one short round and does not update the documentation.
QUICK ?=
# `make test-changed`: the commit to compare with, and SHOW=1 to print the selection without running it.
BASE ?=
SHOW ?=
# `make record-tests`: the tiers whose rows are replaced. `quick` is that of `make test`.
TIERS ?= quick long
# `make scale`: the size of the run, and the directory of its results.
LISTINGS ?= 10M
RESULTS ?= $(DIST)/scale-$(LISTINGS)
# `make bench-paired`: a commit, or the path of an optimised `platbook`.
BASELINE ?= $(RELEASE)
# The benchmark driver and the program under test.
BENCH_PROGRAMS := --bin platbook --bin platbook-bench
# The output directory of `make package` and `make report`.
DIST ?= $(PLATBOOK_CACHE)/dist
# The services that `make serve` needs.
SERVICES := $(addprefix --bin platbook-,search comps alerts console warehouse sql backup restore)
# The programs in the package and the image.
PACKED := $(addprefix --bin ,$(shell cat ops/package/programs.txt))
# The commit of the last release.
RELEASE ?= 2c6a736a
IMAGE ?= platbook
# Most tests wait for timers and other processes, so one test per core would leave the cores idle.
export NEXTEST_TEST_THREADS ?= $(shell echo $$(($$(nproc) * 4)))

# Steps that several targets share.
LINT_STEPS := \
    "formatting" "cargo fmt --all --check" \
    "install"    "python3 ops/install/generate.py --check" \
    "web"        "services/console/check-web.sh" \
    "python"     "$(PLATBOOK_PYTHON) -m ruff check --no-cache; \
                  $(PLATBOOK_PYTHON) -m mypy --config-file=.config/mypy.ini --cache-dir=$(PLATBOOK_CACHE)/mypy"
QUICK_STEPS := $(LINT_STEPS) \
    "ci scripts" "python3 -m unittest discover --start-directory ops/ci" \
    "tiers"      "python3 ops/ci/orphans.py" \
    "doc tests"  "$(TEST) --doc --quiet"
# The test tools are installed while the compiler runs.
BUILD_STEP := "build and clippy" \
    'ops/setup/setup.sh tools & status=0; ops/ci/lint-build.sh $(TEST) --no-run || status=$$?; \
     wait $$!; exit $$status'
RECORD_SOURCES := ops/setup/checkout.sh "$(CARGO_TARGET_DIR)" --record
PRIVILEGED := $(TEST) --test system -- --ignored --test-threads 2 disk:: start:: chaos::
# The privileged tests mostly wait, so the simulation uses the cores meanwhile.
FAULT_STEP := "privileged and simulation" \
    'nice -n 19 $(SIM) swarm --seeds 24 --twice 2 & status=0; \
     { ops/ci/privileged.sh --if-permitted $(PRIVILEGED); } || status=$$?; wait $$!; exit $$status'
SIM_STEP := "simulator" "ops/ci/lint-build.sh $(BUILD) $(SIM_TARGET); \
    ops/ci/lint-build.sh $(TEST) $(SIM_TARGET) --no-run; $(TEST) $(SIM_TARGET) --quiet"
# The long tier starts with the chaos tests, which run alone and leave half of the cores idle. The
# simulator is compiled meanwhile, at the lowest priority; its own step then reports any error. The
# delay lets nextest take Cargo's lock first. The simulations do not run this early, because their
# watchdog could mistake the busy remainder of the tier for a deadlock.
COMPILE_SIM_MEANWHILE := { sleep 30; nice -n 19 $(BUILD) $(SIM_TARGET); } &>/dev/null & trap wait EXIT
# Runs the tier named $(1), and reports its slowest tests even if one fails. Both tiers use one profile
# of .config/nextest.toml; the arguments $(2) can change its filter. $(3) is a prefix for the reports.
TIER = mkdir -p target/nextest; : >target/nextest/$(3)$(1).cpu; status=0; \
    python3 ops/ci/schedule.py >target/nextest/schedule.toml; \
    python3 ops/ci/observe.py $(1) target/nextest/$(3)$(1).xml \
        $(NEXTEST) --profile quick $(2) --tool-config-file "schedule:$(CURDIR)/target/nextest/schedule.toml" \
        --config "target.\"cfg(unix)\".runner = \
        [\"$(CURDIR)/ops/ci/timed.sh\", \"$(CURDIR)/target/nextest/$(3)$(1).cpu\"]" || status=$$?; \
    python3 ops/ci/slowest.py target/nextest/$(3)$(1).xml target/nextest/$(3)$(1).cpu; exit $$status
# Runs the part of the tier $(1) that ops/ci/changed.py has selected. $(2) is the tier's own filter.
CHANGED_TIER = $(call TIER,$(1),--no-tests=pass --ignore-default-filter \
    -E "$(2) & ($$(<target/nextest/changed-$(1).filter))",changed-)

# Every documented target is phony.
.PHONY: setup-build setup-programs setup-package build-dist build-bench \
    $(shell sed -n 's/^\([a-z-]*\):.*\#\# .*/\1/p' Makefile)

##@ Getting started

help: ## List the targets
	@sed -n -e 's/^##@ \(.*\)/\n\1:/p' -e 's/^\([a-z-]*\):.*## \(.*\)/  make \1\t\2/p' $(MAKEFILE_LIST) | \
	    tail -n +2 | expand -t 30

setup: ## Install missing system packages, RocksDB and test tools
	@ops/setup/setup.sh

# Separate targets: make computes the environment of a recipe once, and the name of the directory of
# RocksDB's source build depends on the compiler that `setup-package` installs.
setup-build setup-programs setup-package:
	@ops/setup/setup.sh $(@:setup-%=%)

build-dist: setup-package
	@$(BUILD_DIST) $(PACKED)

build-bench: setup-package
	@$(BUILD_DIST) $(BENCH_PROGRAMS)

env: ## Print the variables for running Cargo and platbook directly: eval "$(make env)"
	@PATH="$(CARGO_TARGET_DIR)/debug:$$PATH"; \
	for name in PLATBOOK_{CACHE,COMMIT,PYTHON,BROWSER_TOOLS} CARGO_TARGET_DIR ROCKSDB_{LIB_DIR,STATIC} \
	    RUSTC_WORKSPACE_WRAPPER CLIPPY_{ARGS,CONF_DIR} NEXTEST_TEST_THREADS PATH; do \
	    printf 'export %s=%q\n' $$name "$${!name}"; \
	done

build: setup-build ## Build the `platbook` command
	@$(BUILD) --bin platbook
	@echo "built $(CARGO_TARGET_DIR)/debug/platbook" >&2

# The demo compiles the services itself, so that the store can be used in the meantime.
demo: setup-build ## Replay real sales, and build and start the services (ARGS="--once --limit N", ARGS=--help)
	@echo "demo: compiling the platbook command; the first time, platbook-node alone takes two minutes" >&2
	@$(BUILD) --bin platbook
	@export PLATBOOK_BUILD_SERVICES='exec nice $(BUILD) "$$@"'; \
	    exec "$(CARGO_TARGET_DIR)/debug/platbook" demo $(ARGS)

serve: setup-build ## Run the whole product for your own listings, in ./platbook-server (ARGS=--help)
	@$(BUILD) --bin platbook --bin platbook-pull $(SERVICES)
	@exec "$(CARGO_TARGET_DIR)/debug/platbook" serve $(ARGS)

##@ Tests and lints

test: setup-programs ## Run every lint, and the tests of every crate and service
	@trap '$(RECORD_SOURCES)' EXIT; python3 ops/ci/passed.py ops/ci/steps.sh "make test" \
	    $(BUILD_STEP) $(QUICK_STEPS) \
	    "tests"      '$(call TIER,quick)'

test-long: setup-programs ## Run the remaining tests: scenarios, faults, browser, package, simulator
	@trap '$(RECORD_SOURCES)' EXIT; ops/ci/steps.sh "make test-long" $(BUILD_STEP) \
	    "tests"      '$(COMPILE_SIM_MEANWHILE); $(call TIER,long,--ignore-default-filter -E "not default()")' \
	    $(SIM_STEP) \
	    $(FAULT_STEP)

test-changed: $(if $(SHOW),,setup-programs) ## Lint and test what has changed since `make test` passed, in both tiers (BASE=COMMIT, SHOW=1)
	@python3 ops/ci/changed.py $(if $(BASE),"$(BASE)")
ifeq ($(SHOW),)
	@trap '$(RECORD_SOURCES)' EXIT; ops/ci/steps.sh --skip target/nextest/changed.skip "make test-changed" \
	    $(BUILD_STEP) $(QUICK_STEPS) \
	    "tests"      '$(call CHANGED_TIER,quick,default())' \
	    "long tests" '$(call CHANGED_TIER,long,not default())' \
	    $(SIM_STEP) \
	    $(FAULT_STEP)
endif

record-tests: ## Record each test's CPU time and programs from the last runs (TIERS="quick long")
	@python3 ops/ci/records.py $(TIERS)

test-privileged: setup ## Run the disk-full, fsync-failure and power-loss tests (needs root)
	@$(BUILD) $(PACKED)
	@ops/ci/privileged.sh $(PRIVILEGED)

test-model: setup ## Model-check large configurations of the write protocol (slow)
	@$(TEST) --test protocol -- --ignored model::

check: setup ## Check formatting, lints, licences, advisories and rustdoc
	@ops/setup/cargo-deny.sh $(CARGO_DENY)
	@ops/ci/steps.sh "make check" $(BUILD_STEP) $(LINT_STEPS) \
	    "simulator"    "ops/ci/lint-build.sh $(TEST) $(SIM_TARGET) --no-run" \
	    "dependencies" "cargo deny --locked check" \
	    "docs"         "RUSTDOCFLAGS='-D warnings -A rustdoc::private-intra-doc-links' \
	                        cargo doc --workspace --no-deps --locked --keep-going --document-private-items"

fix: setup ## Apply formatting and lint fixes, and regenerate ops/install
	@python3 ops/install/generate.py
	@services/console/check-web.sh --write
	@cargo fmt --all
	@cargo clippy --workspace --all-targets --fix --allow-dirty --allow-staged -- -D warnings
	@cargo fmt --all

compat: setup ## Run the examples of the last release's manual, and live upgrades from that release
	@$(BUILD) $(PACKED)
	@PLATBOOK_RELEASE=$(RELEASE) $(TEST) --test system -- --ignored --test-threads 1 compat::
	@released=$$(ops/setup/released.sh $(RELEASE)); \
	    "$(CARGO_TARGET_DIR)/debug/platbook" chaos upgrade --from "$$released" --seed $(SEED); \
	    PLATBOOK_RELEASED=$$released $(TEST) --test system -- production::

##@ Packages and documentation

package: build-dist ## Build all programs, optimised, as a .deb and a .tar.gz (DIST=...)
	@ops/package/package.sh "$(CARGO_TARGET_DIR)/dist" "$(DIST)"

wheel: ## Build the Python client as a wheel (DIST=...)
	@ops/setup/setup.sh python
	@$(PLATBOOK_PYTHON) -m pip wheel --quiet --no-build-isolation --no-deps --wheel-dir "$(DIST)" client/python

image: package ## Build the container image with Docker, Podman or Buildah (IMAGE=platbook)
	@ops/image/image.sh "$(CARGO_TARGET_DIR)/dist" "$(IMAGE)"

reference: setup ## Regenerate the CLI and configuration references in docs/reference
	@$(BUILD) $(PACKED)
	@PLATBOOK_UPDATE_REFERENCE=1 $(TEST) --test system operating::reference

docs: ## Build the manual as a searchable site in DIST/docs, and check its links (needs micromamba)
	@ops/docs/build.sh "$(DIST)/docs"

report: setup ## Build the architecture report as a PDF (DIST=...)
	@ops/report/report.sh "$(DIST)/platbook.pdf"

screenshots: setup ## Capture every console page in DIST, and update the manual's screenshots from the demo
	@$(BUILD) $(PACKED)
	@SHOTS="$(abspath $(DIST))/screenshots" $(TEST) --test console browser::
	@SHOTS="$(abspath $(DIST))/screenshots" PLATBOOK_BIN="$(CARGO_TARGET_DIR)/debug/platbook" \
	    node services/console/tests/browser/readme.mjs

##@ Deployment tests

terraform: ## Validate the AWS example and the workflows offline (needs micromamba)
	@ops/terraform/check.sh

cluster: setup ## Test the Helm chart on a local Kubernetes cluster (ARGS=--identities or --restore; needs root and micromamba)
	@$(BUILD) $(PACKED)
	@chaos-tests/kubernetes/cluster.sh "$(CARGO_TARGET_DIR)/debug" $(ARGS)

# On two cores, development builds are too slow for the limits on delays.
cluster-failover: setup build-dist ## Kill each pod of that cluster under load, with optimised programs
	@chaos-tests/kubernetes/cluster.sh "$(CARGO_TARGET_DIR)/dist" --failover

##@ Fault tests

chaos: setup ## Run the fault-injection scenarios (ROUNDS=20, KILLS=20, CHAOS_FOR=2m)
	@$(BUILD) --bin platbook --bin platbook-chaos
	@platbook="$(CARGO_TARGET_DIR)/debug/platbook"; \
	    "$$platbook" chaos restart --rounds $(ROUNDS) --seed $(SEED); \
	    for by in kill pause partition; do \
	        "$$platbook" chaos failover --by $$by --kills $(KILLS) --seed $(SEED) --max-resume 2s; \
	    done; \
	    "$$platbook" chaos rolling --seed $(SEED); \
	    "$$platbook" chaos grow --seed $(SEED); \
	    "$$platbook" chaos grow --kills --seed $(SEED); \
	    "$$platbook" chaos grow --shards 2 --splits 2 --seed $(SEED); \
	    "$$platbook" chaos grow --shards 2 --splits 2 --kills --seed $(SEED); \
	    "$$platbook" chaos run --for $(CHAOS_FOR) --seed $(SEED); \
	    "$$platbook" chaos run --tiny-log --shards 64 --for $(CHAOS_FOR) --seed $(SEED); \
	    "$$platbook" chaos changes --seed $(SEED); \
	    "$$platbook" chaos certs --seed $(SEED); \
	    "$$platbook" chaos encrypt --seed $(SEED)

truth: setup ## Compare every answer with a simulated market (SEEDS=20, START=1, ARGS=--help)
	@$(BUILD) $(PACKED)
	@"$(PLATBOOK_PYTHON)" -B -m rigs.truth --platbook "$(CARGO_TARGET_DIR)/debug/platbook" \
	    --seeds $(SEEDS) --start $(START) $(ARGS)

kills: setup ## Test the services while they, routers and nodes are killed (KILLS=20)
	@$(BUILD) $(PACKED)
	@KILLS=$(KILLS) $(TEST) --test search --test alerts --test warehouse -- --nocapture kills:: \
	    --include-ignored --skip benchmark

sim: setup ## Run deterministic cluster simulations (SEEDS=200, START=1, TWICE=5)
	@cargo build --locked --quiet --profile swarm --package platbook-sim --features simulation
	@"$(CARGO_TARGET_DIR)/swarm/platbook-sim" swarm --seeds $(SEEDS) --start $(START) --twice $(TWICE)

replay: setup ## Replay one simulation with logs and an event trace (SEED=1, TRACE=sim.trace)
	@$(BUILD) $(SIM_TARGET) --quiet
	@RUST_LOG="$${RUST_LOG:-info,openraft=warn}" "$(SIM)" run --seed $(SEED) --trace "$${TRACE:-sim.trace}"

fuzz: setup ## Fuzz the parsers (FUZZ_SECONDS=300 each, TARGETS=...)
	@ops/setup/fuzz.sh $(FUZZ_SECONDS) $(TARGETS)

bite: setup ## Inject known bugs and show which check detects each
	@$(BUILD) $(SIM_TARGET) --quiet
	@$(BUILD) --bin platbook --bin platbook-chaos
	@chaos-tests/bite.sh "$(SIM)"

##@ Tests against other systems

test-postgres: setup ## Run all alerts tests on PostgreSQL, and random faults with replicas (KILLS=20; needs pgbouncer)
	@ALERTS_BACKEND=postgres $(NEXTEST) -E 'package(platbook-alerts)'
	@KILLS=$(KILLS) $(TEST) --test alerts -- --ignored random_faults pgbouncer

# The kills and the replicas restart the engine, so no other test may use it meanwhile.
engines: setup ## Run the search tests against OpenSearch (SEARCHES=500)
	@$(BUILD) $(PACKED)
	@export SEARCHES="$${SEARCHES:-500}"; ops/setup/opensearch.sh sh -ec '\
	    $(TEST) --test search -- --nocapture interface:: same_ids::; \
	    $(TEST) --test search -- --nocapture kills:: --include-ignored; \
	    $(TEST) --test search -- conformance:: --include-ignored --skip replicas; \
	    RECOVERY_SECONDS=20 $(TEST) --test search -- engine::replicas --nocapture'

test-sql: setup ## Compare generated SQL queries with PostgreSQL (QUERIES=5000, START=1)
	@$(BUILD) --bin platbook --bin platbook-warehouse --bin platbook-sql
	@"$(PLATBOOK_PYTHON)" -B services/sql/tests/serve/differential.py "$(CARGO_TARGET_DIR)/debug/platbook" \
	    --queries $(or $(QUERIES),5000) --start $(START)

trino: setup ## Check that Trino returns the same rows as `platbook sql` (needs micromamba)
	@$(BUILD) --bin platbook --bin platbook-warehouse
	@ops/setup/trino.sh $(TEST) --test sql -- --ignored trino::

minio: setup ## Run the bucket tests of the warehouse and the backup against MinIO (needs micromamba)
	@prefix=$$(ops/setup/from-conda.sh minio 2025.01.20 minio-server=2025.01.20.14.49.07); \
	    MINIO=$$prefix/bin/minio $(NEXTEST) -E 'test(/^bucket::/) & !test(another_region)'

flink: setup build ## Read the Kafka bridge's Debezium events with Flink (needs a JDK, version 17 or newer)
	@FLINK_LIB=$$(ops/setup/flink.sh) $(TEST) --test kafka -- --ignored flink

##@ Benchmarks

bench: setup build-bench ## Compare with PostgreSQL; update docs/benchmarks (QUICK=1, ARGS=...)
	@platbook="$(CARGO_TARGET_DIR)/dist/platbook"; \
	    "$$platbook" bench compare --postgres "$$(ops/setup/postgresql.sh)" -o table \
	        $(if $(QUICK),--quick,--docs docs) $(ARGS); \
	    $(if $(QUICK),:,"$$platbook" bench readers --check -o table)

bench-feed: setup build-bench ## Measure updates from a queue against PostgreSQL; update docs/benchmarks (ARGS=...)
	@report=$$("$(CARGO_TARGET_DIR)/dist/platbook" bench feed --postgres "$$(ops/setup/postgresql.sh)" -o json $(ARGS)); \
	    tee docs/benchmarks/feed.json <<<"$$report"

bench-paired: build-bench ## Compare the CPU time of this checkout and another build (BASELINE=COMMIT or FILE, ARGS=...)
	@baseline="$(BASELINE)"; \
	    [ -f "$$baseline" ] || baseline=$$(ops/setup/released.sh --optimised "$$baseline"); \
	    "$(CARGO_TARGET_DIR)/dist/platbook" bench paired --baseline "$$baseline" $(ARGS)

bench-compaction: setup ## Measure write amplification in a scale model of a 59 GB node
	@$(TEST) --lib -- --ignored --nocapture compaction_benchmark

# Only the programs are optimised: with the features of tests, Cargo would compile them all again.
bench-alerts: setup build-dist ## Measure alerts with a million searches on PostgreSQL (SEARCHES=1000000)
	@$(TEST) --config "target.'cfg(unix)'.runner='$(CURDIR)/chaos-tests/bench/optimised.sh'" \
	    --test alerts -- --ignored --nocapture alerts_benchmark

bench-comps: build ## Measure the CPU time, memory and latency of comps
	@$(TEST) --bin platbook-comps --test comps -- --ignored --nocapture comps_benchmark

bench-warehouse: build ## Measure the warehouse's cost per round and its compaction backlog
	@$(TEST) --lib --test warehouse -- --ignored --nocapture --test-threads 1 warehouse_benchmark

bench-streams: setup ## Measure the console's memory with 10,000 live streams
	@$(BUILD) $(PACKED)
	@$(TEST) --test console -- --ignored --nocapture browser::

scale: setup build-dist ## Run the whole system at a twentieth of the national size (LISTINGS=10M, ARGS=--help)
	@"$(PLATBOOK_PYTHON)" -B -m rigs.capacity.scale run --programs "$(CARGO_TARGET_DIR)/dist" \
	    --listings $(LISTINGS) --to "$(RESULTS)" $(ARGS)

bench-serve: setup build-dist ## Measure `platbook serve` with 500,000 listings (ARGS="--listings N")
	@"$(PLATBOOK_PYTHON)" -B -m rigs.capacity.one_server --platbook "$(CARGO_TARGET_DIR)/dist/platbook" $(ARGS)

bench-plan: setup build-dist ## Measure the inputs of `platbook plan` that `make scale` does not (ARGS=...)
	@ops/setup/opensearch.sh "$(PLATBOOK_PYTHON)" -B -m rigs.capacity.inputs \
	    --platbook "$(CARGO_TARGET_DIR)/dist/platbook" --postgres "$$(ops/setup/postgresql.sh)" \
	    --costs ops/cli/src/plan/costs.json $(ARGS)
	@"$(PLATBOOK_PYTHON)" -B -m rigs.capacity.warehouse_costs "$(CARGO_TARGET_DIR)/dist/platbook-warehouse"

bench-growth: setup build-bench ## Measure scaling by listings, shards and nodes; update docs/benchmarks (ARGS=...)
	@"$(CARGO_TARGET_DIR)/dist/platbook" bench growth --docs docs -o table $(ARGS)

flames: setup build-bench ## Record flame graphs of the write path in docs/benchmarks
	@ops/setup/flames.sh "$(CARGO_TARGET_DIR)/dist/platbook" docs/benchmarks
