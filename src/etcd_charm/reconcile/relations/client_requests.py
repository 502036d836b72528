"""Requests of applications on `etcd-client`.

Only the Juju leader does, because it decides; all other units follow what it has recorded. What
the other side wrote may be anything: whatever is wrong with it becomes a refusal with words.
"""

import re
from typing import Final

import ops

from etcd_charm.cluster.interfaces.client_grants import (
    INCOMPLETE,
    NOT_UNDERSTOOD,
    UNFIT,
    UNREADABLE,
    ClientRequest,
)
from etcd_charm.cluster.interfaces.client_messages import (
    CERTIFICATE,
    KEY,
    Asked,
    NotUnderstood,
    Refusal,
    decode_requests,
)
from etcd_charm.reconcile.relations.credentials import now
from etcd_charm.reconcile.relations.endpoints import list_relations
from etcd_charm.workload.certificates import (
    UnfitCertificate,
    open_seal,
    read_client,
    read_signer,
)
from etcd_charm.workload.engines.etcd_certificates import Reader

ENDPOINT: Final = "etcd-client"
SEAL: Final = "encryption-key"
_SECRET: Final = re.compile(r"secret:(//[0-9a-f-]{36}/)?[0-9a-z]{20}")


def read_requests(model: ops.Model, reader: Reader) -> tuple[ClientRequest, ...]:
    """Return all requests with what their secrets hold, or what is wrong with them."""
    if not model.unit.is_leader():
        return ()
    requests: list[ClientRequest] = []
    for relation in list_relations(model, ENDPOINT):
        name = relation.app.name
        try:
            asked = decode_requests(relation.data[relation.app])
        except NotUnderstood as problem:
            remedy = "the application's charm has to mend it"
            flaw = Refusal(NOT_UNDERSTOOD, f"its databag is not understood: {problem}", remedy)
            requests.append(ClientRequest(relation.id, name, Asked("", "", ""), flaw=flaw))
            continue
        requests += [_read_request(model, relation, request, reader) for request in asked]
    return tuple(requests)


def _read_request(
    model: ops.Model, relation: ops.Relation, asked: Asked, reader: Reader
) -> ClientRequest:
    application = relation.app.name

    def refuse(code: int, problem: str, remedy: str) -> ClientRequest:
        flaw = Refusal(code, problem, remedy)
        return ClientRequest(relation.id, application, asked, flaw=flaw)

    if not asked.prefix:
        return refuse(INCOMPLETE, "it names no prefix", "the application has to send one")
    if not (asked.secret or asked.sealed):
        return refuse(
            INCOMPLETE, "it has sent no client certificate", "the application has to send one"
        )
    try:
        if asked.secret:
            text = _read_secret(model, asked.secret, CERTIFICATE)
        elif asked.sealed.startswith("-----BEGIN "):
            text = asked.sealed  # version 0, before it has a key
        else:
            uri = relation.data[model.app].get(KEY, "")
            text = open_seal(asked.sealed, _read_secret(model, uri, SEAL))
        user, certificate = read_client(text, now())
        misfit = reader.find_misfit(certificate)
    except ops.ModelError:
        return refuse(
            UNREADABLE,
            f"the secret with its client certificate cannot be read ({asked.secret[:80]})",
            "the application has to grant it to the relation",
        )
    except UnfitCertificate as problem:
        misfit = str(problem)
    if misfit:
        remedy = "the application has to send another one"
        return refuse(UNFIT, f"its client certificate is not let in: {misfit}", remedy)
    signer = read_signer(certificate)
    return ClientRequest(relation.id, application, asked, user, certificate, signer)


def _read_secret(model: ops.Model, uri: str, name: str) -> str:
    """Return one value of a secret.

    Raises:
        ops.ModelError: it is not for us, or there is none.
    """
    if _SECRET.fullmatch(uri) is None:
        raise ops.ModelError("no URI of a secret")
    return model.get_secret(id=uri).get_content(refresh=True).get(name, "")
