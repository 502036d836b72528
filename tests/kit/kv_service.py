"""The KV service by itself: no member, dispatcher, disk or event loop."""

from types import SimpleNamespace

from raftkv.api.access import Authorizer
from raftkv.api.admission import NORMAL
from raftkv.api.barrier import ReadBarrier
from raftkv.api.headers import ResponseHeaders
from raftkv.api.proposer import Proposer
from raftkv.api.settings import Limits
from raftkv.api.turns import Turns
from raftkv.api.v3.kv import KVService
from raftkv.api.v3.reads import RangeReader


def make_kv_service(machine, *, read=None, propose_all=None, status=None):
    state, status = machine.state, status or SimpleNamespace(term=1)
    consensus = SimpleNamespace(cluster_id=1, member_id=1, status=status)
    consensus.read, consensus.propose_all = read, propose_all
    store, auth = lambda: state.kv, lambda: state.auth
    headers, barrier = ResponseHeaders(consensus, store), ReadBarrier(consensus, state)
    proposer = Proposer(consensus, auth, SimpleNamespace(mode=NORMAL), barrier, headers)
    reader = RangeReader(consensus, store, barrier, headers, Turns(None), None)
    authorizer = Authorizer(consensus, auth, None, barrier, None)
    limits = Limits(128, 1 << 20, 1 << 30)
    return KVService(machine.local, proposer, reader, barrier, authorizer, None, limits)
