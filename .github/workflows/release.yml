# Turns a tag such as v0.8.0 into a release of this repository. See docs/downloads.md.
name: Release

on:
  push:
    tags: ["v[0-9]*"]

# Only the job `publish` can write, and only jobs that compile nothing receive secrets.
permissions:
  contents: read

concurrency:
  group: release-${{ github.ref }}

jobs:
  # Refuses a wrong tag before the long jobs start.
  tag:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: ./scripts/github/notes.sh "$GITHUB_REF_NAME"

  test:
    needs: tag
    uses: ./.github/workflows/ci.yml

  build:
    needs: tag
    strategy:
      matrix:
        target: [x86_64-unknown-linux-gnu, aarch64-unknown-linux-gnu]
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    # A newer system would build programs that need a newer glibc.
    container: rust:1-bookworm
    env:
      TARGET: ${{ matrix.target }}
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: ./scripts/github/prepare.sh packages
      - run: ./scripts/package.sh --target "$TARGET" --out target/packages
      - uses: actions/upload-artifact@v7
        with:
          name: packages-${{ matrix.target }}
          path: target/packages
          if-no-files-found: error
          retention-days: 7

  assets:
    needs: [test, build]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    # The SBOMs take the versions of Debian's libraries from this system.
    container: rust:1-bookworm
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: ./scripts/github/prepare.sh packages
      - uses: actions/download-artifact@v8
        with:
          pattern: packages-*
          path: target/packages
      - run: ./scripts/github/assets.sh target/assets target/packages/*
        env:
          SIGNING_KEY: ${{ secrets.SIGNING_KEY }}
      - uses: actions/upload-artifact@v7
        with:
          name: assets
          path: target/assets
          if-no-files-found: error
          retention-days: 7

  publish:
    needs: assets
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v8
        with:
          name: assets
          path: target/assets
      - run: ./scripts/github/publish.sh "$GITHUB_REF_NAME" target/assets
        env:
          GH_TOKEN: ${{ github.token }}

  images:
    needs: publish
    if: vars.IMAGE_PREFIX != ''
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: sudo ./scripts/github/prepare.sh images
      - uses: actions/download-artifact@v8
        with:
          name: assets
          path: target/assets
      - run: ./scripts/github/push-images.sh "$GITHUB_REF_NAME" target/assets
        env:
          IMAGE_PREFIX: ${{ vars.IMAGE_PREFIX }}
          REGISTRY_USER: ${{ vars.REGISTRY_USER }}
          REGISTRY_PASSWORD: ${{ secrets.REGISTRY_PASSWORD }}
