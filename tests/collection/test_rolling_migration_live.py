"""The rolling migration playbook against three daemons with fake guests and simulated reboots."""

from __future__ import annotations

import asyncio
import random
import sys
import threading
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from msgspec.structs import replace

from ansible_collections.blixard.core.plugins.module_utils._argspec import VM
from ansible_collections.blixard.core.plugins.module_utils._client import Client
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError
from ansible_collections.blixard.core.plugins.module_utils._vm import ensure
from ansible_collections.blixard.core.tests.unit.values import options
from blixard.client.aio import AsyncClient
from blixard.config import settings as s
from blixard.daemon.wiring import Daemon
from blixard.hypervisor.fake.backend import FakeBackend
from blixard.model.cluster import Member, MemberState
from blixard.model.placement import NodeState
from blixard.model.replicated.members import MemberRole
from blixard.model.vm import Power, VmSpec, VmState, WaitCondition
from blixard.state.cluster import ClusterState
from tests.collection.conftest import TIMEOUT_S, Begin
from tests.collection.hosts import Hosts
from tests.support.clusters.seed_node import ANY_PORT, SeedNode, free_address, node_settings
from tests.support.programs.daemon import scratch_directory

pytestmark = pytest.mark.slow
NAMES = ("node1", "node2", "node3")
MIB = 1 << 20
REBOOT = """\
#!{python}
import socket, sys
with socket.socket(socket.AF_UNIX) as line:
    line.connect("{socket}")
    line.sendall(sys.argv[1].encode() + b"\\n")
    line.recv(1)
"""


def settings(root: Path, name: str, **cluster: object) -> s.Settings:
    (root / name / "data").mkdir(parents=True)
    created = node_settings(root / name, name, bind_address=free_address(), **cluster)
    p2p = replace(created.p2p, bind_address=ANY_PORT)
    backup = s.Backup(stores={"nas": str(root / "nas")})
    return replace(created, p2p=p2p, migration=s.Migration(bind_address=ANY_PORT), backup=backup)


def is_ready(member: Member, role: MemberRole) -> bool:
    """Return whether the leader sees the member as ready. The leader does not track agents."""
    if member.leads or role is MemberRole.VOTER:
        return member.votes and member.state is MemberState.READY
    return member.state is MemberState.UNKNOWN


class Cluster:
    """The daemons of all hosts. They share this process, because fake guests cannot leave it."""

    def __init__(self, root: Path, names: Sequence[str] = NAMES) -> None:
        self.root = root
        self.endpoints = {name: f"unix://{root}/{name}/api.sock" for name in names}
        self.booting = asyncio.Event()
        self.may_boot = asyncio.Event()
        self._settings: dict[str, s.Settings] = {}
        self._daemons: dict[str, Daemon] = {}

    async def start(self, role: MemberRole, *, witness: str = "") -> None:
        """Start the daemons. The second and third node join with `role`, and others as agents."""
        first, *others = self.endpoints
        roles = {name: role if name in NAMES else MemberRole.AGENT for name in self.endpoints}
        self._settings[first] = settings(self.root, first)
        founder = SeedNode(self.root, settings=self._settings[first])
        await founder.start()
        self._daemons[first] = founder.daemon
        for name in others:
            token = self.root / f"{name}.token"
            token.write_text(await founder.token(role=roles[name]))
            token.chmod(0o600)
            joining = {"join": (founder.address(),), "join_token_file": str(token)}
            own = settings(self.root, name, **joining)
            self._settings[name] = replace(own, node=replace(own.node, witness=name == witness))
            self._daemons[name] = Daemon(self._settings[name])
            await self._daemons[name].start()
        async with AsyncClient(self.endpoints[first]) as client, asyncio.timeout(TIMEOUT_S):
            while not all(is_ready(m, roles[m.name]) for m in (await client.members()).members):
                await asyncio.sleep(0.1)  # member states can only be polled

    async def boot(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Simulate a reboot: stop the daemon, reply to the caller, and start the daemon again."""
        here = Path((await reader.readline()).decode().strip())
        await self._daemons.pop(here.name).stop()
        (here / "boot").write_text(str(random.random()))
        (here / "why").unlink(missing_ok=True)
        with (here.parent / "reboots").open("a") as log:
            log.write(f"{here.name}\n")
        writer.close()
        self.booting.set()
        await self.may_boot.wait()
        daemon = Daemon(self._settings[here.name])
        await daemon.start()
        self._daemons[here.name] = daemon

    async def stop_host(self, name: str) -> None:
        """Stop a host's daemon for good."""
        await self._daemons.pop(name).stop()

    def state(self, name: str) -> ClusterState:
        """The replicated state, as a host has applied it."""
        runtime = self._daemons[name].runtime
        assert runtime is not None
        return runtime.node_ctx.state

    async def until(self, predicate: Callable[[ClusterState], bool]) -> None:
        """Wait until the first host's state satisfies `predicate`."""
        runtime = self._daemons[NAMES[0]].runtime
        assert runtime is not None
        async with asyncio.timeout(TIMEOUT_S):
            async for _ in runtime.node_ctx.consensus.watch():
                if predicate(runtime.node_ctx.state):
                    return

    def backend(self, name: str) -> FakeBackend:
        """The hypervisor of a host."""
        runtime = self._daemons[name].runtime
        assert runtime is not None
        backend = runtime.node_ctx.hypervisor()
        assert isinstance(backend, FakeBackend)
        return backend

    async def stop(self) -> None:
        await asyncio.gather(*(daemon.stop() for daemon in self._daemons.values()))


@pytest.fixture(params=[MemberRole.VOTER])
async def cluster(request: pytest.FixtureRequest) -> AsyncIterator[Cluster]:
    with scratch_directory() as root:
        created = Cluster(root)
        if request.param == "witness":
            await created.start(MemberRole.VOTER, witness=NAMES[-1])
        else:
            await created.start(request.param)
        yield created
        await created.stop()


@pytest.fixture
async def hosts(cluster: Cluster, begin: Begin, tmp_path: Path) -> AsyncIterator[Hosts]:
    script = cluster.root / "reboot"
    script.write_text(REBOOT.format(python=sys.executable, socket=cluster.root / "boot.sock"))
    script.chmod(0o755)
    server = await asyncio.start_unix_server(cluster.boot, cluster.root / "boot.sock")
    yield Hosts(tmp_path, begin, cluster.endpoints, str(script))
    server.close()


class RecurringTask:
    """Repeatedly applies a task that wants web1 on node1. `changes` records what the task did."""

    def __init__(self, endpoints: list[str]) -> None:
        self.changes: list[str] = []
        self.away: set[str] = set()
        self._client = Client(endpoints, timeout=60)
        self._stopping = threading.Event()

    def run(self) -> None:
        params = options(VM, name="web1", state="started", node="node1", vcpus=1)
        while not self._stopping.wait(0.2):  # simulates a frequently scheduled job
            try:
                result = ensure(self._client, params, check_mode=False)
            except ApiError as error:
                result = {"changed": True, "away": "", "msg": f"it failed: {error}"}
            self.away.add(result["away"])
            if result["changed"]:
                self.changes.append(result["msg"])
        self._client.close()

    @asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        async with asyncio.TaskGroup() as group:
            group.create_task(asyncio.to_thread(self.run))
            try:
                yield
            finally:
                self._stopping.set()


async def put_vms(client: AsyncClient, root: Path) -> dict[str, str]:
    """Start a VM on each node, and return a map of VM names to their home nodes."""
    disk = root / "disk.img"
    disk.write_bytes(b"x" * MIB)
    await client.upload_image(disk, "tiny", "1")
    at = {"web1": "node1", "web2": "node2", "db1": "node3"}
    for name, node in at.items():
        spec = VmSpec(name=name, image="tiny:1", vcpus=1, memory_mib=128)
        await client.create_vm(spec, power=Power.RUNNING, on_node=node)
        await client.wait_vm(name, [WaitCondition.RUNNING])
    return at


async def running(client: AsyncClient) -> dict[str, str]:
    """Return a map of the running VMs on active nodes to their nodes."""
    active = {node.name for node in (await client.nodes()).nodes if node.state is NodeState.ACTIVE}
    vms = [vm for vm in await client.list_vms() if vm.status.state is VmState.RUNNING]
    return {vm.spec.name: vm.node for vm in vms if vm.node in active}


@pytest.mark.long
async def test_killed_run_resumes_when_it_is_started_again(cluster: Cluster, hosts: Hosts) -> None:
    """The run is killed while the first host boots.

    Each host boots once, every VM keeps running and returns to its home node, and a concurrent task
    that pins a VM to its node changes nothing.
    """
    schedule = RecurringTask(list(cluster.endpoints.values()))
    async with AsyncClient(cluster.endpoints["node1"], timeout=60) as client:
        at = await put_vms(client, cluster.root)
        hosts.need_reboot(NAMES)
        async with schedule.running():
            killed = hosts.begin(blixard_lock_ttl=3)
            async with asyncio.timeout(TIMEOUT_S):
                await cluster.booting.wait()
            hosts.kill(killed)
            cluster.may_boot.set()
            code, output = await asyncio.to_thread(hosts.run)
        assert code == 0, output
        assert sorted(hosts.reboots) == list(NAMES)
        assert await running(client) == at
    assert schedule.changes == []
    assert any("rolling migration" in reason for reason in schedule.away), schedule.away


@pytest.mark.parametrize("cluster", [MemberRole.AGENT], indirect=True)
@pytest.mark.long
async def test_two_agents_reboot_at_the_same_time(cluster: Cluster, hosts: Hosts) -> None:
    """The agents are drained in sequence, because the cluster drains one node at a time."""
    cluster.may_boot.set()
    async with AsyncClient(cluster.endpoints["node1"], timeout=60) as client:
        at = await put_vms(client, cluster.root)
        hosts.need_reboot(["node2", "node3"])
        code, output = await asyncio.to_thread(hosts.run, blixard_at_once=2)
        assert code == 0, output
        order = [
            output.index(words) for words in ("node2 is drained", "node3 is drained", "Reboot")
        ]
        assert max(order) == order[2], "both nodes are drained before either reboots"
        assert sorted(hosts.reboots) == ["node2", "node3"]
        assert await running(client) == at


@pytest.mark.parametrize("cluster", ["witness"], indirect=True)
@pytest.mark.long
async def test_witness_counts_as_a_voter_and_reboots_without_a_drain(
    cluster: Cluster, hosts: Hosts
) -> None:
    cluster.may_boot.set()
    (hosts.root / "node3" / "guests").unlink()  # a witness has no hypervisor to ask
    hosts.need_reboot(["node2", "node3"])
    code, output = await asyncio.to_thread(hosts.run, blixard_at_once=2)
    assert code == 0, output
    assert hosts.reboots == ["node2", "node3"]
    assert "node2 is drained" in output and "node3 is drained" not in output
