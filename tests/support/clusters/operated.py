"""Complete daemons in the test's process, which a test breaks and then repairs through the CLI."""

from __future__ import annotations

import asyncio
import io
import json
import re
import shlex
import shutil
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager, redirect_stderr, redirect_stdout
from contextvars import ContextVar
from pathlib import Path
from subprocess import CompletedProcess
from uuid import uuid4

import pytest
import structlog
from msgspec.structs import replace

from blixard.cli.main import main
from blixard.client.aio import AsyncClient
from blixard.config.loader import load
from blixard.config.settings import Settings
from blixard.daemon.wiring import Daemon
from blixard.hypervisor.contract.backend import DomainState
from blixard.hypervisor.fake import FakeBackend, content
from blixard.hypervisor.fake.store import FakeStore
from blixard.model.problem import Problem
from blixard.model.replicated.members import MemberRole
from blixard.model.replicated.records import VmRecord
from blixard.reconcile.cluster import liveness_loop
from blixard.services.base.node_context import NodeContext
from blixard.state.cluster import ClusterState
from blixard.state.liveness import unreachable_since
from tests.support.clusters.seed_node import ANY_PORT, free_address
from tests.support.remedies import advised_commands, find
from tests.support.waiting import is_unavailable, until

IMAGE_CONTENT = b"x" * 65536
WAIT_SECONDS = 120.0
_POLL_SECONDS = 0.5
_current_boot_id = ContextVar[str]("boot_id")
"""A daemon's tasks inherit the value, so hosts that start at the same time keep their own IDs."""


@contextmanager
def daemons_logging_to(path: Path) -> Iterator[None]:
    """Divert the daemons' log, which on standard output would mix with the commands' output."""
    previous = structlog.get_config()
    with path.open("w") as log:
        structlog.configure(logger_factory=structlog.PrintLoggerFactory(log))
        try:
            yield
        finally:
            structlog.configure(**previous)


class Host:
    """A host with the fake backend. Changes to `settings` apply at the daemon's next start."""

    def __init__(self, root: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        root.mkdir(mode=0o711)
        self.root, self.name, self.data_dir = root, root.name, root / "data"
        self.endpoint, self.settings_file = f"unix://{root}/run/api.sock", root / "blixard.toml"
        listeners = ("transport.grpc", "transport.http", "p2p", "migration")
        self.settings: dict[str, object] = {
            "node.name": self.name,
            "node.data_dir": str(self.data_dir),
            "node.run_dir": str(root / "run"),
            "cluster.bind_address": free_address(),
            "vm.backend": "fake",
            # Keeps ``blixard doctor`` away from the machine's own libvirtd.
            "vm.libvirt_uri": f"qemu+unix:///system?socket={root}/no-libvirtd",
            "backup.stores.nas": str(root.parent / "nas"),
            **{f"{listener}.bind_address": ANY_PORT for listener in listeners},
        }
        self._monkeypatch, self._boot_id = monkeypatch, uuid4()
        self.daemon: Daemon | None = None

    @property
    def boot_id(self) -> str:
        return str(self._boot_id)

    @property
    def context(self) -> NodeContext:
        assert self.daemon and self.daemon.runtime
        return self.daemon.runtime.node_ctx

    @property
    def backend(self) -> FakeBackend:
        backend = self.context.hypervisor()
        assert isinstance(backend, FakeBackend)
        return backend

    def guest_devices(self) -> dict[str, list[str]]:
        """Return the addresses of the host devices of each active guest, by UUID."""
        return {
            uuid: [device.address for held in record.booted.devices for device in held.devices]
            for uuid, record in FakeStore(self.data_dir / "fake").load().items()
            if record.booted and record.state not in {DomainState.STOPPED, DomainState.FAILED}
        }

    def load_settings(self) -> Settings:
        lines = (f"{key} = {json.dumps(value)}\n" for key, value in self.settings.items())
        self.settings_file.write_text("".join(lines))
        return load(self.settings_file, {}, {}).settings

    async def start(self) -> None:
        _current_boot_id.set(self.boot_id)
        self._monkeypatch.setattr("blixard.daemon.host.facts.boot_id", _current_boot_id.get)
        self.daemon = Daemon(self.load_settings())
        await self.daemon.start()

    async def stop(self) -> None:
        """Stop the daemon. The guests keep running."""
        daemon, self.daemon = self.daemon, None
        if daemon is not None:
            await daemon.stop()

    async def restart(self) -> None:
        await self.stop()
        await self.start()

    async def restart_after_join(self) -> None:
        """Switch to the joined cluster, which ``blixardd`` does by executing itself again."""
        assert self.daemon
        switch = self.daemon.cluster_switch
        await switch.staged.wait()
        await self.stop()
        await asyncio.to_thread(switch.commit)
        await self.start()

    async def power_off(self) -> None:
        """Stop the daemon and the guests. The next start is a new boot."""
        await self.stop()
        self._boot_id, store = uuid4(), FakeStore(self.data_dir / "fake")
        for record in store.load().values():
            store.save(replace(record, state=DomainState.STOPPED, booted=None))

    async def reinstall(self) -> None:
        """Replace the host with an empty host that has the same settings."""
        await self.power_off()
        shutil.rmtree(self.data_dir)
        await self.start()


class OperatedCluster:
    """Hosts that share the store ``nas``. Commands go to node1 unless another node is named."""

    in_thread = staticmethod(asyncio.to_thread)
    """Runs blocking code that calls the daemons, such as a command or a module."""

    def __init__(self, root: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.root, self._monkeypatch = root, monkeypatch
        self.hosts = {"node1": self._new_host("node1")}
        self.client = AsyncClient(self["node1"].endpoint)

    def __getitem__(self, name: str) -> Host:
        return self.hosts[name]

    async def open(self, image_tenant: str = "") -> None:
        """Start node1, import the image ``tiny``, and initialize the store."""
        await self["node1"].start()
        (self.root / "tiny.img").write_bytes(IMAGE_CONTENT)
        await self.client.upload_image(self.root / "tiny.img", "tiny", "1", tenant=image_tenant)
        await self.client.init_vm_backup_store("nas")

    async def close(self) -> None:
        await self.client.close()
        for host in reversed(self.hosts.values()):
            await host.stop()

    def _new_host(self, name: str) -> Host:
        return Host(self.root / name, self._monkeypatch)

    @property
    def state(self) -> ClusterState:
        return self["node1"].context.state

    def vm(self, name: str) -> VmRecord:
        record = self.state.vm(name)
        assert record is not None, name
        return record

    async def until(self, condition: Callable[[], object]) -> None:
        await until(condition, seconds=WAIT_SECONDS, ignore=is_unavailable)

    async def run(self, line: str, *, node: str = "node1", code: int | None = 0) -> str:
        """Run a ``blixard`` command, confirm it if it asks, and return all its output."""
        exit_code, output = await self.try_run(line, node=node)
        assert code in (None, exit_code), f"blixard {line}\n{output}"
        return output

    async def try_run(self, line: str, *, node: str = "node1") -> tuple[int, str]:
        """Like `run`, but also return the exit code."""
        result = await self.command(*shlex.split(line), node=node)
        output = result.stdout + result.stderr
        if "add --yes to confirm" in output:
            return await self.try_run(f"{line} --yes", node=node)
        return result.returncode, output

    async def command(self, *arguments: str, node: str = "node1") -> CompletedProcess[str]:
        """Run a ``blixard`` command exactly as given."""
        out, errors = (io.TextIOWrapper(io.BytesIO(), "utf-8") for _ in range(2))
        with redirect_stdout(out), redirect_stderr(errors):
            exit_code = await self.in_thread(main, ["--endpoint", self[node].endpoint, *arguments])
        texts = (stream.detach().getvalue().decode() for stream in (out, errors))
        return CompletedProcess(arguments, exit_code, *texts)

    def install_host(self, name: str) -> Host:
        """Add a host that has not been started."""
        self.hosts[name] = self._new_host(name)
        return self[name]

    async def start_voters(self, count: int) -> None:
        """Start node1 and further voters, without the image and the store of `open`."""
        await self["node1"].start()
        others = (f"node{number}" for number in range(2, count + 1))
        await self.add_hosts(*others, role=MemberRole.VOTER)

    async def add_hosts(self, *names: str, role: MemberRole = MemberRole.LEARNER) -> None:
        """Add nodes. With the default role, node1 keeps its quorum while they are down."""
        for name in names:
            await self.install_host(name).start()
            await self.join(name, role)

    async def join(self, name: str, role: MemberRole = MemberRole.VOTER) -> None:
        token_file, seed = self[name].root / "token", self["node1"].daemon
        assert seed
        token_file.touch(mode=0o600)
        token_file.write_text((await self.client.create_enrolment(role=role))[0])
        line = f"cluster join {seed.addresses['https']} --token-file {token_file}"
        await asyncio.gather(self[name].restart_after_join(), self.run(line, node=name))
        await self._until_reachable(name)
        if role is MemberRole.VOTER:
            await until(
                self.client.members,
                holds=lambda reply: any(m.votes and m.name == name for m in reply.members),
                ignore=is_unavailable,
            )

    async def lose(self, name: str, *, guests_survive: bool = False) -> None:
        """Take a node down, and wait until the cluster has noticed that."""
        await (self[name].stop() if guests_survive else self[name].power_off())
        with self._monkeypatch.context() as patch:
            patch.setattr(liveness_loop, "UNREACHABLE_SECONDS", 1.0)
            await self.until(lambda: unreachable_since(self.state, name))

    async def bring_back(self, name: str) -> None:
        await self[name].start()
        await self._until_reachable(name)

    @asynccontextmanager
    async def without_quorum(self) -> AsyncIterator[None]:
        """Leave node1 without a quorum. The cluster needs other voters."""
        voters = [self[member.name] for member in self.state.voters() if member.name != "node1"]
        for host in voters:
            await host.stop()
        yield
        for host in voters:
            await host.start()

    async def _until_reachable(self, name: str) -> None:
        await self.until(
            lambda: name in self.state.rooms and not unreachable_since(self.state, name)
        )

    async def add_shared_pool(self) -> None:
        """Create the pool ``shared``."""
        (self.root / "shared").mkdir()
        await self.run(f"pool create shared --path {self.root}/shared --shared --plain-directory")
        await until(
            lambda: self.client.pool("shared"),
            holds=lambda pool: not any(node.problem for node in pool.nodes),
        )

    async def add_vm(self, name: str, options: str = "", *, node: str = "node1") -> list[str]:
        """Create a running VM with the volume ``NAME-data``. Write to both disks: see `write`."""
        disks = f"--image tiny --disk 2MiB --volume {name}-data,size=1MiB"
        await self.run(f"vm create {name} --node {node} --memory 64MiB {disks} {options}")
        return self.write(name, "first")

    async def replicate(self, name: str) -> None:
        """Give a VM a replica of its current data. The next replication is an hour later."""
        await self.run(f"vm update {name} --copies 1 --copy-every 1h")
        await self.until(lambda: self.vm(name).has_copy)

    def files(self, name: str) -> list[Path]:
        """Return the files of a VM's root disk and volumes."""
        vm = self.vm(name)
        shared, local = self.root / "shared", self[vm.node].data_dir
        volumes = (self.state.volumes[disk.volume] for disk in vm.spec.disks)
        locations = {f"vms/{vm.uuid}/root.qcow2": vm.location}
        locations |= {f"volumes/{volume.uuid}*": volume.location for volume in volumes}
        return [
            min((shared if location.is_shared else local).rglob(pattern))
            for pattern, location in locations.items()
        ]

    def write(self, name: str, text: str) -> list[str]:
        """Write different data to each disk of a VM, and return that data."""
        return write_texts(self.files(name), f"{name} {text}")

    def read(self, name: str) -> list[str]:
        return [read_text(path) for path in self.files(name)]

    async def assert_runs_with(self, name: str, data: list[str]) -> None:
        await self.until(lambda: self.vm(name).state == "running")
        assert (found := self.read(name)) == data, (found, data)

    async def assert_backup_has(self, name: str, data: list[str], options: str = "") -> None:
        await self.run(f"vm backup restore {name} --name {name}-copy {options}")
        assert (found := self.read(f"{name}-copy")) == data, (found, data)

    async def problem(self, kind: str, subject: str, advice: str = "") -> Problem:
        """Wait for a problem whose remedy contains `advice`."""
        problems = await self._until_problems(
            lambda listed: (found := find(listed, kind, subject)) and advice in found.remedy
        )
        problem = find(problems, kind, subject)
        assert problem
        return problem

    async def until_cleared(self, problem: Problem) -> None:
        await self._until_problems(lambda listed: not find(listed, problem.kind, problem.subject))

    async def run_advice(self, problem: Problem, *, node: str = "node1") -> str:
        """Run all commands of a remedy in order, and return their output."""
        commands = advised_commands(problem.remedy)
        assert commands, problem
        return "".join([await self.run(shlex.join(words), node=node) for words in commands])

    async def follow(self, kind: str, subject: str, advice: str = "") -> None:
        """Wait for a problem, run its commands, and wait until the problem has cleared."""
        problem = await self.problem(kind, subject, advice)
        await self.run_advice(problem)
        await self.until_cleared(problem)

    async def _until_problems(
        self, condition: Callable[[tuple[Problem, ...]], object]
    ) -> tuple[Problem, ...]:
        reply = await until(
            self.client.problems,
            seconds=WAIT_SECONDS,
            holds=lambda reply: condition(reply.problems),
            ignore=is_unavailable,
            poll_seconds=_POLL_SECONDS,
        )
        return reply.problems


def write_texts(files: list[Path], text: str) -> list[str]:
    """Write a numbered text to each fake disk as a guest would, and return the texts."""
    texts = [f"{text} {number}" for number in range(len(files))]
    for path, numbered in zip(files, texts, strict=True):
        content.write(path, 0, f"<<{numbered}>>".encode().ljust(64))
    return texts


def read_text(path: Path | str) -> str:
    """Return the text that was last written to a fake disk, or ''."""
    # The text is not always at offset 0: an adopted disk contains its source's whole file.
    data = content.DiskContent(path).read(0, 1 << 20)
    texts = re.findall(rb"<<([\w -]+)>>", data)
    return texts[0 if data.startswith(b"<<") else -1].decode() if texts else ""
