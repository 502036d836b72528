"""A file in memory can be read by its path, with any build of Python."""

from pathlib import Path

from kvclient.connections.memory_files import open_memory_file


def test_it_is_private_and_readable_without_memfd_create(monkeypatch):
    monkeypatch.delattr("os.memfd_create", raising=False)
    with open_memory_file() as file:
        file.write(b"key")
        file.flush()
        path = Path(f"/proc/self/fd/{file.fileno()}")
        assert path.read_bytes() == b"key"
        assert (path.stat().st_nlink, path.stat().st_mode & 0o077) == (0, 0)
