"""Which member the commands ``standby`` ask, and for how long."""

from __future__ import annotations

import json
import shutil
from pathlib import Path

import pytest

from etcd_charm.cluster.errors import Retry
from etcd_charm.workload.admin import Admin
from etcd_charm.workload.machine.paths import Paths
from kvclient import Client, ClientTLS
from kvclient.archive.phases import read_part
from raftkvctl.__main__ import run
from raftkvctl.cluster import standby as commands
from raftkvctl.options import Options, connect
from tests.integration.daemon.replication.test_standby import (
    standby_command,
    standby_of,
    wait_equal,
)
from tests.integration.daemon.replication.test_standby_of_lost_primary import ROOT
from tests.kit.servers import Cluster, command_of, free_ports
from tests.kit.switchboard import Switchboard
from tests.kit.waiting import wait_for

pytestmark = pytest.mark.long


@pytest.mark.parametrize("login", [[], ["--user=root:secret"]], ids=["nobody", "root"])
def test_no_command_goes_on_to_another_cluster(
    login: list[str],
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The endpoints name two, and the first one has no quorum, which a login needs."""
    monkeypatch.setattr(commands, "ELECTION_S", 0)
    (tmp_path / "other").mkdir()
    with (
        Cluster("raftkv", tmp_path, 2) as meant,
        meant.client(**ROOT) as client,
        Cluster("raftkv", tmp_path / "other") as other,
        other.client(**ROOT) as bystander,
    ):
        endpoints = ",".join(meant.endpoints + other.endpoints)
        command = ["--endpoints", endpoints, *login, "standby"]
        assert standby_command(meant, "retire") == 0
        assert standby_command(meant, "promote", "--force") == 0
        for one in (client, bystander) if login else ():
            one.user_add("root", "secret")
            one.user_grant_role("root", "root")
            one.auth_enable()
        client.get("a")  # it logs in while it can
        meant.members[1].kill()
        wait_for(lambda: not client.status().leader_id, 20, "it is alone")
        assert run([*command, "retire"]) == 1
        assert run([*command, "status"]) == 0
        assert "may be out of date" in capsys.readouterr().out
        assert read_part(bystander).phase == "primary"
        assert standby_command(other, "retire", *login) == 0
        assert run([*command, "promote", "--force"]) == 1
        assert read_part(bystander).phase == "retired"


def test_a_promotion_shares_its_time_with_no_other_endpoint(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with (
        Cluster("raftkv", tmp_path) as primary,
        primary.client() as source,
        standby_of(primary, tmp_path / "standby") as standby,
        standby.client() as client,
    ):
        source.put("a", "1")
        wait_equal(client, source)
        shares_s = []

        def note_share(options: Options, endpoint: str | None = None) -> Client:
            made = connect(options, endpoint)
            shares_s.append(made.share_s)
            return made

        monkeypatch.setattr(commands, "connect", note_share)
        endpoints = ",".join(standby.endpoints + primary.endpoints)
        assert run(["--endpoints", endpoints, "standby", "promote"]) == 0
        assert shares_s[-1] == commands.PROMOTE_TIMEOUT_S


def test_the_leader_is_found_where_its_advertised_url_leads_nowhere(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """As for who reaches the members through tunnels."""
    nowhere = f"--advertise-client-urls=http://127.0.0.1:{free_ports(1)[0]}"
    with (
        Cluster("raftkv", tmp_path) as primary,
        primary.client() as source,
        standby_of(primary, tmp_path / "standby", 2, nowhere) as standby,
        standby.client() as client,
    ):
        source.put("a", "1")
        wait_equal(client, source)
        endpoints = standby.endpoints
        with standby.client(endpoints[:1]) as first:
            if read_part(first).is_reader:
                endpoints.reverse()
        command = ["--endpoints", ",".join(endpoints), "standby"]

        def shows_lag() -> bool:
            return not run([*command, "status"]) and "behind the" in capsys.readouterr().out

        wait_for(shows_lag, 5, "the status is the leader's")
        wait_for(lambda: not run([*command, "promote"]), 20, "it takes over")


def test_force_goes_only_to_the_member_that_is_named(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """The URL that its leader advertises may lead to another cluster from here."""
    with (
        Cluster("raftkv", tmp_path) as primary,
        primary.client() as source,
        standby_of(primary, tmp_path / "standby", 2) as standby,
        standby.client(standby.endpoints[1:]) as client,
    ):
        source.put("a", "1")
        wait_equal(client, source)
        standby.lead(standby.members[0])
        command = ["--endpoints", standby.endpoints[1], "-w", "json", "standby"]
        assert run([*command, "promote", "--force"]) == 0
        header = json.loads(capsys.readouterr().out)["header"]
        assert header["member_id"] == client.status().member_id
        client.put("a", "2")


def test_a_cluster_that_has_retired_says_so_without_a_login(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    with Cluster("raftkv", tmp_path) as cluster, cluster.client() as client:
        client.user_add("root", "secret")
        client.user_grant_role("root", "root")
        client.auth_enable()
        assert standby_command(cluster, "retire", "--user=root:secret") == 0
        assert standby_command(cluster, "status") == 0
        assert "retired: another cluster took over" in capsys.readouterr().out


def test_a_promotion_without_an_answer_may_take_effect(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    with Cluster("raftkv", tmp_path) as cluster, Switchboard(cluster.endpoints[0]) as board:
        board.switch(cluster.endpoints[0], when=lambda sent: b"Promote" in sent)
        assert run(["--endpoints", board.url, "standby", "promote"]) == 1
        assert "may still take over" in capsys.readouterr().err


@pytest.mark.parametrize("others_count", [0, 1])
def test_the_charm_says_so_too_and_asks_no_other_member(tmp_path: Path, others_count: int) -> None:
    """It asks all in turn if none is known to read the primary."""
    admin = Admin(Paths(charm=tmp_path, root=tmp_path))
    admin.tls = ClientTLS()
    with Cluster("raftkv", tmp_path) as cluster, Switchboard(cluster.endpoints[0]) as board:
        board.switch(cluster.endpoints[0], when=lambda sent: b"Promote" in sent)
        with pytest.raises(Retry, match="may still take over"):
            admin.promote_standby([board.url, *cluster.endpoints[:others_count]], force=False)


def test_a_promotion_that_is_refused_during_a_copy_takes_no_effect(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    with Cluster("raftkv", tmp_path) as primary:
        primary.kill()
        with standby_of(primary, tmp_path / "standby") as standby:
            assert standby_command(standby, "promote") == 1
    assert "being filled from its primary, try again later\n" in capsys.readouterr().err


def test_the_fields_of_an_answer_are_printed(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    with (
        Cluster("raftkv", tmp_path) as primary,
        standby_of(primary, tmp_path / "standby") as standby,
    ):
        rehearsal = ("promote", "--dry-run", "-w", "fields")
        wait_for(lambda: not standby_command(standby, *rehearsal), 20, "it could take over")
        assert '"Behind" : 0\n"Users" : 0\n"IsAuthEnabled" : false\n' in capsys.readouterr().out
        assert standby_command(standby, "status", "-w", "fields") == 0
        assert '"Phase" : "following"\n' in capsys.readouterr().out
        assert standby_command(standby, "promote", "--force", "-w", "fields") == 0
        assert '"PromotedAt" : 1\n' in capsys.readouterr().out


@pytest.mark.skipif(command_of("etcd") is None, reason="no etcd here")
def test_an_etcd_is_no_standby(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    with Cluster("etcd", tmp_path) as cluster:
        for command in ("status", "promote", "retire"):
            assert standby_command(cluster, command) == 1
            assert "name the standby in --endpoints" in capsys.readouterr().err


def test_two_clusters_that_follow_each_other_name_the_way_out(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    with (
        Cluster("raftkv", tmp_path) as first,
        standby_of(first, tmp_path / "second") as second,
        first.client() as here,
        second.client() as there,
    ):
        here.put("a", "1")
        wait_equal(there, here)
        (member,) = first.members
        member.stop()
        shutil.rmtree(tmp_path / member.name)
        member.arguments += ["--follow", second.endpoints[0]]
        first.start_members()
        wait_equal(here, there)

        def is_told() -> bool:
            assert standby_command(first, "promote") == 1
            return "neither takes writes" in capsys.readouterr().err

        wait_for(is_told, 30, "it says so")
        assert standby_command(first, "promote", "--force") == 0
        here.put("a", "2")
        wait_equal(there, here)
