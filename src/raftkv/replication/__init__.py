"""Replication between clusters: a standby's leader copies its primary, and takes over on request.

Pure: ``state`` (the state machine), ``session``, ``full_copy``, ``copy_policy`` and ``backoff``.

``standby`` runs on the event loop, and starts tasks for each term that this member leads. The tasks
make blocking calls, and report to the state machine: ``replicator`` applies changes, ``verification``
compares histories, ``poller`` copies metadata, and ``promotion`` takes over.
"""
