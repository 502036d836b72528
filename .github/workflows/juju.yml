name: Real Juju

on:
  schedule:
    - cron: "17 2 * * 0"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  three-units:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    strategy:
      fail-fast: false
      matrix:
        juju: ["3.6", "4.0"]
        base: [ubuntu@22.04, ubuntu@24.04, ubuntu@26.04]
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the story starts with the last release
      - name: Bootstrap a controller on LXD
        run: |
          sudo snap install --classic concierge
          sudo concierge prepare --preset machine --juju-channel ${{ matrix.juju }}/stable
      - name: Pack the charm that users get
        run: |
          charmcraft pack --platform "${{ matrix.base }}:amd64"
          mv -- *.charm "$RUNNER_TEMP/etcd.charm"
      - run: ./run test-juju
        env:
          JUJU_CHARM: ${{ runner.temp }}/etcd.charm
          JUJU_BASE: ${{ matrix.base }}
