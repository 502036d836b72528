"""Maintenance through the client API: compaction, defragmentation, alarms, consistency.

Every call goes through the client API and has a deadline. What an engine does not serve is said
with the engine's own words.
"""

import re
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import TypeVar

from etcd_charm.cluster.errors import Retry
from etcd_charm.workload.admin import Admin, ask_revision, read_roles
from etcd_charm.workload.cluster_view import reword
from etcd_charm.workload.engines.interface import Fingerprint
from etcd_charm.workload.interfaces import Maintenance
from etcd_charm.workload.machine import host
from etcd_charm.workload.users import set_role
from etcdwire import messages
from etcdwire.errors import LEASE_EXISTS
from kvclient import Client, KvClientError, RequestError
from kvclient.methods.applied_index import save_applied_index

CALL_TIMEOUT_S = 10.0
SLOW_TIMEOUT_S = 1800.0
"""Defragmenting or hashing gigabytes."""
PAUSE_LEASE = int.from_bytes(b"jujupaus", "big")
"""A cluster grants an id only once at a time. Unlike a key, a lease makes no revision and no event."""
PAUSE_LEASE_S = 60
"""Longer than a member takes to stop. An action that is cut short holds other pauses up this long."""
RETRY_NOTICE = re.compile(r"^.*\nRetrying for up to .*\n", re.MULTILINE)
"""What raftkvctl tells someone who waits at a terminal: an error, and that it goes on."""
_Answer = TypeVar("_Answer")


class Upkeep(Maintenance):
    """Asks the members, as user `root`."""

    def __init__(self, admin: Admin, program: Path) -> None:
        """``program``: raftkvctl."""
        self._admin = admin
        self._program = program

    def _ask(
        self, urls: Sequence[str], ask: Callable[[Client], _Answer], timeout_s: float
    ) -> _Answer:
        problem = "no member answers"
        for url in urls:
            try:
                with Client([url], tls=self._admin.tls, timeout_s=timeout_s) as client:
                    return ask(client)
            except RequestError as error:
                raise Retry(error.message) from error
            except (KvClientError, OSError) as error:
                problem = str(error)
        raise Retry(problem)

    @contextmanager
    def reserve_pause(self, urls: Sequence[str]) -> Iterator[None]:
        with Client(urls, tls=self._admin.tls, timeout_s=CALL_TIMEOUT_S) as client:
            lease = None
            try:
                lease = client.lease_grant(PAUSE_LEASE_S, PAUSE_LEASE)
            except KvClientError as error:
                if error.message == LEASE_EXISTS.message:
                    raise Retry(
                        "not paused: another pause is under way, or was cut short in the last minute"
                    ) from error
            try:
                yield
            finally:
                if lease is not None:
                    with suppress(KvClientError):
                        client.lease_revoke(lease.lease_id)

    def compact(self, urls: Sequence[str], revision: int, *, physical: bool) -> int:
        # A call that is told to try again later does so for all its time: a short one goes first.
        present = self._ask(urls, ask_revision, CALL_TIMEOUT_S)
        wanted = revision or present

        def ask(client: Client) -> None:
            request = messages.CompactionRequest(wanted, physical)
            path = b"/etcdserverpb.KV/Compact"
            client.call(path, request, messages.CompactionResponse, is_write=True)

        self._ask(urls, ask, SLOW_TIMEOUT_S)
        return wanted

    def defragment(self, url: str) -> tuple[int, int]:

        def ask(client: Client) -> tuple[int, int]:
            before = client.status().db_size_bytes
            path = b"/etcdserverpb.Maintenance/Defragment"
            request = messages.DefragmentRequest()
            client.call(path, request, messages.DefragmentResponse, is_write=True)
            return before, client.status().db_size_bytes

        return self._ask([url], ask, SLOW_TIMEOUT_S)

    def disarm_alarms(self, urls: Sequence[str], *, only_nospace: bool = False) -> int:

        def ask(client: Client) -> int:
            path = b"/etcdserverpb.Maintenance/Alarm"
            raised = client.call(path, messages.AlarmRequest(), messages.AlarmResponse).alarms
            if only_nospace:
                raised = [one for one in raised if one.alarm == messages.AlarmType.NOSPACE]
            for alarm in raised:
                request = messages.AlarmRequest(
                    messages.AlarmAction.DEACTIVATE, alarm.memberID, alarm.alarm
                )
                client.call(path, request, messages.AlarmResponse, is_write=True)
            return len(raised)

        return self._ask(urls, ask, CALL_TIMEOUT_S)

    def save_applied_index(self, urls: Sequence[str]) -> None:
        self._ask(urls, save_applied_index, CALL_TIMEOUT_S)

    def set_role(self, urls: Sequence[str], name: str, role: str) -> None:
        self._ask(urls, lambda client: set_role(client, name, role), CALL_TIMEOUT_S)

    def list_users(self, urls: Sequence[str]) -> tuple[str, ...]:
        return self._ask(urls, lambda client: client.user_list(), CALL_TIMEOUT_S)

    def read_revision(self, url: str) -> int:
        return self._ask([url], ask_revision, CALL_TIMEOUT_S)

    def read_roles(
        self, urls: Sequence[str], names: Collection[str]
    ) -> Mapping[str, Sequence[str]]:
        return self._ask(urls, lambda client: read_roles(client, names), CALL_TIMEOUT_S)

    def diagnose(self, urls: Sequence[str], *, since: str, at: str) -> str:
        tls = self._admin.tls
        words = [str(self._program), "diagnose", f"--endpoints={','.join(urls)}"]
        words += [f"--cacert={tls.ca_file}", f"--cert={tls.cert_file}", f"--key={tls.key_file}"]
        words += [f"--at={at}"] if at else [f"--since={since}"]
        try:
            text = host.run_program(words, environment={"ETCDCTL_API": "3"}, includes_stderr=True)
        except host.ProgramFailed as error:
            reason = str(error).rpartition("Error: ")[2]
            raise Retry(reason.replace("--since=", "since=").replace("--at=", "at=")) from error
        return reword(RETRY_NOTICE.sub("", text)).rstrip("\n")

    def hash_data(self, url: str, revision: int) -> Fingerprint:
        self.read_revision(url)  # a short call goes first, as in `compact`

        def ask(client: Client) -> Fingerprint:
            answer = client.hash_kv(revision)
            return Fingerprint(answer.hash, answer.compact_revision, answer.revision)

        return self._ask([url], ask, SLOW_TIMEOUT_S)
