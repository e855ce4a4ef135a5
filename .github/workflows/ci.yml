name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

env:
  # Warnings are errors, so a new compiler must not arrive unasked. A toolchain file would also bind users.
  RUSTUP_TOOLCHAIN: 1.95.0

jobs:
  test:
    if: github.event_name != 'schedule'
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # .ci/install needs Debian and root. The fault tests mount loop devices and create network namespaces.
    container:
      image: rust:1-bookworm
      options: --privileged --init --shm-size 1g
      volumes:
        - /dev:/dev
    env:
      CI_CACHE: /var/cache/horolog
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-go@v6
        with:
          go-version: "1.26"
          cache: false
      - uses: actions/setup-node@v5
        with:
          node-version: 20
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - name: Install Rust, Java and Python
        run: |
          rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component clippy,rustfmt
          apt-get -qq update
          apt-get -qq install -y --no-install-recommends default-jdk-headless python3-venv zstd
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/cache@v4
        with:
          path: ${{ env.CI_CACHE }}
          key: ci-${{ env.RUSTUP_TOOLCHAIN }}-${{ hashFiles('Cargo.*', 'clients/rust/Cargo.*', '.ci/install', 'tests/bridges/pom.xml') }}
          restore-keys: ci-${{ env.RUSTUP_TOOLCHAIN }}-
      - run: .ci/run

  scheduled:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    strategy:
      fail-fast: false
      matrix:
        # Each run simulates seeds that no earlier run has tried.
        recipe:
          - simulate --from ${{ github.run_number }}000 --seeds 300 --seconds 20 --jobs 4
          - simulate --from ${{ github.run_number }}000 --seeds 300 --seconds 20 --jobs 4 --progress
          - crash-points
          - deny
          - msrv
    steps:
      - uses: actions/checkout@v5
      - uses: taiki-e/install-action@v2
        with:
          tool: cargo-deny,just
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: just ${{ matrix.recipe }}
