"""An indexed search of the audit log gives the result of a full scan."""

from __future__ import annotations

import random
from pathlib import Path

import pytest

from blixard.model.audit import AuditEvent
from blixard.security.audit.chain import BrokenChain
from blixard.security.audit.index import Query
from blixard.security.audit.trail import AuditTrail

ANY = Query(lambda _: True)


def extend(trail: AuditTrail, count: int) -> None:
    choice = random.Random(trail.index).choice
    for index in range(trail.index + 1, trail.index + 1 + count):
        resource = choice(["vm/web", "vm/web1", 'vm/"web', "vm/db"])
        trail.record_change(index, AuditEvent(at_ms=index, method=choice("AB"), resource=resource))
        if index % 10 == 0:
            trail.flush()


@pytest.fixture
def trail(tmp_path: Path) -> AuditTrail:
    trail = AuditTrail(tmp_path / "audit", rotate_bytes=8000, keep_bytes=50_000)
    trail.open()
    extend(trail, 100)
    return trail


def test_search_equals_a_scan_while_the_log_grows_and_old_files_go(trail: AuditTrail) -> None:
    for _ in range(8):
        period = range(trail.index - 70, trail.index - 3)
        resources = {"vm/web", "vm/db"}
        query = Query(lambda found: found.method == "A", resources, period.start, period.stop)
        expected = [
            event
            for event in trail.read()
            if event.method == "A" and event.resource in resources and event.at_ms in period
        ]
        assert expected
        assert list(trail.search(query)) == expected
        assert list(trail.search(query, newest_first=True)) == expected[::-1]
        extend(trail, 20)
        trail.maintain_indexes()
    files = {path.stem for path in trail.directory.glob("*.jsonl")}
    assert {path.name for path in (trail.directory / "index").iterdir()} <= files


def test_damaged_index_is_rebuilt_and_an_edited_file_is_reported(trail: AuditTrail) -> None:
    expected = list(trail.search(ANY))
    for path in (trail.directory / "index").iterdir():
        path.write_bytes(path.read_bytes()[:50])
    assert list(trail.search(ANY)) == expected == list(trail.read())
    oldest = min(trail.directory.glob("changes-*.jsonl"))
    oldest.write_bytes(oldest.read_bytes().replace(b"vm/db", b"vm/other", 1))
    with pytest.raises(BrokenChain, match="edited"):
        list(trail.search(Query(lambda _: False)))
