name: Full test run

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  list:
    name: List the parts
    runs-on: ubuntu-24.04
    outputs:
      parts: ${{ steps.list.outputs.parts }}
    steps:
      - uses: actions/checkout@v5
      - id: list
        run: echo "parts=$(scripts/full-test --list | jq -Rnc '[inputs]')" >> "$GITHUB_OUTPUT"

  part:
    name: ${{ matrix.part }}
    needs: list
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ matrix.part == 'extended-large-state' && 300 || 90 }}
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.list.outputs.parts) }}
    # The suites run as root and install Debian packages. Hadoop's test nodes need mount namespaces.
    container:
      image: python:3.11-bookworm
      options: --init --privileged --shm-size=2g
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the upgrade test builds the previous release
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      # The checkout belongs to the runner's user, not to the container's.
      - run: |
          git config --global --add safe.directory "$PWD"
          git config --global --add safe.directory "$PWD/.git"
      - run: scripts/full-test --results build/full-test ${{ matrix.part }}
      - if: always()
        uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.part }}
          path: build/full-test

  time-limits:
    name: Recovery times and other limits
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    container:
      image: python:3.11-bookworm
      options: --init --privileged --shm-size=2g
    steps:
      - uses: actions/checkout@v5
      - run: git config --global --add safe.directory "$PWD"
      - run: scripts/bench time-limits
        env:
          FLOW_LOCKED: "yes"

  status:
    name: Report
    needs: part
    if: always()
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v5
      - uses: actions/download-artifact@v5
        with:
          path: build/full-test
          merge-multiple: true
      - run: scripts/full-test --results build/full-test --status
