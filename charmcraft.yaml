# For `charmcraft pack` on Ubuntu. `./run pack` makes a charm of the same layout anywhere, which
# also runs on several minor versions of Python.
type: charm
base: ubuntu@24.04
build-base: ubuntu@24.04
platforms:
  amd64:
  arm64:

parts:
  charm:
    plugin: nil
    source: .
    build-packages:
      - python3-venv
    override-build: |
      # Ubuntu's own setuptools is too old. The charm's lock pins a newer one, PyYAML, and pbr,
      # which builds charmhelpers.
      python3 -m venv "$CRAFT_PART_BUILD/../venv"
      python="$CRAFT_PART_BUILD/../venv/bin/python"
      grep -E '^(pbr|pyyaml|setuptools)==' requirements/charm.txt | cut -d' ' -f1 | xargs "$python" -m pip install
      "$python" tools/pack.py --into "$CRAFT_PART_INSTALL" --arch "$CRAFT_ARCH_BUILD_FOR"
