"""Finding relations: the one between peers, and those that an older charm's metadata may lack.

Juju 4.0 refuses `refresh` to a charm with new endpoints. So the charm is packed a second time, for
the first applications, with the endpoints that they have.
"""

import os

import ops

PEER_RELATION = "cluster"


def find_peer_relation(model: ops.Model) -> ops.Relation | None:
    """Return the peer relation as long as its databags are readable.

    They still are in its own relation-broken hook, where ops lists it no longer.
    """
    relation = model.get_relation(PEER_RELATION)
    endpoint, _, number = os.environ.get("JUJU_RELATION_ID", "").partition(":")
    if relation is None and endpoint == PEER_RELATION:
        return model.get_relation(PEER_RELATION, int(number))
    return relation


def list_relations(model: ops.Model, endpoint: str) -> list[ops.Relation]:
    """Return the relations of an endpoint that are there to stay."""
    relations = model.relations.get(endpoint) or ()
    for relation in relations:
        relation.active = relation.active and not _is_dropped(relation, model.unit)
    return [relation for relation in relations if relation.active]


def find_only_relation(model: ops.Model, endpoint: str) -> ops.Relation | None:
    """Return the relation of an endpoint that takes only one."""
    return next(iter(list_relations(model, endpoint)), None)


def _is_dropped(relation: ops.Relation, unit: ops.Unit) -> bool:
    """Whether the agent still lists a relation that was removed by force (canonical/operator#2709).

    ops reads its databags as empty, and raises only on a write. Juju puts addresses into every unit's
    databag, so a live relation costs no write.
    """
    bag = relation.data[unit]
    if bag:
        return False
    try:
        bag["probe"] = "probe"
        del bag["probe"]
    except ops.RelationNotFoundError:
        return True
    return False
