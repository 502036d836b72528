"""What a member says of the members, itself included."""

from __future__ import annotations

from raftkv.values import Member, MemberId, Membership
from tests.kit.one_member import OneMember


class Unpublished(OneMember):
    """It serves already, and the cluster has not been told where."""

    @property
    def membership(self) -> Membership:
        other = Member(MemberId(9), "", ("http://q",))
        return Membership(
            {MemberId(2): Member(MemberId(2), "", ("http://p",)), MemberId(9): other}
        )


def test_member_lists_its_own_urls_before_publishing_them() -> None:
    host = Unpublished()
    rows = host.service("Cluster").describe_members()  # type: ignore[arg-type]
    assert [(row.name, row.clientURLs) for row in rows] == [("m", ["http://c"]), ("", [])]
    assert b'"clientURLs":["http://c"]' in host.api.http.v2.members.encode_members().replace(
        b" ", b""
    )  # type: ignore[arg-type]
