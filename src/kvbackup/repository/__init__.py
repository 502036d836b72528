"""The snapshots and archived changes of one cluster and its successors, in a storage."""
