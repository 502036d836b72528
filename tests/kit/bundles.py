"""Bundles of the engine, as ``./run pack`` writes them."""

import tarfile
import zipfile
from pathlib import Path

from tests.kit.servers import ROOT

COMPILED = ROOT / "dist/raftkv-engine-compiled.tar.gz"


def unpack_engine(bundle: Path, target: Path) -> Path:
    """Unpack our own wheel, so that members can run from it."""
    with tarfile.open(bundle) as archive:
        (name,) = (name for name in archive.getnames() if name.startswith("raftkv-"))
        with zipfile.ZipFile(archive.extractfile(name)) as wheel:
            wheel.extractall(target)
    return target
