# The parts of .ci/run, as parallel jobs.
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
  list:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      parts: ${{ steps.list.outputs.parts }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - id: list
        shell: bash
        run: .ci/run --list | jq -Rnr '"parts=\([inputs])"' >> "$GITHUB_OUTPUT"

  check:
    name: ${{ matrix.part }}
    needs: list
    # This image includes Chromium, which the console's tests need.
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.list.outputs.parts) }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-node@v7
        with:
          node-version: 26
          cache: npm
      - uses: mamba-org/setup-micromamba@v3
      - run: npm ci
      - run: .ci/run ${{ matrix.part }}

  start:
    name: npm start on ${{ matrix.os }}
    runs-on: ${{ matrix.os }}
    timeout-minutes: 30
    strategy:
      fail-fast: false
      matrix:
        os: [macos-latest, windows-latest]
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-node@v7
        with:
          node-version: 26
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
      - name: Create a project in a path with a space, and run its test
        shell: bash
        run: |
          npm run create -- "../My Projects/my-app"
          cd "../My Projects/my-app"
          grep '"quorate": "file:quorate-worker-.*\.tgz"' package.json
          npm test
