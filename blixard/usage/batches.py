"""Decides when the samples of guests are written to their history. Does no I/O.

Each write dirties whole pages of the guest's file. With a write for every sample, a host with
hundreds of guests would write gigabytes a day.
"""

from __future__ import annotations

import zlib
from collections.abc import Iterable, Mapping

from blixard.model.requests.usage import Usage
from blixard.usage.history import HOST

BATCH_ROUNDS = 30
"""A guest's samples are written once in this many rounds, which is five minutes."""

Batches = dict[str, list[Usage]]


class UnwrittenSamples:
    """The samples of each running guest that its history file lacks. Not thread-safe."""

    def __init__(self) -> None:
        self._samples: Batches = {}
        self._round = 0

    def __bool__(self) -> bool:
        return bool(self._samples)

    def add_round(self, samples: Mapping[str, Usage]) -> Batches:
        """Add the samples of one round, and remove and return the batches that are due.

        The host's sample is always due, because the last minutes can explain a crash. A guest's
        first sample is due so that its file is allocated, and its last batch when it has stopped.
        """
        self._round += 1
        due = {ended: self._samples.pop(ended) for ended in self._samples.keys() - samples.keys()}
        for subject, sample in samples.items():
            if subject == HOST:
                due[subject] = [sample]
                continue
            is_first = subject not in self._samples
            self._samples.setdefault(subject, []).append(sample)
            # The checksum spreads the guests over the rounds.
            if is_first or (self._round + zlib.crc32(subject.encode())) % BATCH_ROUNDS == 0:
                due |= self.take([subject])
        return due

    def take(self, subjects: Iterable[str] | None = None) -> Batches:
        """Remove and return the samples of the subjects, or of all guests."""
        wanted = self._samples if subjects is None else subjects
        taken = {subject: batch for subject in wanted if (batch := self._samples.get(subject))}
        self._samples.update({subject: [] for subject in taken})
        return taken
