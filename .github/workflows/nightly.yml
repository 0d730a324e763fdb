# The parts of .ci/nightly, as parallel jobs.
name: Nightly

on:
  schedule:
    - cron: "17 3 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  nightly:
    name: ${{ matrix.part }}
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    strategy:
      fail-fast: false
      matrix:
        part:
          [
            tests,
            programs,
            languages,
            frameworks,
            releases,
            workerd,
            simulations,
            year,
            mutants,
            seeds,
          ]
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-node@v7
        with:
          node-version: 26
          cache: npm
      - uses: mamba-org/setup-micromamba@v3
        if: matrix.part == 'programs' || matrix.part == 'languages'
      - run: npm ci
      - run: .ci/nightly --minutes 120 ${{ matrix.part }}
