# A tag publishes a release. A manual run is a rehearsal: it leaves the same files as the artifact `release`.
name: release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  test:
    uses: ./.github/workflows/run.yml
    with:
      arguments: ci
      minutes: 90

  build:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    # The image gets its shell and its CA certificates from this Debian.
    container: rust:1.95-bookworm
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Prepare
        run: |
          git config --global --add safe.directory "$PWD"
          apt-get update -q
          apt-get upgrade -y -q
          apt-get install -y -q --no-install-recommends python3-venv
          cargo fetch --locked
      - if: github.event_name == 'push'
        run: cargo xtask package tag "$GITHUB_REF_NAME"
      - run: cargo xtask package archive
      - run: cargo xtask package deb
      - run: cargo xtask package image
      - run: cargo xtask package wheel
      - uses: actions/upload-artifact@v4
        with:
          name: packages-${{ runner.arch }}
          path: target/package
          if-no-files-found: error

  collect:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    container: rust:1.95-bookworm
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$PWD"
      - uses: actions/download-artifact@v4
        with:
          pattern: packages-*
          merge-multiple: true
          path: target/package
      - run: cargo xtask package helm
      - run: cargo xtask package notes --tree "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME"
      - run: cargo xtask package checksums
      - uses: actions/upload-artifact@v4
        with:
          name: release
          path: target/package
          if-no-files-found: error

  # The only job that may write runs no code of the repository or of its dependencies.
  publish:
    if: github.event_name == 'push'
    needs: [test, collect]
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: release
      - run: sha256sum --check --strict SHA256SUMS
      - env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: gh release create "$GITHUB_REF_NAME" --verify-tag --title "Weir ${GITHUB_REF_NAME#v}" --notes-file notes.md weir* SHA256SUMS
