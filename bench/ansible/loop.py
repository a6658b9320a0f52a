"""Ansible: CPU time per item in a blixard_vm loop, minus that of an empty play.

`ansible-playbook` runs a loop of 100 items against a daemon with the fake backend. Three variants
alternate: new VMs (cold), the same VMs again (unchanged), and ansible.builtin.ping as the baseline.
The figures are CPU seconds of ansible-playbook and its children, from wait4(2). The daemon's CPU
time comes from /proc and is reported separately.
"""

from __future__ import annotations

import statistics
from collections import defaultdict
from collections.abc import Iterator, Mapping
from importlib.metadata import version
from itertools import chain
from pathlib import Path

from bench.ansible.playbook import play
from bench.common.processes import usage
from bench.report import CannotMeasure, Progress, Report, Target
from blixard.client.blocking import Client
from blixard.model.errors import BlixardError
from tests.support.programs.daemon import DaemonFailed, DaemonProcess, scratch_directory

ITEM_MS_MAX = 20.0
DAEMON_MS_MAX = 20.0
VM = "blixard.core.blixard_vm"
PING = "ansible.builtin.ping"


def run(*, quick: bool, progress: Progress) -> Report:
    """Run the benchmark."""
    runs, items = (3, 20) if quick else (3, 100)
    try:
        with scratch_directory() as root:
            spent = _measure(root, runs, items, progress)
    except (BlixardError, DaemonFailed) as error:
        raise CannotMeasure(str(error)) from error
    middle = {key: statistics.median(seconds) for key, seconds in spent.items()}
    empty = middle["empty"]
    item_ms = {key: (middle[key] - empty) / items * 1000 for key in ("cold", "unchanged", "ping")}
    daemon_ms = {key: middle[f"{key}_daemon"] / items * 1000 for key in ("cold", "unchanged")}
    return Report(
        name="ansible",
        runs=runs,
        versions={"ansible_core": version("ansible-core")},
        results={
            "items": items,
            **{f"{key}_cpu_seconds_median": value for key, value in middle.items()},
            **{f"{key}_cpu_seconds_all": value for key, value in spent.items()},
            **{f"{key}_cpu_ms_an_item": value for key, value in item_ms.items()},
            **{f"{key}_daemon_cpu_ms_an_item": value for key, value in daemon_ms.items()},
            "ping_over_unchanged_ratio": item_ms["ping"] / item_ms["unchanged"],
        },
        targets=tuple(
            chain(
                _targets("ansible-playbook", item_ms, ITEM_MS_MAX),
                _targets("the daemon", daemon_ms, DAEMON_MS_MAX),
            )
        ),
    )


def _targets(process: str, figures: Mapping[str, float], target: float) -> Iterator[Target]:
    for key in ("cold", "unchanged"):
        what = f"CPU time of {process} per item, {key}, milliseconds"
        yield Target(what=what, value=figures[key], op="<=", target=target)


def _measure(root: Path, runs: int, items: int, progress: Progress) -> Mapping[str, list[float]]:
    """Return the CPU seconds of each play by name, and the daemon's under ``NAME_daemon``."""
    spent: dict[str, list[float]] = defaultdict(list)
    daemon = DaemonProcess(root, name="bench")
    try:
        daemon.start()
        disk = root / "disk.raw"
        disk.write_bytes(bytes(2**20))
        with Client(daemon.endpoint) as client:
            client.upload_image(disk, "disk", "1")
        for number in range(runs):
            loop = [f"run{number}-{item}" for item in range(items)]
            vms = {VM: {"name": "{{ item }}", "image": "disk:1", "state": "stopped"}, "loop": loop}
            for name, task in {
                "empty": None,
                "cold": vms,
                "unchanged": vms,
                "ping": {PING: {}, "loop": loop},
            }.items():
                before = usage(daemon.pid).cpu_seconds
                spent[name].append(play(root, task, BLIXARD_ENDPOINT=daemon.endpoint))
                spent[f"{name}_daemon"].append(usage(daemon.pid).cpu_seconds - before)
                progress(f"run {number}, {name}: {spent[name][-1]:.2f} s")
        return spent
    finally:
        daemon.close()
