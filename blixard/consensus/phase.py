"""Defines the lifecycle phases of an engine and the error it returns while not serving."""

from __future__ import annotations

from enum import Enum

from blixard.model.errors import BlixardError, Code

RETRY_SECONDS = 1.0


class Phase(Enum):
    """The lifecycle phase of an engine.

    Each value is used in error messages, after the words "the consensus engine is".
    """

    NEW = "not started"
    STARTING = "starting"
    SERVING = "serving"
    STOPPING = "stopping"
    STOPPED = "stopped"
    HALTED = "halted after a fatal error"


def not_serving_error(phase: Phase, failure: str, code: Code = Code.UNAVAILABLE) -> BlixardError:
    """Return the error for a call that arrives while the engine is not serving.

    After a halt, the error is INTERNAL and includes `failure`. In other phases it has `code`.
    """
    if phase is Phase.HALTED:
        return BlixardError(Code.INTERNAL, f"the consensus engine is {phase.value}: {failure}")
    return BlixardError(code, f"the consensus engine is {phase.value}", retry_after=RETRY_SECONDS)
