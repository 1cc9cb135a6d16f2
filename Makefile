# `make help` lists the targets. Build output and downloads are kept outside the checkout, in
# PLATBOOK_CACHE (default ~/.cache/platbook), and are shared between clones.

SHELL := /bin/bash
.SHELLFLAGS := -eu -o pipefail -c
.DEFAULT_GOAL := help

export PLATBOOK_CACHE ?= $(HOME)/.cache/platbook
export CARGO_TARGET_DIR ?= $(PLATBOOK_CACHE)/target
export ROCKSDB_LIB_DIR ?= $(shell ops/setup/rocksdb.sh --where)
export ROCKSDB_STATIC := 1
export PLATBOOK_PYTHON ?= $(PLATBOOK_CACHE)/venv/bin/python
export PLATBOOK_BROWSER_TOOLS ?= $(PLATBOOK_CACHE)/browser
export PATH := $(PLATBOOK_CACHE)/bin:$(PATH)

CARGO_DENY := 0.20.2
# `make chaos`: the number of faults, the random seed and the duration.
ROUNDS ?= 20
KILLS ?= 20
SEED ?= 1
CHAOS_FOR ?= 2m
# `make sim`: the number of seeds, the first seed, and how many run twice to check determinism.
SEEDS ?= 200
START ?= 1
TWICE ?= 5
SIM := cd chaos-tests/sim && cargo build --locked --quiet && "$(CARGO_TARGET_DIR)/debug/platbook-sim"
# `make fuzz`: seconds per target, and the targets (default: all).
FUZZ_SECONDS ?= 300
TARGETS ?=
# `make bench QUICK=1` runs one short round and does not update the documentation.
QUICK ?=
# `make smoke RECORD=1` records a new baseline, after an intended slowdown or a hardware change.
RECORD ?=
# The benchmark driver and the program under test.
BENCH_PROGRAMS := --bin platbook --bin platbook-bench
# The output directory of `make package` and `make report`.
DIST ?= $(PLATBOOK_CACHE)/dist
# The programs that `make demo` builds once the store is serving.
SERVICES := $(addprefix --bin platbook-,search comps alerts console warehouse sql backup restore)
# The programs in the package and the image.
PACKED := $(addprefix --bin ,$(shell cat ops/package/programs.txt))
# The released commits that `make compat` upgrades from.
RELEASES ?= 21cce93 2d7497f
IMAGE ?= platbook
# Prefer cargo-nextest, which runs each test in its own process and reports slow tests.
RUN_TESTS := $(if $(shell command -v cargo-nextest),cargo nextest run,cargo test)
# Most integration tests wait for timers and other processes, so one test per core leaves cores idle.
export NEXTEST_TEST_THREADS ?= $(shell echo $$(($$(nproc) + 1)))

# Every documented target is phony.
.PHONY: setup-build setup-package $(shell sed -n 's/^\([a-z-]*\):.*\#\# .*/\1/p' Makefile)

help: ## List the targets
	@sed -n 's/^\([a-z-]*\):.*## \(.*\)/make \1\t\2/p' $(MAKEFILE_LIST) | expand -t 22

setup: ## Install missing system packages, RocksDB and test tools
	@ops/setup/setup.sh

# A separate target: make computes the environment of a recipe once, and the name of RocksDB's
# directory depends on the compiler that this installs.
setup-build:
	@ops/setup/setup.sh build

setup-package:
	@ops/setup/setup.sh package

# Selecting the workspace and one test target gives the same Cargo features as `make test`, which
# avoids compiling every dependency twice.
build: setup-build ## Build the `platbook` command
	@cargo build --locked --workspace --bin platbook --test serving

test: setup ## Run everything that CI runs
	@ops/setup/steps.sh "make test" \
	    "formatting"   "cargo fmt --all --check" \
	    "web"          "sinks/console/check-web.sh" \
	    "python"       "$(PLATBOOK_PYTHON) -m ruff check --no-cache" \
	    "clippy"       "cargo clippy --workspace --all-targets --locked -- -D warnings" \
	    "tests"        "$(RUN_TESTS) --workspace --locked" \
	    "privileged"   "ops/setup/privileged.sh --if-permitted" \
	    "doc tests"    "cargo test --workspace --doc --locked --quiet" \
	    "simulator"    "cd chaos-tests/sim && cargo fmt --check && cargo test --locked --quiet" \
	    "simulation"   "$(SIM) swarm --seeds 24 --twice 2" \
	    "speed"        "$(MAKE) --no-print-directory smoke"

test-long: setup ## Run the long test variants that `make test` omits (needs cargo-nextest)
	@cargo nextest run --workspace --locked --ignore-default-filter -E 'not default()'

test-privileged: setup ## Run the disk-full, fsync-failure and power-loss tests (needs root)
	@ops/setup/privileged.sh

test-model: setup ## Model-check large configurations of the write protocol (slow)
	@cargo test --locked --workspace --test model -- --ignored

test-postgres: setup ## Run all alerts tests on PostgreSQL, and random faults with replicas (KILLS=20)
	@cargo build --locked --workspace $(PACKED) --test serving
	@ALERTS_BACKEND=postgres $(RUN_TESTS) --locked $(if $(findstring nextest,$(RUN_TESTS)),\
	    --workspace --ignore-default-filter -E 'package(platbook-alerts)',--package platbook-alerts)
	@KILLS=$(KILLS) cargo test --locked --workspace --test postgres -- --ignored random_faults

check: setup ## Check formatting, lints, licences, advisories and rustdoc
	@ops/setup/cargo-deny.sh $(CARGO_DENY)
	@ops/setup/steps.sh "make check" \
	    "formatting"   "cargo fmt --all --check" \
	    "web"          "sinks/console/check-web.sh" \
	    "python"       "$(PLATBOOK_PYTHON) -m ruff check --no-cache" \
	    "clippy"       "cargo clippy --workspace --all-targets --locked -- -D warnings" \
	    "simulator"    "cd chaos-tests/sim && cargo clippy --all-targets --locked -- -D warnings" \
	    "dependencies" "cargo deny --locked check" \
	    "docs"         "RUSTDOCFLAGS='-D warnings -A rustdoc::private-intra-doc-links' \
	                        cargo doc --workspace --no-deps --locked --document-private-items"

fix: setup ## Apply formatting and lint fixes
	@sinks/console/check-web.sh --write
	@cargo fmt --all
	@cargo clippy --workspace --all-targets --fix --allow-dirty --allow-staged -- -D warnings
	@cargo fmt --all
	@cd chaos-tests/sim && cargo fmt

# The demo compiles the services itself, so that the store can be used in the meantime.
demo: build ## Replay real sales, then build and start the services (ARGS=--once to exit)
	@export PLATBOOK_BUILD_SERVICES="nice cargo build --locked --quiet --workspace $(SERVICES) --test serving"; \
	    exec "$(CARGO_TARGET_DIR)/debug/platbook" demo $(ARGS)

package: setup-package ## Build all programs, optimised, as a .deb and a .tar.gz (DIST=...)
	@cargo build --locked --profile dist --workspace $(PACKED)
	@ops/package/package.sh "$(CARGO_TARGET_DIR)/dist" "$(DIST)"

image: package ## Build the container image with Docker, Podman or Buildah (IMAGE=platbook)
	@ops/image/image.sh "$(CARGO_TARGET_DIR)/dist" "$(IMAGE)"

rehearsal: setup ## Test the Helm chart's pods as local containers (needs root and runc)
	@cargo build --locked --workspace $(PACKED) --test serving
	@chaos-tests/kubernetes/rehearse.sh "$(CARGO_TARGET_DIR)/debug"

rehearsal-failover: setup ## Kill each pod of a chart with two replicas of every service (needs root and runc)
	@cargo build --locked --workspace $(PACKED) --test serving
	@chaos-tests/kubernetes/rehearse.sh "$(CARGO_TARGET_DIR)/debug" --failover

terraform: ## Validate the AWS example and the workflows offline (needs micromamba)
	@ops/terraform/check.sh

cluster: setup ## Test the Helm chart on a local Kubernetes cluster (needs root and micromamba)
	@cargo build --locked --workspace $(PACKED) --test serving
	@chaos-tests/kubernetes/cluster.sh "$(CARGO_TARGET_DIR)/debug"

reference: setup ## Regenerate the CLI and configuration references in docs/reference
	@cargo build --locked --workspace $(PACKED) --test serving
	@PLATBOOK_UPDATE_REFERENCE=1 cargo test --locked --workspace --test operating reference

report: setup ## Build the architecture report as a PDF (DIST=...)
	@ops/report/report.sh "$(DIST)/platbook.pdf"

chaos: setup build ## Run the fault-injection scenarios (ROUNDS=20, KILLS=20, CHAOS_FOR=2m)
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
	    "$$platbook" chaos changes --seed $(SEED); \
	    "$$platbook" chaos certs --seed $(SEED); \
	    "$$platbook" chaos encrypt --seed $(SEED)

kills: setup ## Test the services while they, routers and nodes are killed (KILLS=20)
	@KILLS=$(KILLS) cargo test --locked --workspace --test kills -- --nocapture

availability: setup ## Kill each process of an installation with two replicas of everything (ARGS=...)
	@cargo build --locked --workspace $(PACKED) --test serving
	@ops/setup/opensearch.sh "$(PLATBOOK_PYTHON)" -B chaos-tests/availability/main.py \
	    --platbook "$(CARGO_TARGET_DIR)/debug/platbook" --postgres "$$(ops/setup/postgresql.sh)" $(ARGS)

streams: setup ## Measure the console's memory with 10,000 live streams
	@cargo build --locked --workspace $(PACKED) --test serving
	@cargo test --locked --workspace --test browser -- --ignored --nocapture

screenshots: setup ## Capture every console page in DIST, and update the README's screenshot
	@cargo build --locked --workspace $(PACKED) --test serving
	@SHOTS="$(abspath $(DIST))/screenshots" cargo test --locked --workspace --test browser
	@PLATBOOK_BIN="$(CARGO_TARGET_DIR)/debug/platbook" node sinks/console/tests/browser/readme.mjs

engines: setup ## Run the search tests against OpenSearch (SEARCHES=500)
	@export SEARCHES="$${SEARCHES:-500}"; ops/setup/opensearch.sh sh -ec '\
	    cargo test --locked --workspace --test interface --test same_ids --test kills -- --nocapture; \
	    cargo test --locked --workspace --test conformance -- search:: engine:: --include-ignored --skip replicas --skip costs; \
	    RECOVERY_SECONDS=20 cargo test --locked --workspace --test conformance -- engine::replicas --nocapture'

bench-search: setup ## Measure the CPU time and index size of search on OpenSearch
	@ops/setup/opensearch.sh cargo test --locked --workspace --test conformance -- engine::scale::costs --ignored --nocapture

trino: setup ## Check that Trino returns the same rows as `platbook sql` (needs micromamba)
	@cargo build --locked --workspace --bin platbook --bin platbook-warehouse --test trino
	@ops/setup/trino.sh cargo test --locked --workspace --test trino -- --ignored

flink: build ## Read the Kafka bridge's Debezium events with Flink (needs a JDK, version 17 or newer)
	@FLINK_LIB=$$(ops/setup/flink.sh) cargo test --locked --workspace --test bridge -- --ignored flink

bench-kafka: build ## Measure the Kafka bridge's CPU time per change
	@cargo test --locked --workspace --test bridge -- --ignored --nocapture cpu_time

sim: setup ## Run deterministic cluster simulations (SEEDS=200, START=1, TWICE=5)
	@cd chaos-tests/sim && cargo build --locked --quiet --profile swarm; \
	    "$(CARGO_TARGET_DIR)/swarm/platbook-sim" swarm --seeds $(SEEDS) --start $(START) --twice $(TWICE)

replay: setup ## Replay one simulation with logs and an event trace (SEED=1, TRACE=sim.trace)
	@TRACE="$$(realpath "$${TRACE:-sim.trace}")"; export RUST_LOG="$${RUST_LOG:-info,openraft=warn}"; \
	    $(SIM) run --seed $(SEED) --trace "$$TRACE"

bench: setup ## Compare with etcd, NATS and PostgreSQL; update docs/benchmarks (QUICK=1, ARGS=...)
	@cargo build --locked --release --workspace $(BENCH_PROGRAMS)
	@platbook="$(CARGO_TARGET_DIR)/release/platbook"; \
	    etcd=$$(ops/setup/etcd.sh); nats=$$(ops/setup/nats.sh); postgres=$$(ops/setup/postgresql.sh); \
	    "$$platbook" bench compare --etcd "$$etcd" --nats "$$nats" --postgres "$$postgres" -o table \
	        $(if $(QUICK),--quick,--docs docs) $(ARGS); \
	    $(if $(QUICK),:,"$$platbook" bench readers --check -o table)

bench-feed: setup ## Measure updates from a queue against PostgreSQL; update docs/benchmarks (ARGS=...)
	@cargo build --locked --profile dist --workspace $(BENCH_PROGRAMS)
	@report=$$("$(CARGO_TARGET_DIR)/dist/platbook" bench feed --postgres "$$(ops/setup/postgresql.sh)" -o json $(ARGS)); \
	    tee docs/benchmarks/feed.json <<<"$$report"

bench-compaction: setup ## Measure write amplification in a scale model of a 59 GB node
	@cargo test --locked --workspace --lib -- --ignored --nocapture compaction_benchmark

bench-alerts: setup ## Measure alerts with a million searches on PostgreSQL (SEARCHES=1000000)
	@cargo build --locked --release --workspace --bin platbook --bin platbook-alerts --test postgres
	@cargo test --locked --release --workspace --test postgres -- --ignored --nocapture alerts_benchmark

bench-comps: build ## Measure the CPU time, memory and latency of comps
	@cargo test --locked --workspace --bin platbook-comps --test conformance -- --ignored --nocapture comps_benchmark

bench-warehouse: build ## Measure the warehouse's cost per round and its compaction backlog
	@cargo test --locked --workspace --lib --test kills -- --ignored --nocapture warehouse_benchmark

bench-growth: setup ## Measure scaling by listings, shards and nodes; update docs/benchmarks (ARGS=...)
	@cargo build --locked --release --workspace $(BENCH_PROGRAMS)
	@"$(CARGO_TARGET_DIR)/release/platbook" bench growth --docs docs -o table $(ARGS)

flames: setup ## Record flame graphs of the write path in docs/benchmarks
	@cargo build --locked --release --workspace $(BENCH_PROGRAMS)
	@ops/setup/flames.sh "$(CARGO_TARGET_DIR)/release/platbook" docs/benchmarks

smoke: setup ## Run a short benchmark; fail on a 25% regression relative to etcd
	@cargo build --locked --workspace $(BENCH_PROGRAMS) --test serving
	@"$(CARGO_TARGET_DIR)/debug/platbook" bench compare --etcd "$$(ops/setup/etcd.sh)" --quick \
	    --rounds $(if $(RECORD),3,2) --without live,restart \
	    $(if $(RECORD),-o json >docs/benchmarks/smoke.json,--against docs/benchmarks/smoke.json -o table)

fuzz: setup ## Fuzz the parsers (FUZZ_SECONDS=300 each, TARGETS=...; needs nightly Rust)
	@ops/setup/fuzz.sh $(FUZZ_SECONDS) $(TARGETS)

compat: setup ## Check compatibility with each release, including a live upgrade (RELEASES=...)
	@cargo build --locked --workspace $(PACKED) --test serving
	@cargo test --locked --package platbook-compat
	@cargo test --locked --workspace --test released --test stored --test chart
	@for commit in $(RELEASES); do \
	    old=$$(ops/setup/released.sh $$commit); \
	    "$(CARGO_TARGET_DIR)/debug/platbook" chaos upgrade --from "$$old" --seed $(SEED); \
	done

bite: setup ## Inject known bugs and show which check detects each
	@chaos-tests/bite.sh
