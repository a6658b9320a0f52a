"""The interface of a step, and the text form in which sequences are printed and replayed."""

from __future__ import annotations

import re
from abc import ABC, abstractmethod
from collections.abc import Iterator, Mapping
from dataclasses import asdict, dataclass
from random import Random
from typing import ClassVar

from tests.system.lab.sequences.cluster import Cluster
from tests.system.lab.sequences.model import Model

HAS_SNAPSHOTS = "has the snapshots"
REPLICA_OF_SHARED_DISK = "a VM with replicas cannot have"
SNAPSHOTS_ACROSS_DRIVERS = "snapshots, which cannot move into or out of"
DURING_MOVE = {"move": "is moving to"}
DURING_DETACH = {"detach": "has not released"}


@dataclass(frozen=True)
class Step(ABC):
    """One operation on the VM `vm`. Further fields must be integers, or strings without spaces.

    Each method receives the model as it is before the step.
    """

    vm: str

    weight: ClassVar[float] = 1.0
    """How often the step is drawn, relative to the others."""
    leaves_work: ClassVar[bool] = False
    """Whether the hosts are still working after `run`. The next step then follows immediately."""
    copies_disks: ClassVar[bool] = False
    """Whether the step is drawn more often after a step that leaves work."""
    refused_during: ClassVar[Mapping[str, str]] = {}
    """For each kind of step whose remaining work may block this step, a pattern of the refusal."""

    @classmethod
    @abstractmethod
    def candidates(cls, model: Model, vm: str, random: Random) -> Iterator[Step]:
        """Yield the steps of this kind that can be tried on a VM."""

    def refusal(self, model: Model) -> str:
        """Return a pattern of the message with which the cluster must refuse the step, or ''."""
        return ""

    @abstractmethod
    def run(self, cluster: Cluster, model: Model) -> None:
        """Perform the step on the cluster."""

    @abstractmethod
    def apply(self, model: Model) -> None:
        """Make the step's changes in the model."""

    @classmethod
    def kind(cls) -> str:
        """Return the step's name in a sequence, such as `cut_power` for the class CutPower."""
        return re.sub(r"(?<=.)(?=[A-Z])", "_", cls.__name__).lower()

    def __str__(self) -> str:
        return " ".join((self.kind(), *(f"{key}={value}" for key, value in asdict(self).items())))
