"""A mistyped URL does not become a local path."""

from argparse import ArgumentTypeError
from pathlib import Path

import pytest

from raftkvctl.past.backup_flags import parse_source


@pytest.mark.parametrize("text", ["s3:/b/e", "S3:b/e", "file:/b/e"])
def test_a_mistyped_url_is_refused_unless_a_backup_is_there(text, tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    with pytest.raises(ArgumentTypeError, match=f"{text} is neither s3://BUCKET/PREFIX"):
        parse_source(text)
    parse_source(f"./{text}").mkdir(parents=True)
    assert parse_source(text) == Path(text)
    assert "Warning: using a local path" in capsys.readouterr().err
