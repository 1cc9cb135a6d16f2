# Tests that are too slow for every change, or that need another server. ops/ci/orphans.py reads the
# make targets from this file.
name: nightly

on:
  schedule:
    - cron: "17 3 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  test:
    strategy:
      fail-fast: false
      matrix:
        command:
          - make test-model
          - sudo apt-get update && sudo apt-get install --yes pgbouncer && make test-postgres
          - make engines
          - make test-sql
          - make trino
          - make minio
          - make flink
          - make sim
          - make truth
          - make bite
          - make chaos
          - make compat
          - make check
          - make kills
          - make terraform
          - make docs
          - make report
          - make wheel
          - make fuzz FUZZ_SECONDS=120
          # These create containers and network namespaces.
          - sudo --preserve-env env "PATH=$PATH" make cluster
          - sudo --preserve-env env "PATH=$PATH" make cluster ARGS=--identities
          - sudo --preserve-env env "PATH=$PATH" make cluster ARGS=--restore
          - sudo --preserve-env env "PATH=$PATH" make cluster-failover
          # The fallback for machines without micromamba, and the RocksDB that packages link.
          - PLATBOOK_ROCKSDB=source make test
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
          fetch-depth: 0 # `make compat` reads and builds the last release
      - name: Install Rust, Node.js and micromamba
        run: |
          rustup default 1.100
          conda create --yes --quiet --prefix "$RUNNER_TEMP/tools" --override-channels --channel conda-forge micromamba=2.9.0 nodejs=26
          sudo ln --symbolic --force "$RUNNER_TEMP"/tools/bin/{micromamba,node,npm} /usr/local/bin
      - run: ${{ matrix.command }}
