"""Lab hosts that are managed with only the files of a release."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from blixard.model.replicated.commands import FEATURE_LEVEL
from tests.support.clusters.lab import Lab
from tests.support.programs.daemon import ROOT
from tests.support.waiting import wait_until

BIN = Path(sys.executable).parent
HEARTBEAT = """#!/bin/sh
while :; do echo "ALIVE $(cat /proc/sys/kernel/random/boot_id)"; sleep 1; done &
"""
LIST_SERVICES = """
for unit in blixardd blixard-guard blixard-relay; do
    pid=$(systemctl show --property=MainPID --value $unit)
    [ $pid = 0 ] || echo $unit $(systemctl is-enabled $unit) $(cut -d '' -f 1 /proc/$pid/cmdline)
done
"""


class Hosts:
    """Runs playbooks and commands on the hosts, which can reach no Python package index."""

    def __init__(self, lab: Lab, collections: Path | None = None) -> None:
        self.lab = lab
        self.run = lab.run_on
        self._collections = collections or lab.directory / "collections"

    def install_collection(self, release: Path) -> None:
        """Install the release's collection for `play`."""
        (archive,) = release.glob("blixard-core-*.tar.gz")
        done = self._ansible("ansible-galaxy", "collection", "install", "--force", archive)
        assert done.returncode == 0, done.stdout

    def write_inventory(self, nodes: dict[str, Any], relays: list[str]) -> None:
        """Write an inventory without the lab's wheelhouse. `nodes` has each node's variables."""
        common = json.loads((self.lab.directory / "inventory.json").read_text())["lab"]["vars"]
        inventory = {
            "all": {"vars": common},
            "blixard": {"hosts": nodes},
            "blixard_relay": {"hosts": dict.fromkeys(relays)},
        }
        (self.lab.directory / "hosts.json").write_text(json.dumps(inventory))

    def try_play(
        self, name: str, *options: str, **variables: object
    ) -> subprocess.CompletedProcess[str]:
        """Run a playbook of the collection, and return the result even if the playbook failed."""
        extra = json.dumps(variables, default=str)
        return self._ansible(
            "ansible-playbook", "-i", "hosts.json", "-e", extra, *options, f"blixard.core.{name}"
        )

    def play(self, name: str, *options: str, **variables: object) -> int:
        """Run a playbook of the collection, and return the number of changes."""
        done = self.try_play(name, *options, **variables)
        assert done.returncode == 0, done.stdout[-4000:]
        counts = re.findall(r" ok=\d+ +changed=(\d+)", done.stdout)
        assert counts
        return sum(map(int, counts))

    def verify(self, **variables: object) -> list[dict[str, Any]]:
        """Run blixard.core.verify, and return its results. Variables are given without a prefix."""
        file = self.lab.directory / "report.json"
        file.unlink(missing_ok=True)
        variables |= {"report": file, "allow_emulation": True}
        variables.setdefault("timeout", 600)  # emulated guests boot slowly on a busy machine
        done = self.try_play(
            "verify", **{f"blixard_verify_{name}": value for name, value in variables.items()}
        )
        assert file.exists(), done.stdout[-4000:]
        report = json.loads(file.read_text())
        assert report["passed"] == (done.returncode == 0)
        return list(report["results"])

    def start_play(self, name: str, *options: str) -> subprocess.Popen[str]:
        """Start a playbook of the collection, and do not wait for it."""
        return self._start("ansible-playbook", "-i", "hosts.json", *options, f"blixard.core.{name}")

    def share(self, file: Path) -> str:
        """Copy a file to all hosts, and return its path there."""
        shutil.copy(file, self.lab.directory / "shared")
        return f"/mnt/shared/{file.name}"

    def apt(self, host: str, arguments: str) -> str:
        """Run apt-get. The role's changes to libvirt's settings would otherwise cause a prompt."""
        options = "--yes --option Dpkg::Options::=--force-confold"
        output = self.run(
            host, f"DEBIAN_FRONTEND=noninteractive apt-get {options} {arguments} 2>&1"
        )
        print(output)
        return output

    def start_guest(self, host: str, options: str = "") -> None:
        """Start a VM on a host, and name the VM after the host."""
        image = ROOT / ".cache/guest/tiny-debian.qcow2"
        image.parent.mkdir(parents=True, exist_ok=True)
        subprocess.run([ROOT / "scripts/guest-image", image], check=True)
        (self.lab.directory / "shared/heartbeat").write_text(HEARTBEAT)
        self.run(host, f"blixard image import {self.share(image)} --name tiny --version 1")
        self.run(
            host,
            f"blixard vm create {host} --node {host} --image tiny:1 --memory 128MiB "
            f"--user-data /mnt/shared/heartbeat {options}",
        )

    def guests(self, host: str) -> str:
        """Wait for a heartbeat of the host's guests, and return their boot IDs and process IDs."""
        found = self.run(host, (ROOT / "molecule/shared/guests.sh").read_text())
        assert "boot:" in found
        return found

    def services(self, host: str) -> dict[str, str]:
        """Return the installation directory from which each running service was started."""
        rows = [line.split() for line in self.run(host, LIST_SERVICES).splitlines()]
        assert all(state == "enabled" for _, state, _ in rows), rows
        return {unit: program.partition("/bin/")[0] for unit, _, program in rows}

    def member_states(self) -> list[str]:
        """Return the state of each member of node1's cluster."""
        status = json.loads(self.run("node1", "blixard cluster status --output json"))
        return [member["state"] for member in status["members"]]

    def wait_upgraded(self, package: Path, members: int = 3) -> None:
        """Wait until all members are ready, with the package's version and feature level."""

        def status() -> Any:
            return json.loads(self.run("node1", "blixard cluster status --output json"))

        # Until the version is set, only the level distinguishes this code from the last release.
        wait_until(lambda: status()["level"] == FEATURE_LEVEL, "the new feature level is enabled")
        assert {member["version"] for member in status()["members"]} == {package.name.split("_")[1]}
        assert self.member_states() == ["ready"] * members

    def _ansible(self, program: str, *arguments: str | Path) -> subprocess.CompletedProcess[str]:
        with self._start(program, *arguments) as process:
            try:
                output, _ = process.communicate()
            finally:
                process.kill()
        print(output)
        return subprocess.CompletedProcess(program, process.returncode, output)

    def _start(self, program: str, *arguments: str | Path) -> subprocess.Popen[str]:
        settings = {"ANSIBLE_COLLECTIONS_PATH": str(self._collections), "ANSIBLE_PIPELINING": "1"}
        return subprocess.Popen(
            [BIN / program, *arguments],
            cwd=self.lab.directory,
            env=os.environ | settings,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )


def wheel_variables(release: Path) -> dict[str, Path]:
    """Return the variables that install a release from its wheel."""
    (wheel,) = release.glob("*.whl")
    (wheelhouse,) = release.glob("*-wheelhouse.tar")
    return {"blixard_wheel": wheel, "blixard_wheelhouse": wheelhouse}


@contextmanager
def lab_hosts(name: str, *options: str) -> Iterator[Hosts]:
    """Start a lab in which odd hosts run Debian 13, and even hosts run Debian 12."""
    lab = Lab(name)
    lab("down")
    try:
        lab("up", "--release", "trixie,bookworm", *options)
        yield Hosts(lab)
    finally:
        lab("down")
