name: Long tests

on:
  schedule:
    - cron: "17 2 * * 6"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  list:
    runs-on: ubuntu-24.04
    outputs:
      parts: ${{ steps.list.outputs.parts }}
    steps:
      - uses: actions/checkout@v5
      - id: list
        run: echo "parts=$(./run test-long --list | jq -Rc 'split(" ")')" >>"$GITHUB_OUTPUT"

  part:
    needs: list
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.list.outputs.parts) }}
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # tests unpack earlier releases
      - uses: actions/setup-python@v6
        with:
          python-version: |
            3.10
            3.14
            3.12
      - uses: actions/setup-go@v6
        with:
          go-version: "1.26"
          cache: false # the tests build as root
      - id: conda
        uses: mamba-org/setup-micromamba@v2
        with:
          environment-name: programs
          create-args: -c conda-forge kubernetes-server kubernetes-client rclone seaweedfs
          init-shell: none
      - name: Put only the tests' programs into PATH
        run: sudo ln -sf "$PROGRAMS"/bin/{kube-apiserver,kubectl,rclone,weed} /usr/local/bin
        env:
          PROGRAMS: ${{ steps.conda.outputs.environment-path }}
      - run: sudo env "PATH=$PATH" ./run test-long ${{ matrix.part }}
      - if: always() # the log names the skipped tests
        run: cat .cache/long/*.log
