"""Each protection that SECURITY.md claims has a test."""

import re
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
INVENTORY = "test_all_that_a_unit_creates_is_listed_and_keeps_its_secrets"
CLAIMS = {
    "Mutual TLS on both ports": (
        INVENTORY,
        "test_clients_may_ask_the_peer_port_for_members_and_no_more",
        "test_a_client_s_session_does_not_resume_as_a_member_s",
    ),
    "Clients need a certificate from the charm's client CA, or one registered": (
        "test_members_trust_a_tls_provider_for_neither_clients_nor_peers",
        "test_a_client_hears_why_it_is_refused",
        "test_a_certificate_is_trusted_for_itself_and_not_for_who_signed_it",
    ),
    "Users, roles and revocation": (
        "test_the_certificates_name_is_the_user",
        "test_a_read_only_user_reads_every_key_and_writes_none",
        "test_a_revoked_certificate_is_refused_by_every_member",
        "test_a_revoked_client_learns_nothing_on_the_peer_port",
    ),
    "Its own user, limited to a prefix on `etcd-client`, outside `reserved-prefixes`": (
        "test_an_application_is_let_in_for_its_prefix_and_lets_in_nobody_else",
        "test_the_guide_for_kubernetes_keeps_applications_from_its_keys",
    ),
    "refuses a prefix only if it overlaps another application's": (
        "test_the_first_of_two_applications_with_one_name_or_overlapping_prefixes_wins",
    ),
    "The cluster rejects it": ("test_a_removed_member_never_comes_back",),
    "until you [lock it out]": ("test_replace_a_dead_machine",),
    "It finds no value and no private key": (INVENTORY,),
    "Checksums, and a log that is synced before each acknowledgement": (
        "test_a_member_answers_correctly_or_stops_for_repair",
        "test_nothing_acknowledged_is_lost",
    ),
    "Limits on frames, headers and requests": (
        "test_broken_connections_end",
        "test_continuation_flood_ends",
        "test_requests_above_the_limit_are_refused_and_the_next_is_served",
    ),
    "Files on units have mode 0600": (INVENTORY,),
    "`snapshot-key` to encrypt those in a bucket": (
        "test_a_snapshot_is_in_both_places_and_encrypted_in_the_bucket",
        "test_what_is_encrypted_lies_there_unreadable_and_comes_back",
    ),
    "opens the v2 API only to users who can access all keys": (
        "test_v2_needs_a_user_with_all_keys",
    ),
    "Web pages from other origins cannot write": (
        "test_foreign_pages_and_rebound_names_are_refused",
    ),
    "The charm's keys are ECDSA P-256": (
        "test_an_issued_certificate_has_a_strong_key_and_cannot_sign",
    ),
    "TLS is version 1.2 or later": ("test_both_ports_refuse_tls_before_1_2",),
    "An undefined template variable is an error": (
        "test_an_undefined_variable_in_a_template_is_an_error",
    ),
    "Key files are private before they are written": (
        "test_a_key_file_is_private_before_it_has_content",
        INVENTORY,
    ),
    "The member runs as the user `etcd`": (
        INVENTORY,
        "test_a_member_that_its_sandbox_stops_runs_without_it_until_a_reboot",
    ),
    "A temporary member runs as `etcd`": (INVENTORY, "test_both_ports_answer_only_its_creator"),
    "follows no link inside it": ("test_taking_over_data_follows_and_deletes_no_link_inside_it",),
    "Members check permissions again": ("test_permission_revoked_before_apply_voids_the_write",),
    "Dependencies are locked by hash": (
        "test_every_requirement_has_a_hash",
        "test_an_engine_is_installed_without_network_and_switched_by_a_link",
    ),
}
"""Words of the page, and the tests that show them."""


def test_every_protection_is_listed():
    page = (ROOT / "SECURITY.md").read_text()
    assert [claim for claim in CLAIMS if claim not in " ".join(page.split())] == []
    rows = re.findall(r"^\| .+? \| (.+?) \|", page.partition("## Threat model")[2], re.MULTILINE)
    items = page.partition("## How the code protects you")[2].split("\n- ")[1:]
    protections = {" ".join(text.split()) for text in (*rows[1:], *items)} - {"None"}
    assert [text for text in protections if not any(claim in text for claim in CLAIMS)] == []


def test_every_listed_test_exists():
    sources = "".join(path.read_text() for path in ROOT.glob("tests/**/test_*.py"))
    names = set(re.findall(r"def (test_\w+)\(", sources))
    assert {name for tests in CLAIMS.values() for name in tests} - names == set()


@pytest.mark.parametrize("lock", sorted(ROOT.glob("requirements/*.txt")), ids=lambda one: one.name)
def test_every_requirement_has_a_hash(lock):
    lines = lock.read_text().replace("\\\n", "").splitlines()
    pins = [line for line in lines if line[:1].isalnum()]
    assert pins
    assert [pin for pin in pins if "==" not in pin or "--hash=sha256:" not in pin] == []
