"""Clients that work on the same objects through different members, and note what they are told."""

from __future__ import annotations

import asyncio
import random
import time
from collections.abc import Callable, Hashable, Sequence
from dataclasses import dataclass, field
from itertools import cycle

from blixard.client.caller import draw_request_id
from tests.support.consistency.linearizability import UNKNOWN, Model, Operation, Unknown
from tests.support.consistency.models import Refusal
from tests.system.linearizable.workload import Subject

PATIENCE_SECONDS = 180
_PACE_SECONDS = 0.03

REPEATED = 0.2
"""How often a client asks again, under the same id, for what was answered already."""


@dataclass
class History:
    """What all clients were told, on one clock.

    `contradictions`: requests that were answered twice, and not alike.
    """

    operations: list[Operation] = field(default_factory=list)
    contradictions: list[str] = field(default_factory=list)

    def add(self, client: str, key: str, call: Hashable, answer: Hashable, begun: int) -> None:
        """Note the end of a call."""
        ended = time.monotonic_ns()
        self.operations.append(
            Operation(client=client, key=key, call=call, answer=answer, begun=begun, ended=ended)
        )

    def __str__(self) -> str:
        """A line for each call, as they began."""
        by_begin = sorted(self.operations, key=lambda one: one.begun)
        first = by_begin[0].begun if by_begin else 0
        return "".join(
            f"{(one.begun - first) / 1e6:10.3f} {(one.ended - first) / 1e6:10.3f} ms  "
            f"{one.client:<10} {one.key:<8} {one.call} -> {_text(one.answer)}\n"
            for one in by_begin
        )


def _text(answer: Hashable) -> str:
    return str(sorted(answer) if isinstance(answer, frozenset) else answer)


class Client:
    """One client of one member, which asks the others when that one does not answer.

    :param members: all, its own first.
    :param runs: whether a member runs, if only frozen or cut off.
    """

    def __init__(
        self,
        name: str,
        subject: Subject,
        members: Sequence[str],
        *,
        runs: Callable[[str], bool],
        only_reads: bool,
        rng: random.Random,
        history: History,
    ) -> None:
        self._name = name
        self._subject = subject
        self._members = members
        self._runs = runs
        self._only_reads = only_reads
        self._rng = rng
        self._history = history
        self._serial = 0

    @property
    def model(self) -> Model:
        """What its objects do."""
        return self._subject.model

    async def work(self, ending: asyncio.Event) -> None:
        """Make one call after the other, until it is to end."""
        while not ending.is_set():
            self._serial += 1
            key = self._rng.choice(self._subject.keys)
            call = self._subject.draw(self._rng, key, f"{self._name}-{self._serial}")
            if self._subject.model.reads(call, UNKNOWN):
                await self._read(key, call)
            elif not self._only_reads:
                await self._change(key, call, ending)
            await asyncio.sleep(self._rng.random() * 2 * _PACE_SECONDS)  # sets the load

    async def look(self) -> None:
        """Read every object from the client's own member, which runs and is not cut off."""
        async with asyncio.timeout(PATIENCE_SECONDS):
            for key in self._subject.keys:
                while not await self._read(key, self._subject.look()):
                    await asyncio.sleep(_PACE_SECONDS)

    async def close(self) -> None:
        """Close the connections."""
        await self._subject.close()

    async def _read(self, key: str, call: Hashable) -> bool:
        """One attempt, at its own member. Without an answer there is nothing to note."""
        begun = time.monotonic_ns()
        answer = await self._subject.attempt(self._members[0], key, call, "")
        if answer is not UNKNOWN:
            self._history.add(self._name, key, call, answer, begun)
        return answer is not UNKNOWN

    async def _change(self, key: str, call: Hashable, ending: asyncio.Event) -> None:
        """Make a call under one request id until it is answered, or the round ends.

        A refusal leaves no trace: an earlier attempt without an answer can still be carried out,
        and so is a call of its own.
        """
        request_id, answer = draw_request_id(), UNKNOWN
        first = begun = time.monotonic_ns()
        asked = 0
        for member in cycle(self._members):
            if self._runs(member):
                begun = time.monotonic_ns()
                asked += 1
                answer = await self._subject.attempt(member, key, call, request_id)
            if answer is not UNKNOWN or (asked and ending.is_set()):
                break
            await asyncio.sleep(_PACE_SECONDS)
        if isinstance(answer, Refusal) and asked > 1:
            self._history.add(self._name, key, call, UNKNOWN, first)
            first = begun
        self._history.add(self._name, key, call, answer, first)
        done = not isinstance(answer, Refusal | Unknown) and self._subject.repeatable(call)
        if done and self._rng.random() < REPEATED:
            await self._repeat(key, call, request_id, answer)

    async def _repeat(self, key: str, call: Hashable, request_id: str, answer: Hashable) -> None:
        """Ask a member again: the answer is the same, and if it did more, others will see."""
        member = self._rng.choice(self._members)
        again = await self._subject.attempt(member, key, call, request_id)
        if again not in (answer, UNKNOWN):
            self._history.contradictions.append(
                f"{self._name} asked {key} for {call} ({request_id}) and was told {answer}, "
                f"then {again}"
            )
