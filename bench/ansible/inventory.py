"""Inventory: `ansible-inventory --list` of 10,000 VMs, compared with a static YAML file.

The plugin queries a daemon over HTTPS, without a cache. The static file has the same hosts and
variables, and both must produce the same output. CPU time includes the daemon's. For scale, a
static file with only the host names is also measured. All variants alternate.
"""

from __future__ import annotations

import json
import resource
import statistics
import subprocess
import sys
import time
from collections import defaultdict
from collections.abc import Mapping
from importlib.metadata import version
from pathlib import Path
from typing import Any

import yaml

from bench.common.many_vms import add_vms
from bench.common.processes import usage
from bench.report import CannotMeasure, Progress, Report, Target
from blixard.client.blocking import Client
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError
from tests.support.programs.daemon import ROOT, DaemonFailed, DaemonProcess, scratch_directory

RATIO_MAX = 1.2
SOURCES = {"plugin": "blixard.yml", "static": "static.yml", "names_only": "names.yml"}
CLOCKS = {"seconds": "elapsed time", "cpu_seconds": "CPU time"}


def run(*, quick: bool, progress: Progress) -> Report:
    """Run the benchmark."""
    runs, vms = (3, 200) if quick else (3, 10_000)
    with scratch_directory() as root:
        daemon = DaemonProcess(root, name="bench")
        try:
            _prepare(daemon, vms)
            spent = _measure(daemon, runs, vms, progress)
        except (BlixardError, DaemonFailed) as error:
            raise CannotMeasure(str(error)) from error
        finally:
            daemon.close()
    middle = {key: statistics.median(seconds) for key, seconds in spent.items()}
    return Report(
        name="inventory",
        runs=runs,
        versions={"ansible_core": version("ansible-core")},
        results={
            "vms": vms,
            **{f"{key}_median": value for key, value in middle.items()},
            **{f"{key}_all": value for key, value in spent.items()},
        },
        targets=tuple(
            Target(
                what=f"{words}, plugin relative to a static file",
                value=middle[f"plugin_{clock}"] / middle[f"static_{clock}"],
                op="<=",
                target=RATIO_MAX,
            )
            for clock, words in CLOCKS.items()
        ),
    )


def _prepare(daemon: DaemonProcess, vms: int) -> None:
    """Start the daemon with that many VMs, and write the plugin's inventory file."""
    daemon.start()
    with Client(daemon.endpoint) as client:
        token = client.create_token("bench", Role.VIEWER)
    daemon.stop()
    add_vms(daemon.data_dir / "raft", vms)
    daemon.start()
    options = {"endpoint": daemon.https_endpoint, "ca_file": daemon.ca_file, "token": token}
    _write(daemon, "plugin", {"plugin": "blixard.core.blixard", "timeout": 300, **options})


def _measure(
    daemon: DaemonProcess, runs: int, vms: int, progress: Progress
) -> Mapping[str, list[float]]:
    spent: dict[str, list[float]] = defaultdict(list)

    def time_listing(side: str) -> dict[str, Any]:
        began, used = time.perf_counter(), _cpu_seconds(daemon)
        printed = _list(daemon.root / SOURCES[side])
        spent[f"{side}_seconds"].append(time.perf_counter() - began)
        spent[f"{side}_cpu_seconds"].append(_cpu_seconds(daemon) - used)
        progress(f"{side}: {spent[f'{side}_cpu_seconds'][-1]:.1f} s of CPU time")
        # Ansible wraps strings from a plugin to mark them as unsafe for templating.
        plain = json.loads(printed, object_hook=lambda entry: entry.get("__ansible_unsafe", entry))
        return dict(plain["_meta"]["hostvars"])

    for number in range(runs):
        hosts = time_listing("plugin")
        if len(hosts) != vms:
            raise CannotMeasure(f"the plugin listed {len(hosts)} of {vms} VMs")
        if number == 0:
            _write(daemon, "static", {"all": {"hosts": hosts}})
            _write(daemon, "names_only", {"all": {"hosts": dict.fromkeys(hosts)}})
        if time_listing("static") != hosts:
            raise CannotMeasure("the static file and the plugin list different hosts")
        time_listing("names_only")
    return spent


def _write(daemon: DaemonProcess, side: str, content: Mapping[str, object]) -> None:
    (daemon.root / SOURCES[side]).write_text(yaml.dump(content, Dumper=yaml.CSafeDumper))


def _cpu_seconds(daemon: DaemonProcess) -> float:
    """Return the CPU seconds of the daemon and of all finished commands."""
    ended = resource.getrusage(resource.RUSAGE_CHILDREN)
    return ended.ru_utime + ended.ru_stime + usage(daemon.pid).cpu_seconds


def _list(source: Path) -> bytes:
    program = Path(sys.executable).parent / "ansible-inventory"
    if not program.exists():
        raise CannotMeasure(f"there is no {program}: install ansible-core")
    done = subprocess.run(
        [program, "--inventory", source, "--list"],
        cwd=source.parent,
        env={
            "HOME": str(source.parent),
            "LC_ALL": "C.UTF-8",
            "ANSIBLE_COLLECTIONS_PATH": str(ROOT),
            # By default the `auto` plugin would needlessly parse the static file a second time.
            "ANSIBLE_INVENTORY_ENABLED": "blixard.core.blixard,yaml",
            "ANSIBLE_INVENTORY_UNPARSED_FAILED": "1",
        },
        stdin=subprocess.DEVNULL,
        capture_output=True,
        check=False,
    )
    if done.returncode != 0:
        raise CannotMeasure(f"ansible-inventory failed: {done.stderr.decode()}")
    return done.stdout
