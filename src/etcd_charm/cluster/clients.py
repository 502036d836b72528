"""Facts about the cluster's clients: their users, their grants and their refusals."""

from collections.abc import Mapping
from dataclasses import field

from etcd_charm.cluster.interfaces.client_messages import Refusal
from etcdwire.data_classes import frozen

AuthHistory = Mapping[str, tuple[str, ...]]
"""The digests of the auth states that the charm has seen, oldest first, and who was locked out in each."""


@frozen
class UserSpec:
    """A user of the cluster, by the common name of its certificate, and its role."""

    name: str
    role: str
    prefixes: tuple[str, ...] = ()
    """If there are any, the role is this user's own, for keys that begin with one of them."""
    keeps_roles: bool = False
    """An action issued its certificate. Once the user exists, only people change its roles."""
    last_roles: tuple[str, ...] | None = None
    """The roles that such a user was last seen with. Empty if it is locked out, `None` if it is new."""
    was_created: bool = False
    """The present data has had such a user. If it lacks it now, a person has deleted it."""
    is_newer_than_data: bool = False
    """The cluster lacks such a user because a restored snapshot predates it."""

    @property
    def roles(self) -> tuple[str, ...]:
        """Its roles, as far as the charm knows them without asking the cluster."""
        return (self.role,) if self.last_roles is None else self.last_roles


@frozen
class ClientGrant:
    """What an application on `etcd-client` was granted."""

    relation_id: int
    request_id: str
    """Tells apart the requests of one relation; empty where there is only one."""
    user: str
    prefix: str
    certificate: str
    """PEM: trusted for this user. More than one while the application changes them."""


@frozen
class ClientRefusal:
    """What an application on `etcd-client` was refused."""

    application: str
    refusal: Refusal
    relation_id: int


@frozen
class ClientFacts:
    """Who uses the cluster, and at which further addresses they reach this unit."""

    users: tuple[UserSpec, ...] = ()
    users_gone: tuple[str, ...] = ()
    user_ends_s: Mapping[str, int] = field(default_factory=dict)
    """When each user's last certificate expires, except those that the charm renews."""
    applications_address: str = ""
    """Where applications on `etcd-client` reach this unit, if that is another address."""
    public_address: str = ""
    """Where outside clients reach it, if that is another address and its certificate names it."""
    grants: tuple[ClientGrant, ...] = ()
    refusals: tuple[ClientRefusal, ...] = ()
    drift: tuple[str, ...] = ()
    """What the cluster lacks of the access that the charm has set up."""
    edited_roles: tuple[str, ...] = ()
    """How people have changed the built-in roles. These changes stay."""
    auth_history: AuthHistory | None = None
    """The recorded history plus the present state; `None` unless this hook has read the users."""
