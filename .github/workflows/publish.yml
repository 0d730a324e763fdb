# Publishes the three packages when a tag such as v1.2.3 is pushed. See CONTRIBUTING.md.
name: Publish

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+"]

permissions:
  contents: read

jobs:
  ci:
    uses: ./.github/workflows/ci.yml

  pack:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - run: npm ci
      # Trusted publishing requires each package to name the repository that publishes it.
      - run: npm pkg set repository.type=git "repository.url=git+$GITHUB_SERVER_URL/$GITHUB_REPOSITORY.git"
      - run: npm run release -- --tag "$GITHUB_REF_NAME"
      - uses: actions/upload-artifact@v7
        with:
          name: packages
          path: release/*.tgz
          if-no-files-found: error

  # Each package has its own job, so you can retry one after another has been published.
  publish:
    needs: [ci, pack]
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    environment: npm
    permissions:
      # For npm's trusted publishing, which needs no stored token.
      id-token: write
    strategy:
      fail-fast: false
      matrix:
        package: [quorate, quorate-client, quorate-worker]
    steps:
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - uses: actions/download-artifact@v8
        with:
          name: packages
      - name: Publish the tested tarball
        env:
          NPM_TOKEN: ${{ secrets.NPM_TOKEN }}
          PACKAGE: ${{ matrix.package }}
        run: |
          if [ -n "$NPM_TOKEN" ]; then
            registry=$(npm config get registry)
            # npm expands the variable when it reads the file, so the token is never written to disk.
            echo "//${registry#*://}:_authToken=\${NPM_TOKEN}" >> ~/.npmrc
          fi
          npm publish "./$PACKAGE-${GITHUB_REF_NAME#v}.tgz" --access public
