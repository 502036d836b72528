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
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the story starts with the last release
      - name: Bootstrap a controller on LXD
        run: |
          sudo snap install --classic concierge
          sudo concierge prepare --preset machine --juju-channel ${{ matrix.juju }}/stable
      - name: Run the story, except the steps that need localjuju's faults
        run: >-
          ./run test tests/integration/etcd/test_three_units.py
          -k 'not (reboots or lost_quorum or agent_has_restarted)'
        env:
          JUJU_FOR_TESTS: /snap/bin/juju
          JUJU_STORAGE_POOL: rootfs # containers have no loop devices
