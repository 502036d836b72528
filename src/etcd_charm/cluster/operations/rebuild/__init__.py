"""Rebuilding the cluster from one member, after the quorum is lost for good."""
