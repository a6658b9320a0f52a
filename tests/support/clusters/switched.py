"""A cluster of real daemons in network namespaces, each with a cable to two switches.

    async with switched_cluster(mtu=9000) as cluster:
        cluster.turn_off(FIRST)                # the switch drops every packet
        cluster.drop_large_packets(SECOND)     # the switch stops passing jumbo frames
        cluster.cut(FIRST, "n1", "n2")         # only these two hosts lose each other
        cluster.repair()

Each host's address on the first switch is its preferred address, and the address on the second
switch is its standby address. No interface leads out of the namespaces. Needs root, iproute2 and
nftables: see `tests.support.network.nat.missing_prerequisite`.
"""

from __future__ import annotations

import asyncio
import itertools
import os
import subprocess
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

from blixard.client.aio import AsyncClient
from blixard.model.cluster import Member, MemberState
from blixard.model.replicated.members import MemberRole
from tests.support.programs.daemon import AFTER_IMPORTS, DaemonProcess, scratch_directory
from tests.support.waiting import is_unavailable, until

FIRST, SECOND = 0, 1
_SUBNETS = ("192.0.2", "198.51.100")
_numbers = itertools.count()


class SwitchedCluster:
    """The voters ``n1`` to ``n3``, and agents from ``a1`` on. See `switched_cluster`."""

    def __init__(self, root: Path, agents: int) -> None:
        self.root = root
        self.names = ("n1", "n2", "n3", *(f"a{number + 1}" for number in range(agents)))
        self.daemons: dict[str, DaemonProcess] = {}
        self.clients: dict[str, AsyncClient] = {}
        self._prefix = f"switched-{os.getpid()}-{next(_numbers)}"

    def ip(self, name: str, switch: int) -> str:
        """Return a host's IP address on a switch. Its interface there is ``eth0`` or ``eth1``."""
        return f"{_SUBNETS[switch]}.{self.names.index(name) + 1}"

    def address(self, name: str, switch: int) -> str:
        """Return a host's cluster address on a switch."""
        return f"{self.ip(name, switch)}:7002"

    def run(self, name: str, *command: str, text: str = "") -> str:
        """Run a command on a host, or on ``switches``, and return its output."""
        return _run("ip", "netns", "exec", self._namespace(name), *command, text=text)

    def turn_off(self, switch: int) -> None:
        """Drop every packet on a switch. The hosts' links stay up."""
        self._drop(switch, "")

    def drop_large_packets(self, switch: int) -> None:
        """Drop the frames on a switch that exceed the standard Ethernet size."""
        self._drop(switch, "meta length gt 1520")

    def drop_large_pings(self, switch: int) -> None:
        """Drop the echo requests above 512 bytes, as some switches do as a protection."""
        self._drop(switch, "icmp type echo-request ip length gt 512")

    def lose_packets(self, switch: int, percent: int) -> None:
        """Drop a random part of the packets on a switch, in each direction."""
        self._drop(switch, f"numgen random mod 100 < {percent}")

    def cut(self, switch: int, a: str, b: str) -> None:
        """Drop the packets between two hosts on a switch."""
        self._drop(switch, f"iifname {a}-{switch} oifname {b}-{switch}")
        self._drop(switch, f"iifname {b}-{switch} oifname {a}-{switch}")

    def repair(self) -> None:
        """Pass all packets again."""
        self.run("switches", "nft", "flush chain bridge faults forward")

    async def members(self) -> tuple[Member, ...]:
        """Wait for a leader, and return the members as the first node lists them."""
        reply = await until(
            self.clients["n1"].members, holds=lambda reply: reply.leader, ignore=is_unavailable
        )
        return reply.members

    def _namespace(self, name: str) -> str:
        return f"{self._prefix}-{name}"

    def _drop(self, switch: int, condition: str) -> None:
        ports = ", ".join(f"{name}-{switch}" for name in self.names)
        rule = f"add rule bridge faults forward iifname {{ {ports} }} {condition} drop"
        self.run("switches", "nft", rule)

    def _wire(self, stack: AsyncExitStack, mtu: int) -> None:
        for name in ("switches", *self.names):
            _run("ip", "netns", "add", self._namespace(name))
            stack.callback(_run, "ip", "netns", "delete", self._namespace(name))
        switches = [f"link add switch{switch} up type bridge" for switch in (FIRST, SECOND)]
        for name, switch in itertools.product(self.names, (FIRST, SECOND)):
            peer = f"name eth{switch} mtu {mtu} netns {self._namespace(name)}"
            switches.append(
                f"link add {name}-{switch} mtu {mtu} master switch{switch} up type veth peer {peer}"
            )
        self._configure("switches", switches)
        chain = "chain forward { type filter hook forward priority 0; }"
        self.run("switches", "nft", "-f", "-", text=f"table bridge faults {{\n{chain}\n}}\n")
        for name in self.names:
            commands = ["link set lo up"]
            for switch in (FIRST, SECOND):
                # Without segmentation offload, the switch sees the packets of a real wire.
                commands.append(f"link set eth{switch} gso_max_segs 1 up")
                commands.append(f"address add {self.ip(name, switch)}/24 dev eth{switch}")
            self._configure(name, commands)

    def _configure(self, name: str, commands: Sequence[str]) -> None:
        self.run(name, "ip", "-batch", "-", text="\n".join(commands) + "\n")

    async def _add_daemon(
        self, stack: AsyncExitStack, name: str, settings: Mapping[str, str | None]
    ) -> None:
        own: dict[str, str | None] = {
            f"{listener}.bind_address": None
            for listener in ("cluster", "transport.grpc", "transport.http", "p2p", "migration")
        }
        own["cluster.advertise_address"] = self.address(name, FIRST)
        own["cluster.standby_addresses"] = self.address(name, SECOND)
        if self.daemons:
            role = MemberRole.VOTER if name.startswith("n") else MemberRole.AGENT
            token, _ = await self.clients["n1"].create_enrolment(role=role)
            file = self.root / f"{name}.token"
            file.touch(mode=0o600)
            file.write_text(token)
            own["cluster.join"] = f"{self.ip('n1', FIRST)}:8001"
            own["cluster.join_token_file"] = str(file)
        (self.root / name).mkdir(mode=0o711)
        daemon = self.daemons[name] = DaemonProcess(
            self.root / name,
            name=name,
            settings=own | dict(settings),
            prelude=_enter_namespace(self._namespace(name)),
        )
        stack.callback(daemon.close)
        await asyncio.to_thread(daemon.start)
        self.clients[name] = await stack.enter_async_context(AsyncClient(daemon.endpoint))

    async def _is_formed(self) -> bool:
        members = await self.members()
        leader = next(member.name for member in members if member.leads)
        members = (await self.clients[leader].members()).members
        return sum(member.votes and member.state is MemberState.READY for member in members) == 3


@asynccontextmanager
async def switched_cluster(
    *, agents: int = 0, mtu: int = 1500, settings: Mapping[str, str | None] | None = None
) -> AsyncIterator[SwitchedCluster]:
    """Yield a running cluster with default timeouts and the fake backend.

    :param settings: settings for every daemon. None restores a setting's default.
    """
    async with AsyncExitStack() as stack:
        cluster = SwitchedCluster(stack.enter_context(scratch_directory()), agents)
        cluster._wire(stack, mtu)
        for name in cluster.names:
            await cluster._add_daemon(stack, name, settings or {})
        await until(cluster._is_formed, "three voters")
        yield cluster


def _enter_namespace(namespace: str) -> str:
    """Return a prelude that starts the daemon again in a namespace, with the same process ID."""
    program = "from blixard.daemon.main import main; main()"
    command = f"['ip', 'netns', 'exec', {namespace!r}, sys.executable, '-c', {program!r}]"
    return f"{AFTER_IMPORTS}import os, sys\nos.execvp('ip', {command} + sys.argv[1:])"


def _run(*arguments: str, text: str = "") -> str:
    done = subprocess.run(arguments, input=text, capture_output=True, text=True, check=False)
    if done.returncode:
        raise RuntimeError(f"{' '.join(arguments)}: {done.stderr.strip()}")
    return done.stdout
