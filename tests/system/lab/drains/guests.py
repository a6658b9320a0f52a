"""Guests that count on three hosts, and what nothing may do to them: lose one, or run it twice."""

from __future__ import annotations

import random
from collections.abc import Collection, Iterable, Mapping
from contextlib import ExitStack, suppress
from functools import partial
from typing import Self

from blixard.model.errors import BlixardError
from blixard.model.vm import Power, VmSpec, WaitCondition
from tests.system.lab.moves.cluster import IMAGE, MEMORY_MIB, Late, Stand, until
from tests.system.lab.moves.guest import Logs, boots
from tests.system.lab.moves.invariants import astray, copies

FORGET_HOME = "*"


class Watch:
    """Looks at VMs whose guests count, wherever they go; a context manager."""

    def __init__(self, stand: Stand, names: Iterable[str]) -> None:
        self._stand = stand
        self._logs = {
            name: Logs(stand.hosts.values(), stand.whoever.vm(name).uuid) for name in names
        }
        self._boots: dict[str, int] = {}
        self._stack = ExitStack()

    def __enter__(self) -> Self:
        with ExitStack() as stack:
            for name, logs in self._logs.items():
                stack.enter_context(logs)
                until(logs.count, f"{name} counts")
                self._boots[name] = boots(logs.read())
            self._stack = stack.pop_all()
        return self

    def __exit__(self, *_exc: object) -> None:
        self._stack.close()

    def check(self, anew: Collection[str] = ()) -> None:
        """Each VM runs once, and its guest counts on; all but `anew` have kept their memory.

        :raises AssertionError: what is wrong.
        """
        written = {name: logs.count() for name, logs in self._logs.items()}
        for name, logs in self._logs.items():
            until(partial(_is_longer, logs, written[name]), f"{name} counts on")
            assert not (wrong := copies(logs)), f"{name}: {wrong}"
            now, before = boots(logs.read()), self._boots[name]
            assert now == before or name in anew, f"{name} was booted {now - before} times more"
            self._boots[name] = now
        found: list[str] = []

        def are_well() -> bool:
            found[:] = astray(self._stand, *self._logs)
            return not found

        try:
            until(are_well, "each runs once")
        except Late as late:
            raise AssertionError("; ".join(found)) from late


def _is_longer(logs: Logs, written: int) -> bool:
    return logs.count() > written


class Crowd:
    """VMs of its own that count; a context manager, whose end removes them.

    :param nodes: where each of them begins.
    :param pinned: whether that is their home.
    """

    def __init__(self, stand: Stand, nodes: Iterable[str], *, pinned: bool = True) -> None:
        self._stand = stand
        self._client = stand.whoever
        self._pinned = pinned
        self._stack = ExitStack()
        tag = random.randbytes(2).hex()
        self.begun: Mapping[str, str] = {f"c{tag}-{at}": node for at, node in enumerate(nodes, 1)}
        """The node of each VM in the beginning."""

    def __enter__(self) -> Self:
        with ExitStack() as stack:
            for name, node in self.begun.items():
                stack.callback(self._remove, name)
                self._make(name, node)
            for name in self.begun:
                self._client.wait_vm(name, [WaitCondition.RUNNING])
            self._watch = stack.enter_context(Watch(self._stand, self.begun))
            self._stack = stack.pop_all()
        return self

    def __exit__(self, *_exc: object) -> None:
        self._stack.close()

    def places(self) -> dict[str, str]:
        """The node of each VM."""
        return {name: self._client.vm(name).node for name in self.begun}

    def check(self, anew: Collection[str] = ()) -> None:
        """See Watch."""
        self._watch.check(anew)

    def _make(self, name: str, node: str) -> None:
        spec = VmSpec(name=name, image=IMAGE, memory_mib=MEMORY_MIB)
        self._client.create_vm(spec, power=Power.RUNNING, on_node=node)
        if not self._pinned:
            self._client.apply_vm(VmSpec(name=name), on_node=FORGET_HOME)

    def _remove(self, name: str) -> None:
        with suppress(BlixardError):  # it was never made
            self._client.delete_vm(name, force=True)
