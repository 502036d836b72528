"""Backups of an etcd-compatible cluster. The charm and ``raftkvctl`` are its two front ends.

| Package | Responsibility |
|---|---|
| ``storage`` | Lists, reads, writes and deletes objects in a folder or in S3. Encryption wraps either. |
| ``repository`` | The catalogue of snapshots, histories and segments; restore plans; retention |
| ``archiver`` | Copies the change feed into a repository or a plain folder |
| ``revert`` | Writes an earlier state of some keys back into a running cluster |

The format of segments is in ``etcdwire.changes``. The change feed and the replay of a folder of segments
are in ``kvclient.archive``, because standbys and programs without this package use them too.
"""
