"""Where a client may fare worse than on another engine, and why."""

ACCEPTED = {
    ("overloaded-link/leader", "* put at the others"): (
        "0.4.0 takes a thin uplink for silence, and elects another leader. With all links thin, it "
        "elects for ever and fails every read. No member can tell the two apart (ADR 10)."
    ),
}
"""By cell and pattern of clients."""
