"""The base class of the planted bugs that a model check must find."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from tests.system.sim.model_check import InvariantError, ModelCheck
from tests.system.sim.planted_core import Defect


@dataclass(frozen=True)
class ModelDefect(Defect):
    """A planted bug, and the model check that exposes it."""

    scenarios: tuple[str, ...] = ()

    def model_check(self) -> ModelCheck[Any]:
        """Return a new model check."""
        raise NotImplementedError

    def find(self) -> str:
        """Return the violation that the search finds, or '' if there is none."""
        try:
            self.model_check().run()
        except InvariantError as error:
            return str(error)
        return ""
