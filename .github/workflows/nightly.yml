name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  run:
    name: ${{ matrix.steps }}
    runs-on: ubuntu-24.04
    timeout-minutes: 350 # GitHub ends a job after six hours.
    strategy:
      fail-fast: false
      matrix:
        # The step skips reads the results of test and test-real, so the three share a job.
        steps:
          - build lint check-generate lint-python test race test-real skips
          - systemd install bare bare-user
          - protocol compat upgrade too-old old-keepers migration planted
          - bench ways console demo torture
          - histories gates fuzz
          - replay sim sim-fixed sim-race-fixed sim-race
          - mutants
          - raft-search raft-mutants
          - disk-search disk-mutants
          - race-product
          - long
    # The tests install Debian's packages, and create namespaces and cgroups.
    container:
      image: golang:1.26-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # The tests of upgrades build releases from the history.
          persist-credentials: false
      - name: Trust the checkout
        run: git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - uses: mamba-org/setup-micromamba@v2 # for ruff, mypy and the frameworks of the long tests
        with:
          init-shell: none
      - run: .ci/nightly ${{ matrix.steps }}
