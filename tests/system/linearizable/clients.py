"""Clients that use the same objects through different members and record the responses."""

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
from tests.system.linearizable.workload import Workload

TIMEOUT_SECONDS = 180
_PACE_SECONDS = 0.03

REPEAT_PROBABILITY = 0.2
"""The probability that a client repeats a completed request with the same ID."""


@dataclass
class History:
    """The responses of all clients, timed by one clock.

    `contradictions` lists the requests that got two different responses.
    """

    operations: list[Operation] = field(default_factory=list)
    contradictions: list[str] = field(default_factory=list)

    def add(self, client: str, key: str, call: Hashable, answer: Hashable, begun: int) -> None:
        """Record a call that has just ended."""
        ended = time.monotonic_ns()
        self.operations.append(
            Operation(client=client, key=key, call=call, answer=answer, begun=begun, ended=ended)
        )

    def __str__(self) -> str:
        """Return one line per call, ordered by start time."""
        by_begin = sorted(self.operations, key=lambda op: op.begun)
        first = by_begin[0].begun if by_begin else 0
        return "".join(
            f"{(op.begun - first) / 1e6:10.3f} {(op.ended - first) / 1e6:10.3f} ms  "
            f"{op.client:<10} {op.key:<8} {op.call} -> {_text(op.answer)}\n"
            for op in by_begin
        )


def _text(answer: Hashable) -> str:
    return str(sorted(answer) if isinstance(answer, frozenset) else answer)


class Client:
    """A client of one member, which falls back to the other members.

    :param members: all members, starting with the client's own.
    :param runs: returns whether a member's process exists, even if frozen or partitioned.
    """

    def __init__(
        self,
        name: str,
        workload: Workload,
        members: Sequence[str],
        *,
        runs: Callable[[str], bool],
        only_reads: bool,
        rng: random.Random,
        history: History,
    ) -> None:
        self._name = name
        self._workload = workload
        self._members = members
        self._runs = runs
        self._only_reads = only_reads
        self._rng = rng
        self._history = history
        self._serial = 0

    @property
    def model(self) -> Model:
        """The sequential model of the objects."""
        return self._workload.model

    async def work(self, ending: asyncio.Event) -> None:
        """Make calls sequentially until `ending` is set."""
        while not ending.is_set():
            self._serial += 1
            key = self._rng.choice(self._workload.keys)
            call = self._workload.random_call(self._rng, key, f"{self._name}-{self._serial}")
            if self._workload.model.reads(call, UNKNOWN):
                await self._read(key, call)
            elif not self._only_reads:
                await self._change(key, call, ending)
            await asyncio.sleep(self._rng.random() * 2 * _PACE_SECONDS)  # sets the load

    async def read_all(self) -> None:
        """Read every object from the client's own member, which must be healthy."""
        async with asyncio.timeout(TIMEOUT_SECONDS):
            for key in self._workload.keys:
                while not await self._read(key, self._workload.read_all()):
                    await asyncio.sleep(_PACE_SECONDS)

    async def close(self) -> None:
        """Close the connections."""
        await self._workload.close()

    async def _read(self, key: str, call: Hashable) -> bool:
        """Try one read on the client's own member. An unanswered read is not recorded."""
        begun = time.monotonic_ns()
        answer = await self._workload.attempt(self._members[0], key, call, "")
        if answer is not UNKNOWN:
            self._history.add(self._name, key, call, answer, begun)
        return answer is not UNKNOWN

    async def _change(self, key: str, call: Hashable, ending: asyncio.Event) -> None:
        """Retry a call with one request ID until it is answered or the round ends.

        The cluster does not record rejections. An earlier unanswered attempt can therefore still be
        applied, and is recorded as a separate call.
        """
        request_id, answer = draw_request_id(), UNKNOWN
        first = begun = time.monotonic_ns()
        attempts = 0
        for member in cycle(self._members):
            if self._runs(member):
                begun = time.monotonic_ns()
                attempts += 1
                answer = await self._workload.attempt(member, key, call, request_id)
            if answer is not UNKNOWN or (attempts and ending.is_set()):
                break
            await asyncio.sleep(_PACE_SECONDS)
        if isinstance(answer, Refusal) and attempts > 1:
            self._history.add(self._name, key, call, UNKNOWN, first)
            first = begun
        self._history.add(self._name, key, call, answer, first)
        done = not isinstance(answer, Refusal | Unknown) and self._workload.repeatable(call)
        if done and self._rng.random() < REPEAT_PROBABILITY:
            await self._repeat(key, call, request_id, answer)

    async def _repeat(self, key: str, call: Hashable, request_id: str, answer: Hashable) -> None:
        """Repeat a request. The response must be the same, and later calls expose any second
        effect.
        """
        member = self._rng.choice(self._members)
        again = await self._workload.attempt(member, key, call, request_id)
        if again not in (answer, UNKNOWN):
            self._history.contradictions.append(
                f"{self._name} asked {key} for {call} ({request_id}) and got {answer}, then {again}"
            )
