"""Servers of S3 that know their users: moto, from the clients' environment, rclone and SeaweedFS."""

import json
import os
import shutil
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

import pytest

from kvbackup.errors import BackupError
from kvbackup.storage.bucket import Bucket
from kvbackup.storage.s3 import S3Storage
from tests.kit.servers import free_ports
from tests.kit.waiting import wait_for

PROGRAMS = Path(__file__).resolve().parents[2] / ".cache/clients/bin"
MISSING = "no server of S3 here: ./run test installs it"
MAKE_USER = """
import json, sys
import boto3
session = boto3.Session("setup", "setup", region_name="us-east-1")
iam = session.client("iam", endpoint_url=sys.argv[1])
iam.create_user(UserName="backups")
rule = {"Effect": "Allow", "Action": "s3:*", "Resource": "*"}
policy = json.dumps({"Version": "2012-10-17", "Statement": rule})
iam.put_user_policy(UserName="backups", PolicyName="all", PolicyDocument=policy)
key = iam.create_access_key(UserName="backups")["AccessKey"]
session.client("s3", endpoint_url=sys.argv[1]).create_bucket(Bucket="backups")
print(json.dumps([key["AccessKeyId"], key["SecretAccessKey"]]))
"""
UNGUARDED = 4
"""These calls; after them it asks everybody for keys."""


@dataclass(frozen=True)
class BucketServer:
    """A server with the bucket `backups`, and the only keys that it lets in."""

    url: str
    access_key: str
    secret_key: str


def find_own_address(address: str) -> str:
    """This machine's address on the way to another one; nothing is sent."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        probe.connect((address, 9))
        own: str = probe.getsockname()[0]
    return own


@contextmanager
def serve_bucket(address: str, folder: Path) -> Iterator[BucketServer]:
    """Serve on an address of this machine; where the program is not to be had, skip the test."""
    if not (PROGRAMS / "moto_server").exists():
        pytest.skip(MISSING)
    (port,) = free_ports(1)
    url, log = f"http://{address}:{port}", folder / "moto.log"
    with log.open("wb") as stream:
        command = [str(PROGRAMS / "moto_server"), "-H", address, "-p", str(port)]
        environment = {**os.environ, "INITIAL_NO_AUTH_ACTION_COUNT": str(UNGUARDED)}
        process = subprocess.Popen(command, stdout=stream, stderr=stream, env=environment)
    try:
        wait_for(lambda: b"Running on" in log.read_bytes(), 60, "the server listens")
        setup = [str(PROGRAMS / "python"), "-c", MAKE_USER, url]
        keys = json.loads(subprocess.run(setup, check=True, stdout=subprocess.PIPE).stdout)
        yield BucketServer(url, *keys)
    finally:
        process.terminate()
        process.wait()


@contextmanager
def serve_other(name: str, folder: Path) -> Iterator[BucketServer]:
    """Serve on loopback with `rclone` or SeaweedFS's `weed`; skip the test if it is not in PATH."""
    program = shutil.which(name)
    if program is None:
        pytest.skip(f"{name} is not in PATH: conda-forge has it")
    port, *others = free_ports(8)
    server = BucketServer(f"http://127.0.0.1:{port}", "backups", "not-a-real-secret")
    data = folder / "data"
    data.mkdir()
    if name == "rclone":
        words = ["serve", "s3", str(data), f"--addr=127.0.0.1:{port}", "--config=/dev/null"]
        words.append(f"--auth-key={server.access_key},{server.secret_key}")
    else:
        words = _list_weed_flags(server, folder, port, others)
    with (folder / f"{name}.log").open("wb") as log:
        process = subprocess.Popen([program, *words], stdout=log, stderr=log, cwd=folder)
    try:
        wait_for(lambda: _make_bucket(server), 120, "the server takes objects")
        yield server
    finally:
        process.kill()
        process.wait()


def _list_weed_flags(
    server: BucketServer, folder: Path, port: int, others: list[int]
) -> list[str]:
    keys = {"accessKey": server.access_key, "secretKey": server.secret_key}
    user = {"name": "backups", "credentials": [keys], "actions": ["Admin"]}
    (folder / "s3.json").write_text(json.dumps({"identities": [user]}))
    names = [
        f"{part}.port{kind}" for part in ("master", "volume", "filer") for kind in ("", ".grpc")
    ]
    return [
        *(
            "server",
            "-s3",
            "-dir=data",
            "-ip=127.0.0.1",
            "-ip.bind=127.0.0.1",
            "-s3.config=s3.json",
        ),
        *("-master.telemetry=false", "-s3.port.iceberg=0", "-volume.max=100", f"-s3.port={port}"),
        *("-filer.localSocket=filer.sock", "-s3.localSocket=s3.sock", "-volume.minFreeSpace=0"),
        *(f"-{name}={one}" for name, one in zip([*names, "s3.port.grpc"], others, strict=True)),
    ]


def _make_bucket(server: BucketServer) -> bool:
    bucket = Bucket("backups", server.access_key, server.secret_key, server.url)
    storage = S3Storage(bucket)
    with suppress(BackupError), storage._connect(is_brief=True) as client:
        client.make_bucket("backups")
    with suppress(BackupError):
        storage.write("probe", b"probe")
        storage.delete(["probe"])
        return True
    return False
