# The stages of .ci/run, as parallel jobs.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  check:
    name: ${{ matrix.name }}
    # This image includes Chromium, which the console's tests need.
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        include:
          - name: Types and lint
            run: npm run check
          - name: Tests
            run: test -x /usr/bin/chromium && LONG_TESTS=true TEST_PERCENT=10 npm test -- --tags-filter='!nightly'
          - name: Simulation and model checking
            run: npm run sim -- --harsh --seeds 100 && npm run explore
          - name: etcd and browsers
            run: .ci/etcd
          - name: Kubernetes
            run: .ci/kubernetes --exclude '**/kubernetes-customers.test.ts'
            micromamba: true
          - name: S3
            run: .ci/s3
            micromamba: true
          - name: Monitoring
            run: .ci/monitoring
          - name: Runtimes
            run: .ci/runtimes
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      # The oldest supported major version. The npm scripts install the newer Node that the tools need.
      - uses: actions/setup-node@v6
        with:
          node-version: 20
          cache: npm
      - uses: mamba-org/setup-micromamba@v3
        if: matrix.micromamba
      - run: npm ci
      - run: ${{ matrix.run }}

  start:
    name: npm start on ${{ matrix.os }} with Node ${{ matrix.node }}
    runs-on: ${{ matrix.os }}
    timeout-minutes: 15
    strategy:
      fail-fast: false
      matrix:
        os: [macos-latest, windows-latest]
        # With Node 20, the launcher downloads a newer one.
        node: [20, 24]
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-node@v6
        with:
          node-version: ${{ matrix.node }}
      # On Windows, npm still runs its scripts with cmd.exe.
      - name: Install, start the server and store a key
        shell: bash
        run: |
          npm start > start.log 2>&1 &
          trap 'cat start.log' EXIT
          until grep -q 'Quorate is listening' start.log; do kill -0 $!; sleep 2; done
          curl --fail -X PUT http://127.0.0.1:8787/v1/kv/greeting -d hello
          test "$(curl --fail http://127.0.0.1:8787/v1/kv/greeting)" = hello
          until test -d dist; do sleep 2; done
          test "$(node dist/quorate.js get greeting --server http://127.0.0.1:8787)" = hello
      - run: npm run build
