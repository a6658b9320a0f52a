"""The cases of the `start` benchmark in which guests boot while their image arrives.

One origin and the receivers are network namespaces with links of 100 Mbit/s. Each runs a daemon,
and all guests run on this machine's libvirt. A round's time is that of its slowest guest.

- Blixard: CreateVm with image streaming on every receiver at once, until the login prompt.
- Local: the same, after the image has arrived.
- Baseline: the image is copied with ``scp`` to one receiver, or with libtorrent to several. Each
  guest starts through libvirt-python as soon as its own copy is complete.

Blixard's first start records the image's boot trace. That start is reported separately.
"""

from __future__ import annotations

import asyncio
import json
import os
import shutil
import statistics
import subprocess
import time
from collections.abc import AsyncIterator, Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager
from dataclasses import dataclass
from pathlib import Path

from bench.common.copy_baselines import scp
from bench.common.plain_libvirt import PlainLibvirt
from bench.images import fanout_distributors
from bench.images.network_namespaces import NetHost, hosts
from bench.report import Progress
from blixard.client.aio import AsyncClient
from blixard.model.image import ImageRules
from blixard.model.replicated.members import MemberRole
from blixard.model.vm import Power, VmSpec, WaitCondition
from tests.support.programs.daemon import DaemonProcess, scratch_directory

MBITS = 100
WAIT_SECONDS = 900.0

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


def measure(guest: Guest, receivers: int, rounds: int, progress: Progress) -> dict[str, object]:
    """Return the seconds of each side, and the ratios ``relative_to_baseline`` and ``_local``."""
    prefix = f"bench-{os.getpid()}-"
    with (
        scratch_directory() as root,
        hosts([MBITS] * (1 + receivers)) as nets,
        ExitStack() as stack,
    ):
        baseline = _Baseline(root / "baseline", nets, guest, prefix, stack)
        first, measured = asyncio.run(_measure(root, nets, guest, baseline, rounds, progress))
    results: dict[str, object] = {
        "image_mb": guest.image.stat().st_size // 10**6,
        "receivers": receivers,
        "ours_seconds_without_trace": first,
    }
    for side, seconds in measured.items():
        results[f"{side}_seconds_median"] = statistics.median(seconds)
        results[f"{side}_seconds_range"] = min(seconds), max(seconds)
    for side in ("baseline", "local"):
        ratios = [
            ours / other for ours, other in zip(measured["ours"], measured[side], strict=True)
        ]
        medians = statistics.median(measured["ours"]), statistics.median(measured[side])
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
) -> tuple[float, dict[str, list[float]]]:
    measured: dict[str, list[float]] = {"ours": [], "local": [], "baseline": []}
    async with _cluster(root, nets) as client:
        # Without prediction, because the nodes would prefetch the image after two starts.
        rules = ImageRules(predict=False, streaming=True)
        await client.set_image_rules(rules, ["predict", "streaming"])
        await client.upload_image(guest.image, "guest", "1")
        ours = _Blixard(client, guest, baseline.prefix, [f"n{at}" for at in range(1, len(nets))])
        first = await ours.time_start()
        progress(f"without a boot trace: Blixard {first:.1f} s")
        for number in range(rounds):
            await ours.drop_image()
            measured["ours"].append(await ours.time_start())
            measured["local"].append(await ours.time_start())
            measured["baseline"].append(await asyncio.to_thread(baseline.time_start))
            times = ", ".join(f"{side} {seconds[-1]:.1f} s" for side, seconds in measured.items())
            progress(f"round {number}: {times}")
    return first, measured


@asynccontextmanager
async def _cluster(root: Path, nets: Sequence[NetHost]) -> AsyncIterator[AsyncClient]:
    """Run the origin n0 and an agent on each receiver. Yield a client of the origin."""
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

        origin = await start(0, {})
        client = await stack.enter_async_context(AsyncClient(origin.endpoint, timeout=WAIT_SECONDS))
        for number in range(1, len(nets)):
            token_file = root / f"n{number}.token"
            token_file.touch(mode=0o600)
            token_file.write_text((await client.create_enrolment(role=MemberRole.AGENT))[0])
            joining = {
                "cluster.join": origin.ready["grpc"],
                "cluster.join_token_file": str(token_file),
            }
            await start(number, joining | {"vm.backend": "libvirt", "vm.accelerator": "tcg"})
        yield client


@dataclass(frozen=True)
class _Blixard:
    client: AsyncClient
    guest: Guest
    prefix: str
    nodes: Sequence[str]

    async def time_start(self) -> float:
        """Start a guest on each node. Delete the guests once their disks are local."""
        begun = time.perf_counter()
        await asyncio.gather(*map(self._boot, self.nodes))
        seconds = time.perf_counter() - begun
        await asyncio.gather(*map(self._delete, self.nodes))
        return seconds

    async def drop_image(self) -> None:
        """Remove the image from the receivers."""
        for node in self.nodes:
            await self.client.drop_image_copy("guest", "1", node=node)

    async def _boot(self, node: str) -> None:
        spec = VmSpec(name=self.prefix + node, image="guest:1", memory_mib=self.guest.memory_mib)
        await self.client.create_vm(spec, power=Power.RUNNING, on_node=node)
        await self.client.wait_vm(
            spec.name,
            [WaitCondition.CONSOLE],
            console_text=self.guest.prompt,
            timeout_seconds=WAIT_SECONDS,
        )

    async def _delete(self, node: str) -> None:
        name = self.prefix + node
        async with asyncio.timeout(WAIT_SECONDS):
            while (await self.client.vm(name)).status.streaming:
                await asyncio.sleep(1)  # no wait condition covers this, and it is not timed
        await self.client.delete_vm(name, force=True)
        await self.client.wait_vm(name, [WaitCondition.ABSENT], timeout_seconds=WAIT_SECONDS)


class _Baseline:
    """Copies the image, and then boots it with plain libvirt. `stack` removes all guests."""

    def __init__(
        self, root: Path, nets: Sequence[NetHost], guest: Guest, prefix: str, stack: ExitStack
    ) -> None:
        self.prefix = prefix
        self._nets, self._guest = nets, guest
        self._copies = root / "copies"
        self._image = root / "origin" / guest.image.name
        self._image.parent.mkdir(parents=True)
        shutil.copyfile(guest.image, self._image)
        info = ["qemu-img", "info", "-f", "qcow2", "--output=json", str(self._image)]
        disk_bytes = json.loads(subprocess.check_output(info))["virtual-size"]
        self._peers = []
        for at in range(1, len(nets)):
            # `fanout_distributors.libtorrent` downloads to these paths.
            base = self._copies / f"peer{at}" / self._image.name
            peer = PlainLibvirt(
                root / f"vms{at}", base, prefix, memory_mib=guest.memory_mib, qcow2_bytes=disk_bytes
            )
            stack.callback(peer.close)
            self._peers.append(peer)

    def time_start(self) -> float:
        """Return the seconds until the last guest has shown its prompt."""
        for peer in self._peers:
            peer.base.parent.mkdir(parents=True)
        try:
            return self._with_scp() if len(self._peers) == 1 else self._with_libtorrent()
        finally:
            for at, peer in enumerate(self._peers):
                if self._name(at) in peer.names():
                    peer.destroy_and_remove(self._name(at))
            shutil.rmtree(self._copies)

    def _with_scp(self) -> float:
        origin, receiver = self._nets
        with ExitStack() as stack:
            with origin.enter_namespace():
                copy = stack.enter_context(scp(self._copies, origin.address))
            begun = time.perf_counter()
            with receiver.enter_namespace():
                copy(self._image, self._peers[0].base)
            self._boot(0)
            return time.perf_counter() - begun

    def _with_libtorrent(self) -> float:
        count = len(self._peers)
        with ThreadPoolExecutor(count + 1) as threads:
            downloading = threads.submit(
                fanout_distributors.libtorrent, self._nets, self._copies, self._image, [0.0] * count
            )

            def boot_when_complete(at: int) -> float:
                marker = self._copies / f"done{at + 1}"
                _poll(lambda: marker.exists() or downloading.done())
                return self._boot(at) if marker.exists() else 0.0

            boots = list(threads.map(boot_when_complete, range(count)))
            return max(map(sum, zip(downloading.result().seconds, boots, strict=True)))

    def _boot(self, at: int) -> float:
        begun, peer = time.perf_counter(), self._peers[at]
        peer.create_and_start(self._name(at))
        log = peer.console_log(self._name(at))
        _poll(lambda: self._guest.prompt.encode() in log.read_bytes())
        return time.perf_counter() - begun

    def _name(self, at: int) -> str:
        return f"{self.prefix}peer{at}"


def _poll(is_done: Callable[[], bool]) -> None:
    deadline = time.monotonic() + WAIT_SECONDS
    while not is_done():
        if time.monotonic() > deadline:
            raise TimeoutError(f"the baseline did not finish within {WAIT_SECONDS:g} s")
        time.sleep(0.02)  # poll often, because Blixard's side is notified of each change
