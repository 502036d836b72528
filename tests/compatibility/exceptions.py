"""Differences from earlier releases that the check accepts."""

INTERNAL: tuple[str, ...] = ()
"""Files or node ids of the last release that test internals. They are not run."""

CORRECTED: dict[str, str] = {}
"""Patterns of the last release's tests that may fail, each with the wrong result that it expects."""

_RELEASE_IGNORED = "since 0.3.0, a thread whose acquire failed cannot free another thread's lock"
_REFUSED_EARLIER = "a real replay refused this revision, and only the fake one went on to restore"
CHANGED = {
    "lock: A acquires, B acquires, B releases: True, False, None, free": _RELEASE_IGNORED,
    "lock: A acquires, B times out, B releases: True, False, None, free": _RELEASE_IGNORED,
    "lock: A times out, B acquires, A releases: False, True, None, free": _RELEASE_IGNORED,
    "status in test_a_former_history_has_no_changes_from_after_its_end: restoring": (
        _REFUSED_EARLIER
    ),
    "status in test_no_lost_revision_is_restored_before_the_bucket_has_heard_of_the_rebuild: "
    "restoring": _REFUSED_EARLIER,
    "status in test_an_obstacle_on_the_only_unit_takes_the_order_back: engine-unusable": (
        "the test injects an error, which has had another code since 0.3.0"
    ),
}
"""Entries of the records that today's code no longer shows, each with the reason."""
