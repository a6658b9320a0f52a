"""Counting guests on three hosts, with checks that no guest is lost or runs twice."""

from __future__ import annotations

import random
from collections.abc import Collection, Iterable, Mapping
from contextlib import ExitStack, suppress
from functools import partial
from typing import Self

from blixard.model.errors import BlixardError
from blixard.model.placement import PlacementSpec
from blixard.model.vm import Power, VmSpec, WaitCondition
from tests.support.waiting import TimedOut, wait_until
from tests.system.lab.moves.cluster import IMAGE, MEMORY_MIB, LabEnvironment
from tests.system.lab.moves.guest import Logs, boots
from tests.system.lab.moves.invariants import placement_problems, split_brain

FORGET_HOME = "*"


class GuestMonitor:
    """A context manager that monitors counting guests across hosts."""

    def __init__(self, env: LabEnvironment, names: Iterable[str]) -> None:
        self._env = env
        self._logs = {
            name: Logs(env.hosts.values(), env.cluster_client.vm(name).uuid) for name in names
        }
        self._boots: dict[str, int] = {}
        self._stack = ExitStack()

    def __enter__(self) -> Self:
        with ExitStack() as stack:
            for name, logs in self._logs.items():
                stack.enter_context(logs)
                wait_until(logs.count, f"{name} counts")
                self._boots[name] = boots(logs.read())
            self._stack = stack.pop_all()
        return self

    def __exit__(self, *_exc: object) -> None:
        self._stack.close()

    def check(self, rebooted: Collection[str] = ()) -> None:
        """Check that each VM runs exactly once and keeps counting.

        :param rebooted: the VMs that may have lost their memory.
        :raises AssertionError: if a check fails.
        """
        written = {name: logs.count() for name, logs in self._logs.items()}
        for name, logs in self._logs.items():
            wait_until(partial(_is_longer, logs, written[name]), f"{name} keeps counting")
            assert not (problem := split_brain(logs)), f"{name}: {problem}"
            now, before = boots(logs.read()), self._boots[name]
            assert now == before or name in rebooted, f"{name} rebooted {now - before} times"
            self._boots[name] = now
        found: list[str] = []

        def are_healthy() -> bool:
            found[:] = placement_problems(self._env, *self._logs)
            return not found

        try:
            wait_until(are_healthy, "each VM runs exactly once")
        except TimedOut as timeout:
            raise AssertionError("; ".join(found)) from timeout


def _is_longer(logs: Logs, written: int) -> bool:
    return logs.count() > written


class GuestGroup:
    """A context manager that creates counting VMs, and deletes them on exit.

    :param nodes: the initial node of each VM.
    :param pinned: whether that node becomes the VM's home node.
    """

    def __init__(self, env: LabEnvironment, nodes: Iterable[str], *, pinned: bool = True) -> None:
        self._env = env
        self._client = env.cluster_client
        self._pinned = pinned
        self._stack = ExitStack()
        tag = random.randbytes(2).hex()
        self.initial_nodes: Mapping[str, str] = {
            f"c{tag}-{number}": node for number, node in enumerate(nodes, 1)
        }

    def __enter__(self) -> Self:
        with ExitStack() as stack:
            for name, node in self.initial_nodes.items():
                stack.callback(self._remove, name)
                self._create(name, node)
            for name in self.initial_nodes:
                self._client.wait_vm(name, [WaitCondition.RUNNING])
            self._monitor = stack.enter_context(GuestMonitor(self._env, self.initial_nodes))
            self._stack = stack.pop_all()
        return self

    def __exit__(self, *_exc: object) -> None:
        self._stack.close()

    def current_nodes(self) -> dict[str, str]:
        """Return the current node of each VM."""
        return {name: self._client.vm(name).node for name in self.initial_nodes}

    def check(self, rebooted: Collection[str] = ()) -> None:
        """See `GuestMonitor.check`."""
        self._monitor.check(rebooted)

    def make_unmigratable(self, name: str) -> None:
        """Keep a VM on its node, by requiring a label that no node has."""
        nowhere = PlacementSpec(node_labels={"rack": "none"})
        self._client.update_vm(VmSpec(name=name, placement=nowhere))

    def _create(self, name: str, node: str) -> None:
        spec = VmSpec(name=name, image=IMAGE, memory_mib=MEMORY_MIB)
        self._client.create_vm(spec, power=Power.RUNNING, on_node=node)
        if not self._pinned:
            self._client.apply_vm(VmSpec(name=name), on_node=FORGET_HOME)

    def _remove(self, name: str) -> None:
        with suppress(BlixardError):  # the VM was never created
            self._client.delete_vm(name, force=True)
