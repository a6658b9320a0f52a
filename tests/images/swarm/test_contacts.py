"""Retries of the connections to an image's sources."""

from __future__ import annotations

from blixard.images.swarm.contacts import LONGEST_PAUSE_SECONDS, Contacts


def test_a_node_that_is_down_for_days_is_still_retried() -> None:
    contacts = Contacts(["n1"], [])
    for attempt in range(2000):
        now = attempt * LONGEST_PAUSE_SECONDS
        assert contacts.take_due(now) == ["n1"]
        contacts.record_failure("n1", "no route to host", now)
