"""The steps of a start: checking, joining or forcing a cluster, and announcing readiness."""
