# `charmcraft pack` makes one charm for each base, with the engine compiled for that base's Python.
# `./run pack` makes one charm of the same layout for all bases.
type: charm
platforms:
  ubuntu@22.04:amd64:
  ubuntu@22.04:arm64:
  ubuntu@24.04:amd64:
  ubuntu@24.04:arm64:
  ubuntu@26.04:amd64:
  ubuntu@26.04:arm64:

parts:
  charm:
    plugin: nil
    source: .
    build-packages:
      - gcc
      - libc6-dev
      - python3-dev
      - python3-venv
    override-build: |
      # Ubuntu's own setuptools is too old. pbr builds charmhelpers, and mypy compiles the engine.
      venv="$CRAFT_PART_BUILD/../venv"
      python3 -m venv "$venv"
      grep -oE '^[a-z][^\\]+' requirements/dev.txt >"$venv/pins.txt"
      "$venv/bin/python" -m pip install -c "$venv/pins.txt" mypy pbr pyyaml setuptools wheel
      "$venv/bin/python" tools/pack.py --into "$CRAFT_PART_INSTALL"
