"""Two names for one address."""

import pytest

from raftkv.host_names import are_same_urls


@pytest.mark.parametrize(
    ("others", "is_same"),
    [
        ("http://127.0.0.1:1", True),
        ("http://127.0.0.2:1", False),
        ("http://127.0.0.1:2", False),
        ("https://127.0.0.1:1", False),
        ("http://127.0.0..1:1", False),
        ("http://127.0.0.1:x", False),
        ("http://127.0.0.1:1,http://localhost:1", False),
    ],
)
def test_urls_are_compared_by_address(others, is_same):
    assert are_same_urls(["http://localhost:1"], others.split(",")) is is_same
