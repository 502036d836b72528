"""Members accept an alarm whose number has no name: all tools show it, and can end it."""

import json
import urllib.request
from pathlib import Path

import pytest

from etcdwire import messages as m
from etcdwire import messages_auth as ma
from raftkvctl import printing
from raftkvctl.__main__ import run
from raftkvctl.cluster.users import _print_role
from tests.kit.servers import PATIENT_S, Cluster

pytestmark = pytest.mark.long


def test_it_is_shown_and_ended(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    with Cluster("raftkv", tmp_path) as cluster, cluster.client() as client:
        url, alarm = cluster.endpoints[0], m.AlarmRequest(m.AlarmAction.ACTIVATE, 1, 7)
        client.call(b"/etcdserverpb.Maintenance/Alarm", alarm, m.AlarmResponse, is_write=True)
        for command, code, text in (
            ("alarm list", 0, "alarm:7"),
            ("alarm list -w fields", 0, '"AlarmType" : 7'),
            ("alarm list -w json", 0, '"alarm":7'),
            ("endpoint health", 1, "Active Alarm(s): UNKNOWN"),
        ):
            assert run(["--endpoints", url, *command.split()]) == code
            assert text in "".join(capsys.readouterr())
        with urllib.request.urlopen(f"{url}/dashboard/state", timeout=PATIENT_S) as answer:
            assert json.load(answer)["alarms"] == [{"member": "1", "type": "7"}]
        assert [one.kind for one in client.alarm_disarm()] == ["7"]
        assert not client.alarm_list()


def test_so_is_a_permission_shown(capsys: pytest.CaptureFixture[str]) -> None:
    printing.print_fields(ma.AuthRoleGetResponse(m.ResponseHeader(), [ma.Permission(7, b"a")]))
    assert '"PermType" :  7' in capsys.readouterr().out


def test_an_unknown_permission_is_listed_as_no_right(capsys: pytest.CaptureFixture[str]) -> None:
    _print_role("r", ma.AuthRoleGetResponse(m.ResponseHeader(), [ma.Permission(7, b"a")]))
    assert capsys.readouterr().out == "Role r\nKV Read:\nKV Write:\n"


def test_an_alarm_of_no_member_reaches_the_alerts(tmp_path: Path) -> None:
    with Cluster("raftkv", tmp_path) as cluster, cluster.client() as client:
        alarm = m.AlarmRequest(m.AlarmAction.ACTIVATE, 1, m.AlarmType.NOSPACE)
        client.call(b"/etcdserverpb.Maintenance/Alarm", alarm, m.AlarmResponse, is_write=True)
        name = 'etcd_debugging_server_alarms{alarm_type="NOSPACE",server_id="1"}'
        assert cluster.members[0].read_metric(name) == 1
