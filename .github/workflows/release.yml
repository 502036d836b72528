name: Release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  version:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v5
      - name: Check that the tag names this version
        if: github.ref_type == 'tag'
        run: |
          grep -Fx "VERSION: Final = \"${GITHUB_REF_NAME#v}\"" src/etcdwire/release.py

  build:
    needs: version
    runs-on: ${{ matrix.arch == 'arm64' && 'ubuntu-24.04-arm' || 'ubuntu-24.04' }}
    timeout-minutes: 240
    strategy:
      fail-fast: false
      matrix:
        arch: [amd64, arm64]
        packer: [run, charmcraft]
        base: [ubuntu@22.04, ubuntu@24.04, ubuntu@26.04]
        exclude: # ./run pack compiles the engine for the runner's Python
          - {packer: run, base: ubuntu@22.04}
          - {packer: run, base: ubuntu@26.04}
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the story starts with the last release
      - name: Bootstrap a controller on LXD
        run: |
          sudo snap install --classic concierge
          sudo concierge prepare --preset machine --juju-channel 3.6/stable
      - run: mkdir "$RUNNER_TEMP/release"
      - name: Pack the charm for all bases, the engine bundle and the wheels
        if: matrix.packer == 'run'
        run: |
          sudo apt-get update
          sudo apt-get install -y gcc python3-dev
          ./run pack
          test -e dist/compiled
          cp dist/etcd.charm "$RUNNER_TEMP/release/etcd_${{ matrix.arch }}.charm"
          cp dist/raftkv-engine.tar.gz "$RUNNER_TEMP/release/raftkv-engine_${{ matrix.arch }}.tar.gz"
          cp dist/*.whl "$RUNNER_TEMP/release"
      - name: Pack the charm for one base, for Charmhub
        if: matrix.packer == 'charmcraft'
        run: |
          charmcraft pack --platform "${{ matrix.base }}:${{ matrix.arch }}"
          # An artifact's file names may not contain a colon.
          for charm in *.charm; do mv "$charm" "$RUNNER_TEMP/release/${charm//:/-}"; done
      - name: Run that charm before anybody can download it
        run: JUJU_CHARM=$(echo "$RUNNER_TEMP"/release/*.charm) ./run test-juju
        env:
          JUJU_BASE: ${{ matrix.base }}
      - run: sha256sum -- *.* >SHA256SUMS_${{ matrix.arch }}
        working-directory: ${{ runner.temp }}/release
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.packer }}-${{ matrix.base }}-${{ matrix.arch }}
          path: ${{ runner.temp }}/release
