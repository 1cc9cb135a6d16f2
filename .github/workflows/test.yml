name: test

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: test-${{ github.ref }}
  cancel-in-progress: true

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - name: Install Rust, Node.js and micromamba
        run: |
          rustup default 1.100
          conda create --yes --quiet --prefix "$RUNNER_TEMP/tools" --override-channels --channel conda-forge micromamba=2.9.0 nodejs=26
          sudo ln --symbolic --force "$RUNNER_TEMP"/tools/bin/{micromamba,node,npm} /usr/local/bin
      - run: .ci/run
