# Runs .ci/run as root in a privileged Debian container: the tests need io_uring, mounts, loop devices and namespaces.
name: run

on:
  workflow_call:
    inputs:
      arguments:
        description: The arguments of .ci/run
        type: string
        required: true
      minutes:
        description: The time after which the job is stopped
        type: number
        required: true

permissions:
  contents: read

jobs:
  run:
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ inputs.minutes }}
    container:
      image: rust:1.95-bookworm
      options: --privileged --init --ulimit memlock=-1
      # Loop devices that a test makes appear only in the host's /dev. An overlay file system has no direct I/O.
      volumes:
        - /dev:/dev
        - /mnt:/tmp
    steps:
      - uses: actions/checkout@v4
        with:
          # The upgrade tests build the earlier releases.
          fetch-depth: 0
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - name: Test
        shell: bash
        env:
          ARGUMENTS: ${{ inputs.arguments }}
        run: |
          chmod 1777 /tmp
          git config --global --add safe.directory "$PWD"
          read -ra arguments <<<"$ARGUMENTS"
          .ci/run "${arguments[@]}"
