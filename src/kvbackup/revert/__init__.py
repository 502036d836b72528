"""Writes an earlier state of some keys back, while the cluster serves."""
