name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

env:
  FLOW_LOCKED: "yes"

jobs:
  core:
    name: Checks and core suite
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
          cache: pip
          cache-dependency-path: .ci/requirements.txt
      - run: scripts/install --dev
        env:
          FLOW_PYTHON: python
      - run: scripts/check
      - run: scripts/docs
      - run: scripts/test

  oldest-python:
    name: Core suite on the oldest Python
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-python@v6
        with:
          python-version: "3.11"
      - run: scripts/test
        env:
          FLOW_PYTHON: python

  all:
    name: Servers, browser and Hadoop
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # The suites run as root and install Debian packages. Hadoop's test nodes need mount namespaces.
    container:
      image: python:3.14-bookworm
      options: --init --privileged --shm-size=2g
    steps:
      - uses: actions/checkout@v5
      - run: scripts/test --all --skip core
