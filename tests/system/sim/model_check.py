"""A breadth-first search over all orders of events, which the model checks share."""

from __future__ import annotations

import gc
from abc import ABC, abstractmethod
from collections.abc import Hashable, Iterator
from dataclasses import dataclass
from typing import Generic, TypeVar

DEPTH_MAX = 1000

WorldT = TypeVar("WorldT", bound=Hashable)


class InvariantError(AssertionError):
    """An invariant is violated."""


@dataclass(frozen=True)
class SearchResult:
    """The result of a search. `exhaustive` means that no world lies beyond its depth."""

    worlds: int
    depth: int
    exhaustive: bool

    def __str__(self) -> str:
        coverage = "exhaustive" if self.exhaustive else "not exhaustive"
        return f"{self.worlds:,} worlds, {self.depth} steps deep, {coverage}"


class ModelCheck(ABC, Generic[WorldT]):
    """Explores all worlds that can be reached from the first, and checks safety and liveness."""

    def __init__(self, first: WorldT) -> None:
        self._worlds = [first]
        self._parents: list[tuple[int, str]] = [(-1, "")]
        self._successors: list[list[int]] = []
        """The worlds that each world reaches without a request or a fault."""

    @abstractmethod
    def transitions(self, world: WorldT) -> Iterator[tuple[bool, str, WorldT]]:
        """Yield each transition: whether it needs no request or fault, its label and result."""

    @abstractmethod
    def violation(self, world: WorldT) -> str:
        """Describe the invariant that a world violates, or return ''."""

    @abstractmethod
    def is_terminal(self, world: WorldT) -> bool:
        """Return whether a world has no work left."""

    def run(self, depth: int = DEPTH_MAX) -> SearchResult:
        """Run the search. :raises InvariantError: with the shortest trace."""
        gc.disable()  # nothing becomes garbage before the search ends
        try:
            reached = self._explore(depth)
            self._check_liveness()
        finally:
            gc.enable()
        return SearchResult(len(self._worlds), reached, len(self._successors) == len(self._worlds))

    def _explore(self, depth: int) -> int:
        numbers = {self._worlds[0]: 0}
        ends, reached = 1, 0
        for number, world in enumerate(self._worlds):
            if number == ends:
                ends, reached = len(self._worlds), reached + 1
                if reached == depth:
                    break
            successors: list[int] = []
            last = number
            try:
                for is_internal, label, after in self.transitions(world):
                    known = numbers.get(after)
                    if known is None:
                        known = numbers[after] = len(self._worlds)
                        self._worlds.append(after)
                        self._parents.append((number, label))
                        if violation := self.violation(after):
                            last = known
                            raise InvariantError(violation)
                    if is_internal:
                        successors.append(known)
            except InvariantError as error:
                raise InvariantError(f"{error}\n{self._trace(last)}") from None
            self._successors.append(successors)
        return reached

    def _check_liveness(self) -> None:
        """Check that every world can reach a terminal world without further external events."""
        explored = len(self._successors)
        before: list[list[int]] = [[] for _ in self._worlds]
        for number, successors in enumerate(self._successors):
            for after in successors:
                before[after].append(number)
        frontier = [
            number
            for number, world in enumerate(self._worlds)
            if number >= explored or self.is_terminal(world)
        ]
        can_end = set(frontier)
        while frontier:
            for number in before[frontier.pop()]:
                if number not in can_end:
                    can_end.add(number)
                    frontier.append(number)
        for number in range(explored):
            if number not in can_end:
                raise InvariantError(f"no terminal state is reachable\n{self._trace(number)}")

    def _trace(self, number: int) -> str:
        steps = []
        while number > 0:
            number, label = self._parents[number]
            steps.append(label)
        return "\n".join(f"  {label}" for label in reversed(steps))
