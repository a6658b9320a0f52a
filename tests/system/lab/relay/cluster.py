"""A lab cluster of one public node and two nodes that are each behind their own NAT."""

from __future__ import annotations

import json
import os
import re
import shlex
import subprocess
from dataclasses import dataclass
from typing import Any

from tests.support.clusters.lab import Lab
from tests.support.programs.daemon import ROOT

PUBLIC = "node1"
BEHIND_NAT = ("node2", "node3")
NODES = (PUBLIC, *BEHIND_NAT)
SECONDS = 600.0


@dataclass(frozen=True)
class Topology:
    """The type of both NATs, the relay's host, and the path that the two NATs then permit."""

    nat: str
    relay_host: str
    path: str


class NatLab:
    """Drives the lab's hosts as a user does: with the bootstrap playbook, and the CLI over SSH."""

    def __init__(self, lab: Lab, topology: Topology) -> None:
        self.lab = lab
        self.topology = topology

    def start_hosts(self) -> None:
        """Start hosts that have libvirt but no Blixard."""
        count = len({*NODES, self.topology.relay_host})
        nat = ",".join(f"{name}={self.topology.nat}" for name in BEHIND_NAT)
        self.lab("up", "--bare", "--with-libvirt", "--hosts", str(count), "--nat", nat)

    def address(self, host: str) -> str:
        """Return a host's public address."""
        return str(self._lab_inventory()["_meta"]["hostvars"][host]["lab_address"])

    def bootstrap(self, *options: str) -> int:
        """Run the bootstrap playbook, and return the number of changes."""
        generated, relay = self._lab_inventory(), self.topology.relay_host
        inventory = {
            "all": {"vars": generated["lab"]["vars"], "hosts": generated["_meta"]["hostvars"]},
            "blixard": {"hosts": dict.fromkeys(NODES)},
            "blixard_relay": {"hosts": {relay: {"blixard_relay_names": [self.address(relay)]}}},
        }
        file = self.lab.directory / "nat.json"
        file.write_text(json.dumps(inventory))
        done = subprocess.run(
            [ROOT / ".venv/bin/ansible-playbook", "-i", file, *options, "playbooks/bootstrap.yml"],
            cwd=ROOT,
            env={**os.environ, "ANSIBLE_NOCOLOR": "1", "ANSIBLE_PIPELINING": "1"},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            check=False,
        )
        print(done.stdout, done.stderr)
        assert done.returncode == 0, f"bootstrap.yml: {done.stdout[-3000:]}{done.stderr}"
        counts = re.findall(r" : ok=\d+ changed=(\d+)", done.stdout)
        assert counts
        return sum(map(int, counts))

    def cli(self, host: str, *arguments: str) -> str:
        """Run ``blixard`` on a host, and return its output."""
        return self.lab.run_on(host, shlex.join(("blixard", *arguments)))

    def query(self, host: str, *arguments: str) -> Any:
        """Run ``blixard`` on a host, and return its JSON output."""
        return json.loads(self.cli(host, *arguments, "--output", "json"))

    def refusal(self, host: str, *arguments: str) -> str:
        """Run a ``blixard`` command that must fail, and return its error message."""
        command = shlex.join(("blixard", *arguments))
        done = self.lab.try_run("ssh", host, command)
        assert done.returncode == 1, f"{command}: {done.stdout}{done.stderr}"
        return done.stderr

    def paths(self, host: str) -> dict[str, dict[str, Any]]:
        """Return the paths in a host's ``blixard transport status``, by node."""
        return {path["node"]: path for path in self.query(host, "transport", "status")["paths"]}

    def leader(self, host: str) -> str:
        """Return the leader that a host knows, or ''."""
        return str(self.query(host, "cluster", "status")["leader"])

    def _lab_inventory(self) -> dict[str, Any]:
        inventory: dict[str, Any] = json.loads((self.lab.directory / "inventory.json").read_text())
        return inventory
