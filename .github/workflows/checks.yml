# The gate for each change, and the full tier and the soak each night. CONTRIBUTING.md describes them.
name: checks

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  # A run by hand is a nightly run.
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  gate:
    if: github.event_name == 'push' || github.event_name == 'pull_request'
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # The steps compare Quorate with the etcd and the Redis of Debian 12. In a container they also run as root.
    container:
      image: rust:1.100-bookworm
      options: --init
    steps:
      - uses: actions/checkout@v5
      - uses: mamba-org/setup-micromamba@v2
      - run: git config --global --add safe.directory "$PWD" && rustup component add clippy rustfmt
      - run: .ci/run

  nightly:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    strategy:
      fail-fast: false
      matrix:
        checks: [full, soak --minutes 270]
    container:
      image: rust:1.100-bookworm
      # Tests create network namespaces, mount small file systems, and keep some stores in /dev/shm.
      options: --init --privileged --shm-size 4g
    steps:
      - uses: actions/checkout@v5
        with:
          # The upgrade test builds the releases from their commits.
          fetch-depth: 0
      - uses: mamba-org/setup-micromamba@v2
      - run: git config --global --add safe.directory "$PWD" && rustup component add clippy rustfmt
      - run: .ci/run ${{ matrix.checks }}
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: findings-${{ strategy.job-index }}
          path: |
            fuzz/artifacts
            target/chaos-*.html
            target/ci/logs
