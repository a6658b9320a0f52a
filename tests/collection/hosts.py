"""Simulated hosts for playbooks that reboot them. Each host is a local directory.

In that directory, `why` holds the reason for a pending reboot, `guests` lists the running guests,
and `boot` holds a number that changes with each boot.
"""

from __future__ import annotations

import json
import os
import signal
import subprocess
from collections.abc import Iterable
from pathlib import Path

import yaml

from tests.collection.conftest import ROOT, TIMEOUT_S, Begin

PLAYBOOK = ROOT / "ansible_collections/blixard/core/playbooks/rolling_migration.yml"
CONNECTION = """
from ansible.plugins.connection import local

DOCUMENTATION = local.DOCUMENTATION


class Connection(local.Connection):
    transport = "elsewhere"

    def reset(self):
        pass
"""
REBOOT = """\
#!/bin/sh
date +%N >"$1/boot"
rm -f "$1/why"
basename "$1" >>"$1/../reboots"
"""
CHECK = """\
- name: Look for a reason
  ansible.builtin.set_fact:
    blixard_reboot_reason: "{{ lookup('file', here ~ '/why', errors='ignore') or '' }}"
"""


class Hosts:
    """The simulated hosts of the inventory group blixard.

    :param begin: starts a playbook.
    :param endpoints: the daemon endpoint of each host.
    :param reboot: the reboot command, which takes the host's directory as its argument.
    """

    def __init__(
        self, root: Path, begin: Begin, endpoints: dict[str, str], reboot: str = ""
    ) -> None:
        self.root = root
        self._begin = begin
        (root / "connections").mkdir()
        (root / "connections" / "elsewhere.py").write_text(CONNECTION)
        (root / "check.yml").write_text(CHECK)
        (root / "reboot").write_text(REBOOT)
        (root / "reboot").chmod(0o755)
        inventory = {}
        for name, endpoint in endpoints.items():
            (root / name).mkdir()
            (root / name / "boot").write_text("1")
            (root / name / "guests").write_text("")
            inventory[name] = {
                "here": str(root / name),
                "blixard_settings": {"node": {"name": name}},
                # The host's own daemon comes first. The others are fallbacks for cluster-wide
                # calls.
                "endpoint": list(dict.fromkeys([endpoint, *endpoints.values()])),
            }
        shared = {
            "ansible_connection": "elsewhere",
            "ansible_python_interpreter": "{{ ansible_playbook_python }}",
            "ansible_become": False,
            "blixard_lock_ttl": 12,  # shortens the wait after a killed run
            "blixard_upgrade": "never",
            "blixard_reboot_check_tasks": str(root / "check.yml"),
            "blixard_reboot_command": f"{reboot or root / 'reboot'} {{{{ here }}}}",
            "blixard_boot_time_command": "cat {{ here }}/boot",
            "blixard_steering_host": "elsewhere",  # otherwise every host counts as the controller
            "blixard_migrate_outdated": False,  # the hosts share this machine's QEMU processes
            "blixard_baseline_directory": "{{ here }}",
            "blixard_doctor_command": [],
            "blixard_wait_for_ceph": False,  # the hosts share this machine's units
            "blixard_check_host": False,  # the hosts share this machine's packages and links
            "blixard_guests_command": ["cat", "{{ here }}/guests"],
        }
        group = {"blixard": {"hosts": inventory, "vars": shared}}
        (root / "hosts.yml").write_text(yaml.safe_dump(group))
        # Give each host its own endpoint, as an operator would.
        playbook = yaml.safe_load(PLAYBOOK.read_text())
        playbook[0]["module_defaults"] = {
            "group/blixard.core.all": {"endpoint": "{{ endpoint }}", "transport": "controller"}
        }
        self.book = root / "book.yml"
        self.book.write_text(yaml.safe_dump(playbook))

    def begin(self, *arguments: str, **variables: object) -> subprocess.Popen[str]:
        """Start the playbook with these variables."""
        return self._begin(
            self.book,
            *("-i", str(self.root / "hosts.yml"), "-e", json.dumps(variables), *arguments),
            ANSIBLE_CONNECTION_PLUGINS=str(self.root / "connections"),
        )

    def run(self, *arguments: str, **variables: object) -> tuple[int, str]:
        """Run the playbook to completion, and return the exit code and the output."""
        process = self.begin(*arguments, **variables)
        try:
            out, err = process.communicate(timeout=TIMEOUT_S)
        finally:
            self.kill(process)
        return process.returncode, out + err

    @staticmethod
    def kill(process: subprocess.Popen[str]) -> None:
        """Kill a run and its children, as cancelling a job does."""
        if process.poll() is None:
            os.killpg(process.pid, signal.SIGKILL)
            process.wait()

    def need_reboot(self, names: Iterable[str]) -> None:
        """Mark hosts as needing a reboot, as a kernel package does."""
        for name in names:
            (self.root / name / "why").write_text("a new kernel\n")

    @property
    def reboots(self) -> list[str]:
        """The hosts that were rebooted, in order."""
        path = self.root / "reboots"
        return path.read_text().split() if path.exists() else []
