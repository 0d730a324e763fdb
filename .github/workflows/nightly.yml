# CI derives its seeds from the commit. These jobs try new ones, and print them so that a failure can be replayed.
name: Nightly

on:
  schedule:
    - cron: "17 3 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  random:
    name: ${{ matrix.name }}
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    strategy:
      fail-fast: false
      matrix:
        include:
          - name: Tests
            run: test -x /usr/bin/chromium && LONG_TESTS=true TEST_SEED=random npm test
          - name: Simulation
            run: npm run sim -- --random --seeds 5000
          - name: Simulation with more faults
            run: npm run sim -- --random --harsh --seeds 5000
          - name: Simulation of whole deployments
            run: npm run sim:deployment -- --minutes 60
          - name: Simulation of a year
            run: YEAR_ROUNDS=24 YEAR_SEED=$RANDOM LONG_TESTS=true npm test -- test/sim/year
          - name: Mutants
            run: npm run mutants
          - name: Real programs
            run: TEST_SEED=random .ci/programs
            micromamba: true
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-node@v6
        with:
          node-version: 20
          cache: npm
      - uses: mamba-org/setup-micromamba@v3
        if: matrix.micromamba
      - run: npm ci
      - run: ${{ matrix.run }}
