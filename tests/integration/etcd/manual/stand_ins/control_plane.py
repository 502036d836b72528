"""Stands in for `kubernetes-control-plane`, which also reads its relation with `get_relation`.

It saves what an API server needs, and shows the endpoints in its status.
"""

import json
from pathlib import Path

import ops

KEYS = ("connection_string", "client_ca", "client_cert", "client_key")


class ControlPlane(ops.CharmBase):
    def __init__(self, framework: ops.Framework) -> None:
        super().__init__(framework)
        framework.observe(self.on.collect_unit_status, self._reconcile)

    def _reconcile(self, event: ops.CollectStatusEvent) -> None:
        relation = self.model.get_relation("etcd")
        data = relation.data[next(iter(relation.units))] if relation and relation.units else {}
        if all(key in data for key in KEYS):
            Path("/srv/etcd.json").write_text(json.dumps(dict(data)))
            event.add_status(ops.ActiveStatus(data["connection_string"]))
        else:
            event.add_status(ops.WaitingStatus("waiting for etcd"))


if __name__ == "__main__":
    ops.main(ControlPlane)
