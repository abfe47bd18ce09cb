# Publishes nothing, and needs no secret.
name: Tests

on:
  push:
    branches: [main]
  pull_request:
  workflow_dispatch:

permissions:
  contents: read

defaults:
  run:
    shell: bash # with pipefail

jobs:
  tests:
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # tests read the released versions from the history
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.15"
      - name: Install system packages
        run: |
          sudo apt-get update
          sudo apt-get install --yes --no-install-recommends shellcheck zstd
      - run: make check
      - run: make test
        if: ${{ !cancelled() }}
        env:
          HAOP_REQUIRE: postgres18 # without it, the tests on servers would be skipped
      - name: Build the wheels
        if: ${{ !cancelled() }}
        run: |
          .venv/bin/python -m build --wheel --outdir dist
          .venv/bin/python -m build --outdir dist haop-django

  docker:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - run: .ci/in-debian .ci/run

  upstream:
    strategy:
      fail-fast: false
      matrix:
        include:
          - runner: ubuntu-24.04
            images: "" # all
          - runner: ubuntu-24.04-arm
            images: 15 16 17 18 alpine pgvector timescaledb # PostGIS has no image for ARM
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.15"
      - run: make --silent upstream | tee --append "$GITHUB_STEP_SUMMARY"
        env:
          IMAGES: ${{ matrix.images }}
