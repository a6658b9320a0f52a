"""Batching writes each sample once and in order, with few writes for each guest."""

from __future__ import annotations

from collections import defaultdict

from blixard.model.requests import Usage
from blixard.usage.batches import BATCH_ROUNDS, UnwrittenSamples
from blixard.usage.history import HOST


def test_guests_are_written_in_batches_and_the_host_at_once() -> None:
    unwritten, written = UnwrittenSamples(), defaultdict(list)
    samples = [Usage(at_ms=number) for number in range(2 * BATCH_ROUNDS + 1)]
    rounds = [dict.fromkeys((HOST, "stops", "runs"), sample) for sample in samples]
    for due in [*map(unwritten.add_round, [*rounds, {"runs": samples[0]}]), unwritten.take()]:
        for subject, batch in due.items():
            written[subject].append(batch)
    assert written[HOST] == [[sample] for sample in samples]
    for guest, expected in {"stops": samples, "runs": [*samples, samples[0]]}.items():
        assert [sample for batch in written[guest] for sample in batch] == expected
        assert written[guest][0] == samples[:1]
        assert len(written[guest]) == 4
    assert not unwritten.take()
