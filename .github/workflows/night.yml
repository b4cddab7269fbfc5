# The long tests with new seeds, and the advisories of the dependencies. A failure prints the command that repeats it.
name: night

on:
  schedule:
    - cron: "17 1 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  night:
    strategy:
      fail-fast: false
      matrix:
        part: [advisories, simulation, rust, builds, reactor, fallback, aarch64, clients, crash, chaos, fuzz, upgrades, soak, rigs, machine]
    uses: ./.github/workflows/run.yml
    with:
      arguments: night ${{ matrix.part }}
      minutes: 360
