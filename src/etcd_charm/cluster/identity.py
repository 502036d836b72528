"""Whose member a data directory holds, and whose it should hold."""

from etcdwire.data_classes import frozen


@frozen
class Identity:
    """The IDs that an engine writes at the start of every log segment."""

    cluster_id: int
    member_id: int


@frozen
class KnownMember:
    """What Juju's databags say about this unit's member. They outlive any file on the machine."""

    identity: Identity
    """An ID that is not recorded yet is 0."""
    token: str
    engine: str
    client_url: str
    is_paused: bool

    def owns(self, found: Identity | None, token: str) -> bool:
        """Whether data is this cluster's although its token file says `token`.

        `adopt-data` keeps the cluster ID. So beside another token, the member ID has to match too.
        """
        if found is None or found.cluster_id != self.identity.cluster_id:
            return False
        return not token or found.member_id == self.identity.member_id
