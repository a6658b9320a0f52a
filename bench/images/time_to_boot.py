"""Time from CreateVm on a node without the image to the prompt, compared with copy and boot.

`bench.images.streamed_start` describes the case ``streaming``. The case ``loopback`` runs without
image streaming:

- Blixard: CreateVm on the node of a two-node cluster that lacks the image, then WaitVm for the
  console prompt. Every byte is verified and synced before the guest starts.
- Baseline: ``scp`` of the same file, then the equivalent of ``virsh define`` and ``virsh start``
  through libvirt-python, on the same domain XML. Nothing is verified or synced.

Both hosts are this machine. The guest is a small Debian on a disk padded with extra data. The two
sides alternate, and the transferred image is removed after each run.
"""

from __future__ import annotations

import asyncio
import os
import statistics
import subprocess
import time
from collections.abc import Sequence
from pathlib import Path
from typing import cast

from bench.common.copy_baselines import Copy, scp, versions
from bench.common.plain_libvirt import PlainLibvirt
from bench.images import streamed_start
from bench.images.bootable_debian import build_image
from bench.report import CannotMeasure, Progress, Report, Target
from blixard.client.aio import AsyncClient
from blixard.model.errors import BlixardError
from blixard.model.image import ImageRules
from blixard.model.vm import Power, VmSpec, WaitCondition
from tests.support.clusters.daemons import Cluster
from tests.support.programs.daemon import ROOT, DaemonFailed, scratch_directory

RATIO_MAX = 1.0
MEMORY_MIB = 128
MIB = 1 << 20
PROMPT = ":/# "
WAIT_SECONDS = 300.0
GUEST = ROOT / ".cache" / "guest" / "tiny-debian.qcow2"
DEBIAN_CACHE = ROOT / ".cache" / "bench" / "bootable-debian"
STREAMING_LIMITS = (("baseline", "scp and virsh", 0.3), ("local", "a local image", 1.5))
"""The largest allowed ratio to each other side."""
CASES = ("loopback", "streaming")

_Outcome = tuple[dict[str, object], list[Target]]


def run(*, quick: bool, progress: Progress, cases: Sequence[str] = CASES) -> Report:
    """Run the benchmark."""
    runs = 1 if quick else 5
    results: dict[str, object] = {}
    targets: list[Target] = []
    try:
        with scratch_directory() as root:
            libvirt = PlainLibvirt(root / "plain", root, f"bench-{os.getpid()}-", memory_mib=0)
            tools = libvirt.versions | versions()
            libvirt.close()
        for case in cases:
            if case == "streaming":
                figures, case_targets = _run_streaming(quick, runs, progress)
            else:
                figures, case_targets = _run_loopback(quick, runs, progress)
            results |= {f"{case}_{name}": value for name, value in figures.items()}
            targets += case_targets
    except (BlixardError, DaemonFailed, TimeoutError) as error:
        raise CannotMeasure(str(error)) from error
    except (OSError, subprocess.CalledProcessError) as error:
        raise CannotMeasure(f"qemu-img, rsync, ssh and sshd are needed: {error}") from error
    return Report(name="start", runs=runs, versions=tools, results=results, targets=tuple(targets))


def _run_streaming(quick: bool, runs: int, progress: Progress) -> _Outcome:
    with scratch_directory() as root:
        if quick:
            raw, image = _image(root / "guest.raw", 64, progress), root / "guest.qcow2"
            subprocess.run(["qemu-img", "convert", "-O", "qcow2", raw, image], check=True)
            guest = streamed_start.Guest(image, PROMPT, MEMORY_MIB)
        else:
            guest = streamed_start.Guest(build_image(DEBIAN_CACHE, progress), " login: ", 512)
        figures = streamed_start.measure(guest, runs, progress)
    return figures, [
        Target(
            what=f"streaming: time to the prompt, relative to {description}",
            value=cast("float", figures[f"relative_to_{side}"]),
            op="<=",
            target=limit,
        )
        for side, description, limit in STREAMING_LIMITS
    ]


def _run_loopback(quick: bool, runs: int, progress: Progress) -> _Outcome:
    data_mib, prefix = 256 if quick else 1024, f"bench-{os.getpid()}-"
    with scratch_directory() as root:
        image = _image(root / "guest.raw", data_mib, progress)
        peer = PlainLibvirt(root / "plain", root / "copy.raw", prefix, memory_mib=MEMORY_MIB)
        try:
            blixard, baseline = asyncio.run(_measure(root, image, peer, prefix, runs, progress))
        finally:
            peer.close()
    ours_seconds, theirs_seconds = statistics.median(blixard), statistics.median(map(sum, baseline))
    figures: dict[str, object] = {
        "data_mib": data_mib,
        "ours_seconds_median": ours_seconds,
        "ours_seconds_all": blixard,
        "scp_virsh_seconds_median": theirs_seconds,
        "scp_seconds_median": statistics.median(copy for copy, _ in baseline),
        "boot_seconds_median": statistics.median(boot for _, boot in baseline),
    }
    what = "loopback: time to the prompt, relative to scp and virsh"
    ratio = ours_seconds / theirs_seconds
    return figures, [Target(what=what, value=ratio, op="<=", target=RATIO_MAX)]


def _image(path: Path, data_mib: int, progress: Progress) -> Path:
    """Build the guest's disk, with random data after its partitions."""
    progress("building the guest's image")
    subprocess.run([ROOT / "scripts" / "guest-image", GUEST], check=True, capture_output=True)
    subprocess.run(["qemu-img", "convert", "-O", "raw", GUEST, path], check=True)
    with path.open("ab") as file:
        for _ in range(data_mib):
            file.write(os.urandom(MIB))
    path.chmod(0o644)
    return path


async def _measure(
    root: Path, image: Path, plain_libvirt: PlainLibvirt, prefix: str, runs: int, progress: Progress
) -> tuple[list[float], list[tuple[float, float]]]:
    """Return Blixard's seconds, and the baseline's seconds for the copy and the boot."""
    blixard, baseline = [], []
    booting = {"vm.backend": "libvirt", "vm.accelerator": "tcg"}
    async with (
        Cluster(root, size=2, member_settings={"n2": booting}) as cluster,
        AsyncClient(cluster.endpoint("n1")) as client,
    ):
        # Disable prediction. After two starts the node would otherwise prefetch the image.
        await client.set_image_rules(ImageRules(predict=False), ["predict"])
        await client.upload_image(image, "guest", "1")
        with scp(root) as copy:
            for number in range(runs):
                blixard.append(await _time_blixard(client, f"{prefix}{number}"))
                baseline.append(
                    await asyncio.to_thread(
                        _time_baseline, plain_libvirt, copy, image, f"{prefix}peer{number}"
                    )
                )
                copied, booted = baseline[-1]
                progress(
                    f"round {number}: Blixard {blixard[-1]:.2f} s; "
                    f"scp {copied:.2f} s and {booted:.2f} s to the prompt"
                )
    return blixard, baseline


async def _time_blixard(client: AsyncClient, name: str) -> float:
    spec = VmSpec(name=name, image="guest:1", memory_mib=MEMORY_MIB)
    begun = time.perf_counter()
    await client.create_vm(spec, power=Power.RUNNING, on_node="n2")
    await client.wait_vm(
        name, [WaitCondition.CONSOLE], console_text=PROMPT, timeout_seconds=WAIT_SECONDS
    )
    seconds = time.perf_counter() - begun
    await client.delete_vm(name, force=True)
    await client.wait_vm(name, [WaitCondition.ABSENT], timeout_seconds=WAIT_SECONDS)
    await client.drop_image_copy("guest", "1", node="n2")
    return seconds


def _time_baseline(
    baseline: PlainLibvirt, copy: Copy, image: Path, name: str
) -> tuple[float, float]:
    begun = time.perf_counter()
    copy(image, baseline.base)
    copied = time.perf_counter()
    baseline.create_and_start(name)
    log = baseline.console_log(name)
    while PROMPT.encode() not in log.read_bytes():
        if time.perf_counter() - copied > WAIT_SECONDS:
            raise TimeoutError(f"the guest of plain libvirt had no prompt after {WAIT_SECONDS} s")
        time.sleep(0.01)  # poll often, because Blixard's side is notified of each change
    seconds = copied - begun, time.perf_counter() - copied
    baseline.destroy_and_remove(name)
    baseline.base.unlink()
    return seconds
