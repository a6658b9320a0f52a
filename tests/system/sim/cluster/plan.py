"""Draws, parses and shrinks the list of steps of a run. Pure."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from random import Random
from typing import NamedTuple

_WEIGHT_FACTORS = (0, 0.5, 1, 1, 1, 3)
_NUMBER_MAX = 1_000_000


class PlannedStep(NamedTuple):
    """`number` seeds the step's choices, so that removing other steps changes few of them."""

    kind: str
    number: int

    def __str__(self) -> str:
        return f"{self.kind} {self.number}"


def draw(seed: int, weights: Mapping[str, float], essential: set[str]) -> Iterator[PlannedStep]:
    """Yield a seed's endless list of steps.

    Each seed favors some kinds and omits others, except the `essential` kinds. Such runs reach
    states that an even mix would undo too soon.
    """
    random, kinds = Random(f"plan {seed}"), sorted(weights)
    factors = {kind: Random(f"{kind} {seed}").choice(_WEIGHT_FACTORS) for kind in kinds}
    mix = [weights[kind] * max(factors[kind], kind in essential) for kind in kinds]
    while True:
        for kind in random.choices(kinds, mix, k=100):
            yield PlannedStep(kind, random.randrange(_NUMBER_MAX))


def parse(text: str) -> list[PlannedStep]:
    """Parse one step per line. A `#` begins a comment.

    :raises ValueError: if a line is not a step.
    """
    lines = (line.partition("#")[0].split() for line in text.splitlines())
    return [PlannedStep(kind, int(number)) for kind, number in filter(None, lines)]


def shrink(
    steps: list[PlannedStep],
    failing_part: Callable[[list[PlannedStep]], list[PlannedStep] | None],
    tries: int,
) -> list[PlannedStep]:
    """Remove ever smaller ranges of steps, as long as the run still fails.

    :param failing_part: runs steps, and returns those up to the failure, or None if they pass.
    """
    size = len(steps)
    while size > 1:
        size, start = (min(size, len(steps)) + 1) // 2, 0
        while start < len(steps):
            if (tries := tries - 1) < 0:
                return steps
            if (shorter := failing_part(steps[:start] + steps[start + size :])) is None:
                start += size
            else:
                steps = shorter
    return steps
