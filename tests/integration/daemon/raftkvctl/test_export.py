"""Export and import, against raftkvd and etcd."""

import io
import os
import random
import shutil
import subprocess
import sys

import pytest

from etcdwire.messages import KeyValue
from kvclient import put
from raftkvctl.__main__ import run
from raftkvctl.keys.export_format import format_row
from tests.kit.servers import Cluster, command_of
from tests.kit.waiting import wait_for

ROWS = {b"app/empty": b"", b"app/text": "Zürich\n".encode(), b"app/\xff": bytes(range(256))}


@pytest.fixture(scope="module", params=["raftkv", "etcd"])
def cluster(request, tmp_path_factory):
    if command_of(request.param) is None:
        pytest.skip("etcd is not in PATH")
    flags = ["--max-txn-ops=100", "--max-request-bytes=1000000"]
    with Cluster(request.param, tmp_path_factory.mktemp("export"), flags=flags) as started:
        yield started


@pytest.fixture
def client(cluster):
    with cluster.client() as connected:
        connected.delete_prefix("")
        connected.txn(then=[put(key, value) for key, value in ROWS.items()])
        connected.put("app0", "outside")
        yield connected


@pytest.fixture
def ctl(cluster, capsys):
    def run_command(*words, code=0):
        result = run(
            ["--endpoints", cluster.endpoints[0], "--command-timeout=60s", *map(str, words)]
        )
        captured = capsys.readouterr()
        assert result == code, captured
        return captured

    return run_command


@pytest.fixture
def file(client, ctl, tmp_path):
    path = tmp_path / "app.jsonl"
    path.write_text(ctl("export", "app/").out)
    return path


class Terminal(io.StringIO):
    """Answers the question, after something else has happened."""

    def __init__(self, answer, meanwhile=lambda: None):
        super().__init__(answer)
        self.meanwhile = meanwhile

    def isatty(self):
        return True

    def readline(self):
        self.meanwhile()
        return super().readline()


def read(client, prefix):
    return {b"app/" + key.removeprefix(prefix): value for key, value in client.get_prefix(prefix)}


def test_a_prefix_is_copied_under_another(client, ctl, file):
    words = ("import", file, "--prefix=app/", "--dest-prefix=new/")
    assert "create 3, change 0, skip 0" in ctl(*words, "--dry-run").out
    assert not read(client, b"new/")
    assert ctl(*words, "--yes").out.endswith("Wrote 3 of 3 keys.\n")
    assert read(client, b"new/") == ROWS
    assert ctl(*words, "--yes").out.endswith("skip 3\n  skip 3: same value\n")


def test_it_overwrites_only_when_told_to(client, ctl, file):
    client.put("app/text", "mine")
    assert "skip 1: different value; --overwrite" in ctl("import", file, "-y").out
    assert client.get("app/text") == b"mine"
    assert 'change "app/text"' in ctl("import", file, "-y", "--overwrite").out
    assert read(client, b"app/") == ROWS


def test_a_list_of_keys_erases_values_only_when_told_to(client, ctl, file):
    whole = ctl("get", "app0", "-w", "json").out
    file.write_text(whole + ctl("get", "app/", "--prefix", "--keys-only", "-w", "json").out)
    refusal = ctl("import", file, "-y", "--overwrite", code=3).err
    assert (
        'would empty "app/text": run `get` without --keys-only, or add --erase-values' in refusal
    )
    assert read(client, b"app/") == ROWS
    ctl("import", file, "-y", "--overwrite", "--erase-values")
    assert read(client, b"app/") == dict.fromkeys(ROWS, b"")


def test_an_empty_value_among_others_is_imported(client, ctl, file):
    file.write_text(ctl("get", "app/", "--prefix", "-w", "json").out)
    client.put("app/empty", "filled")
    assert not ctl("import", file, "-y", "--overwrite", "--prefix=app/empty").err
    assert read(client, b"app/") == ROWS


@pytest.mark.parametrize(
    ("text", "warning"),
    [
        ('{"key": "YXBwL2E=", "value": "MQ=="}', "look like base64"),
        ('{"kvs": [{"key": "/app/key", "value": "true"}]}', "already decoded"),
        ('{"kvs": [{"key": "YQ=="}]}', "--keys-only"),
        ('{"header": {}}', "no keys"),
    ],
)
def test_output_that_seems_filtered_gets_a_warning(ctl, file, text, warning):
    assert not ctl("import", file, "--dry-run").err
    file.write_text(text)
    assert warning in ctl("import", file, "--dry-run").err


def test_it_asks_and_keeps_what_others_write_meanwhile(client, ctl, file, monkeypatch):
    client.delete_prefix("app/")
    monkeypatch.setattr("sys.stdin", io.StringIO("y\n"))
    assert "add --yes" in ctl("import", file, code=128).err
    monkeypatch.setattr("sys.stdin", Terminal("\n"))
    assert ctl("import", file, code=1).out.endswith("Nothing was written.\n")
    assert not read(client, b"app/")
    monkeypatch.setattr("sys.stdin", Terminal("y\n", lambda: client.put("app/text", "theirs")))
    assert '"app/text" was not written' in ctl("import", file, "--overwrite", code=1).err
    assert read(client, b"app/") == ROWS | {b"app/text": b"theirs"}


def test_keys_with_a_lease_are_skipped_or_written_without_one(client, ctl, file):
    client.put("app/leased", "up", lease=client.lease_grant(600).lease_id)
    exported = ctl("export", "app/")
    assert "Keys with a lease: 1" in exported.err
    file.write_text(exported.out)
    client.delete("app/leased")
    assert "skip 1: had a lease" in ctl("import", file, "-y").out
    assert client.get("app/leased") is None
    ctl("import", file, "-y", "--ignore-lease")
    assert '{"key": "app/leased", "value": "up"}\n' in ctl("export", "app/").out


@pytest.mark.parametrize("line", ["{", '{"key": "app/text", "value": "twice"}'])
def test_a_bad_line_is_named_before_anything_is_written(client, ctl, file, line):
    client.delete_prefix("app/")
    file.write_text(f"{file.read_text()}{line}\n")
    assert f"{file}, line 4: " in ctl("import", file, "-y", "--max-txn-ops=1", code=3).err
    assert not read(client, b"app/")


def test_an_earlier_revision_is_exported_until_it_is_compacted(client, ctl, file):
    revision = client.put("app/text", "later")
    assert ctl("export", "app/", f"--rev={revision - 1}").out == file.read_text()
    client.compact(revision)
    assert "give a later --rev" in ctl("export", "app/", f"--rev={revision - 1}", code=1).err


def test_it_fits_its_transactions_to_the_servers_limits(client, ctl, file):
    lines = [f'{{"key": "many/{number}", "value": ""}}\n' for number in range(300)]
    file.write_text("".join(lines) + f'{{"key": "many/1x", "value": "{"x" * 1_000_001}"}}')
    done = ctl("import", file, "-y", code=1)
    assert "Wrote 300 of 301 keys." in done.out
    assert '"many/1x" was not written: it exceeds' in done.err
    assert ctl("export", "many/").out == "".join(sorted(lines))


@pytest.mark.skipif(shutil.which("etcdctl") is None, reason="etcdctl is not in PATH")
def test_etcdctls_json_is_imported_from_a_pipe(cluster, client):
    address = f"--endpoints={cluster.endpoints[0]}"
    get = ["etcdctl", address, "get", "app/", "--prefix", "-w", "json"]
    words = [sys.executable, "-m", "raftkvctl", address, "import", "-", "-y", "--dest-prefix=b/"]
    subprocess.run(words, input=subprocess.check_output(get), check=True)
    assert read(client, b"b/app/") == ROWS


@pytest.mark.long
def test_a_large_import_continues_after_a_kill_and_an_export_ignores_writes(
    cluster, client, tmp_path
):
    """``EXPORTED_KEYS=1000000`` runs it at full size."""
    count, chance = int(os.environ.get("EXPORTED_KEYS", "30000")), random.Random(1)
    file = tmp_path / "large.jsonl"
    with file.open("wb") as lines:
        for number in range(count):
            lines.write(format_row(KeyValue(b"big/%07d" % number, value=chance.randbytes(64))))
    command = [sys.executable, "-m", "raftkvctl", f"--endpoints={cluster.endpoints[0]}"]
    command.append("--command-timeout=60s")
    words = [*command, "import", file, "-y", "--max-txn-ops=100"]
    with subprocess.Popen(words) as first:
        wait_for(lambda: client.get("big/0000000") is not None, 300, "it writes")
        first.kill()
    last = b"big/%07d" % (count - 1)
    assert client.get(last) is None
    subprocess.run(words, check=True)
    with subprocess.Popen([*command, "export", "big/"], stdout=subprocess.PIPE) as export:
        start = export.stdout.readline()
        client.put(last, "written during the export")
        is_exact = start + export.stdout.read() == file.read_bytes()
    assert (export.returncode, is_exact) == (0, True)


def test_ordinary_slips_are_accepted_or_named(client, ctl, tmp_path):
    file = tmp_path / "app.jsonl"
    assert "app.jsonl" in ctl("import", file, code=1).err
    file.write_text(ctl("export", "app/", "--prefix").out)
    said = ctl("import", file, "--prefix=app/", "--dest-prefix=staging", "--dry-run")
    assert "--dest-prefix staging does not" in said.err
