"""Runs a sequence on a cluster, and decides which refusals are expected."""

from __future__ import annotations

import re
import time
from collections import Counter
from collections.abc import Iterable, Sequence
from itertools import chain

from blixard.model.errors import BlixardError, Code
from tests.system.lab.sequences.cluster import Cluster
from tests.system.lab.sequences.compare import check_all
from tests.system.lab.sequences.leftovers import check_logs, delete_everything
from tests.system.lab.sequences.model import Model
from tests.system.lab.sequences.sequence import advance, closing_steps
from tests.system.lab.sequences.steps.base import Step

REPLAY_HINT = (
    "To replay, save these lines and run: python -m tests.system.lab.sequences --replay FILE"
)


def run(cluster: Cluster, steps: Iterable[Step]) -> Counter[str]:
    """Run and print the steps, check the cluster, and return how often each outcome occurred.

    Any exception has a note with the steps up to the failure.
    """
    model, outcomes, started = Model(), Counter[str](), time.time()
    attempted: list[Step] = []
    unfinished: list[Step] = []
    try:
        for step in chain(steps, closing_steps(model)):
            attempted.append(step)
            step_started = time.monotonic()
            outcome = _run_step(cluster, model, step, unfinished)
            advance(model, step)
            if not step.leaves_work:
                check_all(cluster, model)
                unfinished.clear()
            elif outcome != "refused":
                unfinished.append(step)
            outcomes[outcome] += 1
            seconds = time.monotonic() - step_started
            print(f"{step!s:<52} # {len(attempted)}: {outcome}, {seconds:.1f} s", flush=True)
        check_all(cluster, model)
        delete_everything(cluster)
        check_logs(cluster, started)
    except BaseException as error:  # also an interruption, or the timeout of pytest
        error.add_note("\n".join((f"# {REPLAY_HINT}", *map(str, attempted))))
        raise
    return outcomes


def is_blocked_by(step: Step, unfinished: Iterable[Step], error: BlixardError) -> bool:
    """Return whether the remaining work of earlier steps explains a refusal."""
    patterns = (
        step.refused_during.get(other.kind(), "") for other in unfinished if other.vm == step.vm
    )
    return any(_is_refusal(error, pattern) for pattern in patterns)


def _run_step(cluster: Cluster, model: Model, step: Step, unfinished: Sequence[Step]) -> str:
    """Return "ok", "refused" as the model predicts, or "retried" after earlier work had ended."""
    refusal = step.refusal(model)
    if refusal and any(other.kind() == "move" for other in unfinished):
        check_all(cluster, model)  # A step can overtake the move that would cause its refusal.
    try:
        step.run(cluster, model)
    except BlixardError as error:
        if _is_refusal(error, refusal):
            return "refused"
        if not is_blocked_by(step, unfinished, error):
            raise
    else:
        assert not refusal, f"the step succeeded, but must be refused with {refusal!r}"
        return "ok"
    check_all(cluster, model)
    return "retried" if _run_step(cluster, model, step, ()) == "ok" else "refused"


def _is_refusal(error: BlixardError, pattern: str) -> bool:
    # These refusals have no `reason`, so only the message tells them apart.
    return error.code is Code.FAILED_PRECONDITION and bool(
        pattern and re.search(pattern, error.message)
    )
