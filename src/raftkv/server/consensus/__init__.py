"""The shell around the replica: it queues inputs and carries out effects."""
