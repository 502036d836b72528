"""``--peer-urls-file``, as people write it."""

from types import SimpleNamespace

import pytest

from raftkv.server.peers.url_file import PeerUrlsFile

AT_ONCE = SimpleNamespace(submit=lambda work, done: done(work()))


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_what_editors_add_is_ignored(tmp_path, caplog, encoding):
    text = "a = http://h:1 # new\r\n\r\n  # b=http://h:9\r\nb=https://[::1]:2\r\na=http://i:1"
    (tmp_path / "urls").write_bytes(text.encode(encoding))
    urls = PeerUrlsFile(str(tmp_path / "urls")).urls
    assert urls == {"a": ("http://h:1", "http://i:1"), "b": ("https://[::1]:2",)}
    assert not caplog.text


def test_a_wrong_line_is_reported_once_and_the_others_count(tmp_path, caplog):
    (tmp_path / "urls").write_text("a=http://h\nPASSWORD=secret\nb=http://h:2\n")
    file = PeerUrlsFile(str(tmp_path / "urls"))
    file.poll(AT_ONCE, pytest.fail)
    assert file.urls == {"b": ("http://h:2",)}
    first, second = caplog.messages
    assert 'line 1: URL address does not have the form "host:port": http://h; write it' in first
    assert "line 2 has no name or no URL" in second
    assert "secret" not in second


def test_an_unreadable_file_changes_nothing_and_a_missing_one_is_empty(tmp_path, caplog):
    path, seen = tmp_path / "urls", []
    file = PeerUrlsFile(str(path))
    for contents in (b"a=http://h:1", b"a=\xff", b"#" * 70_000):
        path.write_bytes(contents)
        file.poll(AT_ONCE, lambda: seen.append(file.urls))
    path.unlink()
    file.poll(AT_ONCE, lambda: seen.append(file.urls))
    assert seen == [{"a": ("http://h:1",)}, {}]
    assert caplog.text.count("the former URLs stay in use") == 2
