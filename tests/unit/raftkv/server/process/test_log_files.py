"""The log's settings, forms and rotation."""

import gzip
import json
import logging
import os
import time

import pytest

from raftkv.server.process.log_files import LogFile
from raftkv.server.process.log_formats import make_formatter
from raftkv.server.settings import flags
from raftkv.server.settings.log_settings import LogSettings, Rotation, read_log_settings

ROTATING = "--log-outputs=etcd.log", "--enable-log-rotation"


def read(*words):
    return read_log_settings(flags.read(words, {}))


def test_etcds_values_are_understood():
    assert read() == read("--log-outputs=default,systemd/journal") == LogSettings()
    assert read(*ROTATING).rotation == Rotation(100 << 20, 0, 0, False, False)
    text = '{"maxsize": 1, "MaxAge": 2, "maxbackups": 3, "localtime": true, "compress": true}'
    found = read(*ROTATING, f"--log-rotation-config-json={text}", "--log-format=console")
    assert found == LogSettings(
        ("etcd.log",), "console", Rotation(1 << 20, 172_800, 3, True, True)
    )


@pytest.mark.parametrize(
    "words",
    [
        ["--log-format=xml"],
        ["--enable-log-rotation=maybe"],
        ["--log-outputs=a,b", "--enable-log-rotation"],
        *(
            [*ROTATING, f"--log-rotation-config-json={text}"]
            for text in ("{", "[]", '{"maxsize": "1"}', '{"maxage": -1}')
        ),
    ],
)
def test_a_bad_value_is_only_a_warning(words):
    found = read(*words)
    assert found == LogSettings(problems=found.problems)
    assert "log lines go to standard error" in found.problems[0]


def test_a_configuration_file_may_hold_the_rotation_as_a_mapping(tmp_path):
    file = tmp_path / "etcd.yml"
    file.write_text(
        "log-outputs: [stderr, a.log]\nenable-log-rotation: true\nlog-rotation-config-json: {maxsize: 2}"
    )
    found = read(f"--config-file={file}")
    assert (found.outputs, found.rotation.size_bytes) == (("stderr", "a.log"), 2 << 20)


def test_a_line_break_stays_within_one_line_of_json():
    record = logging.LogRecord("raftkv", logging.WARNING, "a.py", 1, "key %s", ("a\nb",), None)
    (line,) = make_formatter("json").format(record).splitlines()
    assert json.loads(line)["msg"] == "key a\nb"


def test_rotation_keeps_the_newest_backups_and_no_old_ones(tmp_path):
    names = [f"etcd-200{year}-01-01T00-00-00.000.log" for year in range(4)]
    for name in (*names, "etcd-notes.log"):
        (tmp_path / name).touch()
    os.utime(tmp_path / names[3], (0, time.time() - 2000))
    file = LogFile(str(tmp_path / "etcd.log"), Rotation(10, 1000, 3, False, True), pytest.fail)
    assert file.write(b"first\n")
    assert file.write(b"second\n")
    (backup,) = tmp_path.glob("*.log.gz")
    assert gzip.decompress(backup.read_bytes()) == b"first\n"
    assert (tmp_path / "etcd.log").read_bytes() == b"second\n"
    assert {one.name for one in tmp_path.glob("*.log")} == {"etcd.log", "etcd-notes.log", names[2]}
