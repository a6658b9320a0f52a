"""The case of the `start` benchmark in which a guest boots while its image arrives.

The origin and the receiver are network namespaces with links of 100 Mbit/s. Each runs a daemon,
and all guests run on this machine's libvirt.

- Blixard: CreateVm with image streaming on the receiver, until the login prompt.
- Local: the same on the origin, which has the image.
- Baseline: the image is copied with ``scp``, and the guest then starts through libvirt-python.

``scp`` waits for its link and needs little CPU time. To shorten a round, it copies between two
other hosts while Blixard's guests boot. Its guest boots afterwards, and the times are added.

Blixard's first start records the image's boot trace, and is reported separately. Only that start
waits for the complete image. The later rounds cancel the transfer and delete the received data.
"""

from __future__ import annotations

import asyncio
import json
import math
import os
import shutil
import statistics
import subprocess
import threading
import time
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager
from dataclasses import dataclass
from pathlib import Path

from bench.common.copy_baselines import scp
from bench.common.plain_libvirt import PlainLibvirt
from bench.images.network_namespaces import NetHost, hosts
from bench.report import Progress
from blixard.client.aio import AsyncClient
from blixard.images.blobs import incoming_files
from blixard.images.blobs.layout import Layout
from blixard.model.image import ImageRules
from blixard.model.replicated.members import MemberRole
from blixard.model.vm import Power, VmSpec, WaitCondition
from tests.support.programs.daemon import DaemonProcess, scratch_directory

MBITS = 100
ORIGIN, RECEIVER = "n0", "n1"
WAIT_SECONDS = 900.0
_BOOTING = {"vm.backend": "libvirt", "vm.accelerator": "tcg"}

_ENTER_NAMESPACE = """
import ctypes
with open("/run/netns/{namespace}") as namespace:
    assert ctypes.CDLL(None).setns(namespace.fileno(), 0) == 0
"""


@dataclass(frozen=True)
class Guest:
    """A qcow2 image, the text that ends its boot, and the memory that it needs."""

    image: Path
    prompt: str
    memory_mib: int


def measure(guest: Guest, rounds: int, progress: Progress) -> dict[str, object]:
    """Return the seconds of each side, and the ratios ``relative_to_baseline`` and ``_local``."""
    prefix = f"bench-{os.getpid()}-"
    with (
        scratch_directory() as root,
        hosts([MBITS] * 4) as all_nets,
        ExitStack() as stack,
    ):
        nets, baseline_nets = all_nets[:2], all_nets[2:]
        baseline = _Baseline(root / "baseline", baseline_nets, guest, prefix, stack)
        first, measured = asyncio.run(_measure(root, nets, guest, baseline, rounds, progress))
    results: dict[str, object] = {
        "image_mb": guest.image.stat().st_size // 10**6,
        **first,
    }
    for name, values in measured.items():
        results[f"{name}_median"] = statistics.median(values)
        results[f"{name}_range"] = min(values), max(values)
    for side in ("baseline", "local"):
        ours, other = measured["ours_seconds"], measured[f"{side}_seconds"]
        ratios = [mine / theirs for mine, theirs in zip(ours, other, strict=True)]
        medians = statistics.median(ours), statistics.median(other)
        results[f"relative_to_{side}"] = medians[0] / medians[1]
        results[f"relative_to_{side}_range"] = min(ratios), max(ratios)
    return results


async def _measure(
    root: Path,
    nets: Sequence[NetHost],
    guest: Guest,
    baseline: _Baseline,
    rounds: int,
    progress: Progress,
) -> tuple[dict[str, float], dict[str, list[float]]]:
    """Return the figures of the first start, and the figures of each round."""
    measured: dict[str, list[float]] = {}
    async with _cluster(root, nets) as client:
        # Without prediction, because the nodes would prefetch the image after two starts.
        rules = ImageRules(predict=False, streaming=True)
        await client.set_image_rules(rules, ["predict", "streaming"])
        await client.upload_image(guest.image, "guest", "1")
        ours = _Blixard(client, guest, baseline.prefix, root)
        prompt_seconds = await ours.time_start(RECEIVER)
        first = {
            "first_start_seconds": prompt_seconds,
            "first_switch_seconds": prompt_seconds + await ours.time_switch(RECEIVER),
        }
        progress(f"without a boot trace: {_format(first)}")
        await ours.reset(RECEIVER)
        for number in range(rounds):
            figures = await _run_round(ours, baseline, nets[0])
            progress(f"round {number}: {_format(figures)}")
            for name, value in figures.items():
                measured.setdefault(name, []).append(value)
    return first, measured


async def _run_round(ours: _Blixard, baseline: _Baseline, origin: NetHost) -> dict[str, float]:
    is_idle = threading.Event()
    theirs = asyncio.get_running_loop().run_in_executor(None, baseline.time_start, is_idle)
    try:
        sent_bytes = origin.sent_bytes()
        figures = {"ours_seconds": await ours.time_start(RECEIVER)}
        figures["ours_origin_mb"] = (origin.sent_bytes() - sent_bytes) / 10**6
        await ours.reset(RECEIVER)
        figures["local_seconds"] = await ours.time_start(ORIGIN)
        await ours.delete_vm(ORIGIN)
    except BaseException:
        baseline.is_cancelled = True
        raise
    finally:
        is_idle.set()
    copy_seconds, boot_seconds = await theirs
    return figures | {
        "baseline_seconds": copy_seconds + boot_seconds,
        "baseline_boot_seconds": boot_seconds,
    }


def _format(figures: dict[str, float]) -> str:
    return ", ".join(f"{name} {value:.1f}" for name, value in figures.items())


@asynccontextmanager
async def _cluster(root: Path, nets: Sequence[NetHost]) -> AsyncIterator[AsyncClient]:
    """Run the origin, and an agent on the receiver. Yield a client of the origin."""
    async with AsyncExitStack() as stack:

        async def start(number: int, settings: dict[str, str]) -> DaemonProcess:
            net, directory = nets[number], root / f"n{number}"
            directory.mkdir(mode=0o711)
            ports = {"transport.grpc": 7001, "cluster": 7002, "p2p": 7003}
            addresses = {f"{key}.bind_address": f"{net.address}:{at}" for key, at in ports.items()}
            daemon = DaemonProcess(
                directory,
                name=f"n{number}",
                settings=addresses | settings,
                prelude=_ENTER_NAMESPACE.format(namespace=net.namespace),
            )
            stack.callback(daemon.close)
            await asyncio.to_thread(daemon.start)
            return daemon

        origin = await start(0, _BOOTING)
        client = await stack.enter_async_context(AsyncClient(origin.endpoint, timeout=WAIT_SECONDS))
        token_file = root / "receiver.token"
        token_file.touch(mode=0o600)
        token_file.write_text((await client.create_enrolment(role=MemberRole.AGENT))[0])
        joining = {"cluster.join": origin.ready["grpc"], "cluster.join_token_file": str(token_file)}
        await start(1, joining | _BOOTING)
        yield client


@dataclass(frozen=True)
class _Blixard:
    client: AsyncClient
    guest: Guest
    prefix: str
    root: Path

    async def time_start(self, node: str) -> float:
        """Start a guest on a node, and return the seconds until its prompt."""
        begun = time.perf_counter()
        await self._boot(node)
        return time.perf_counter() - begun

    async def time_switch(self, node: str) -> float:
        """Return the seconds until the guest of a node uses its local image."""
        begun = time.perf_counter()
        async with asyncio.timeout(WAIT_SECONDS):
            while (await self.client.vm(self.prefix + node)).status.streaming:
                await asyncio.sleep(0.5)  # no wait condition covers this
        return time.perf_counter() - begun

    async def reset(self, node: str) -> None:
        """Remove the guest of a node, and all that the node has received of the image."""
        await self.delete_vm(node)
        await self.client.cancel_image_transfer("guest", "1", node=node)
        await self._remove_image(node)

    async def delete_vm(self, node: str) -> None:
        """Delete the guest of a node."""
        name = self.prefix + node
        await self.client.delete_vm(name, force=True)
        await self.client.wait_vm(name, [WaitCondition.ABSENT], timeout_seconds=WAIT_SECONDS)

    async def _boot(self, node: str) -> None:
        spec = VmSpec(name=self.prefix + node, image="guest:1", memory_mib=self.guest.memory_mib)
        await self.client.create_vm(spec, power=Power.RUNNING, on_node=node)
        await self.client.wait_vm(
            spec.name,
            [WaitCondition.CONSOLE],
            console_text=self.guest.prompt,
            timeout_seconds=WAIT_SECONDS,
        )

    async def _remove_image(self, node: str) -> None:
        layout = Layout(self.root / node / "data" / "images")
        async with asyncio.timeout(WAIT_SECONDS):
            while any(layout.incoming.iterdir()):
                # This skips the file until the cancelled transfer has closed it.
                incoming_files.remove_expired(layout, now=math.inf)
                await asyncio.sleep(0.2)
        if (await self.client.image_copies(node=node)).copies:
            await self.client.drop_image_copy("guest", "1", node=node)


class _Baseline:
    """Copies the image, and then boots it with plain libvirt. `stack` removes all guests."""

    def __init__(
        self, root: Path, nets: Sequence[NetHost], guest: Guest, prefix: str, stack: ExitStack
    ) -> None:
        self.prefix = prefix
        self.is_cancelled = False
        self._nets, self._guest = nets, guest
        self._copies = root / "copies"
        self._image = root / "origin" / guest.image.name
        self._image.parent.mkdir(parents=True)
        shutil.copyfile(guest.image, self._image)
        info = ["qemu-img", "info", "-f", "qcow2", "--output=json", str(self._image)]
        disk_bytes = json.loads(subprocess.check_output(info))["virtual-size"]
        self._name = f"{prefix}peer"
        base = self._copies / "peer" / self._image.name
        self._peer = PlainLibvirt(
            root / "vms", base, prefix, memory_mib=guest.memory_mib, qcow2_bytes=disk_bytes
        )
        stack.callback(self._peer.close)

    def time_start(self, is_idle: threading.Event) -> tuple[float, float]:
        """Return the seconds of the copy and of the boot.

        :param is_idle: set once Blixard's guests have ended. Only ``scp`` runs before that.
        """
        self._peer.base.parent.mkdir(parents=True)
        try:
            copy_seconds = self._time_scp()
            is_idle.wait()
            if self.is_cancelled:
                return math.nan, math.nan
            return copy_seconds, self._time_boot()
        finally:
            if self._name in self._peer.names():
                self._peer.destroy_and_remove(self._name)
            shutil.rmtree(self._copies)

    def _time_scp(self) -> float:
        origin, receiver = self._nets
        with ExitStack() as stack:
            with origin.enter_namespace():
                copy = stack.enter_context(scp(self._copies, origin.address))
            begun = time.perf_counter()
            with receiver.enter_namespace():
                copy(self._image, self._peer.base)
            return time.perf_counter() - begun

    def _time_boot(self) -> float:
        begun = time.perf_counter()
        self._peer.create_and_start(self._name)
        log = self._peer.console_log(self._name)
        _poll(lambda: self._guest.prompt.encode() in log.read_bytes())
        return time.perf_counter() - begun


def _poll(is_done: Callable[[], bool]) -> None:
    deadline = time.monotonic() + WAIT_SECONDS
    while not is_done():
        if time.monotonic() > deadline:
            raise TimeoutError(f"the baseline did not finish within {WAIT_SECONDS:g} s")
        time.sleep(0.02)  # poll often, because Blixard's side is notified of each change
