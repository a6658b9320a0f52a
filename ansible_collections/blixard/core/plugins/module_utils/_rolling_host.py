# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Reads a host for the role rolling_migration, and keeps the role's files on it."""

from __future__ import annotations

import json
import re
import time
from collections.abc import Mapping
from typing import Callable, NamedTuple, Sequence

from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError
from ansible_collections.blixard.core.plugins.module_utils._rolling_model import Json, Options
from ansible_collections.blixard.core.plugins.module_utils._rolling_record import Observation

RELEASE_FILES = ("/etc/ansible/facts.d/blixard_release_upgrade.fact", "/usr/local/sbin/blixard-release-upgrade")
_CEPH_UNIT = re.compile(r"ceph-(?:[0-9a-f-]{36}@)?(mon|mds|osd)[@.](\S+)\.service")
"""The unit of osd.3 is ceph-osd@3, or ceph-FSID@osd.3 with cephadm."""
_WRITE = 'umask 077; cat >"$0.new"; sync "$0.new"; mv "$0.new" "$0"; sync "$(dirname "$0")"'
_UPDATE_REASONS = {
    "hold": "on hold",
    "phased": "phased",
    "kept": "kept back, because it needs a removal or a package that is not available",
}


class Output(NamedTuple):
    rc: int
    stdout: str
    stderr: str


Run = Callable[[Sequence[str], str], Output]
"""Runs a command on the host, with a text as its standard input."""


class PackagePlan(NamedTuple):
    upgrades: list[Json]
    waiting: list[Json]
    error: str


def parse_ceph_daemons(units: str) -> list[str]:
    return list(dict.fromkeys(".".join(match) for match in _CEPH_UNIT.findall(units)))


def parse_package_plan(output: Output) -> PackagePlan:
    """Read the output of packages.sh or of release_upgrade.sh."""
    upgrades: dict[str, Json] = {}
    for name, old, new in re.findall(r"(?m)^(?:Inst|Conf) ([^\s:]+)\S*(?: \[(\S+)\])?(?: \((\S+))?", output.stdout):
        upgrades.setdefault(name, {"name": name, "old": old or None, "new": new or None})
    waiting = [
        {"name": name, "old": old, "new": new, "cause": cause, "reason": _UPDATE_REASONS[cause]}
        for cause, name, old, new in re.findall(r"(?m)^Waiting (\w+) (\S+) (\S+) (\S+)$", output.stdout)
    ]
    return PackagePlan(list(upgrades.values()), waiting, (output.stderr.strip() or "apt has failed") if output.rc else "")


class HostShell:
    """:param scripts: the texts of the role's shell scripts, by file name."""

    def __init__(self, run: Run, scripts: Mapping[str, str], options: Options, node: str) -> None:
        self._run, self._scripts, self._options = run, scripts, options
        self.baseline_file = f"{options.baseline_directory}/blixard-baseline-{node}.json"
        self.record_file = f"{options.baseline_directory}/blixard-patching-{node}.json"
        self.tasks_file = f"{options.baseline_directory}/blixard-tasks-{node}"

    def run(self, *argv: str, seconds: int = 0) -> Output:
        """Run a command. A missing program is an exit status, like any other failure."""
        output = self._run(["timeout", str(seconds), *argv] if seconds else ["env", *argv], "")
        return output._replace(stderr=f"timed out after {seconds} s") if seconds and output.rc == 124 else output

    def check(self, *argv: str) -> str:
        """Return the output of a command.

        :raises ApiError: if the command fails.
        """
        return _checked(self.run(*argv))

    def script(self, name: str, *arguments: object) -> list[str]:
        return ["sh", "-c", self._scripts[name], name, *map(str, arguments)]

    def packages_command(self, action: str) -> list[str]:
        return self.script("packages.sh", action, self._options.boot_directory, *self._options.accept)

    def packages(self, action: str) -> Output:
        return self.run(*self.packages_command(action), seconds=self._options.task_timeout)

    def read(self, path: str) -> Json | None:
        text = self.check("sh", "-c", '[ ! -e "$0" ] || cat "$0"', path)
        try:
            stored: Json | None = json.loads(text) if text.strip() else None
        except ValueError as error:
            raise ApiError("failed_precondition", f"{path} is damaged ({error}): delete the file") from error
        return stored

    def write(self, path: str, text: str) -> None:
        """Replace a file, so that it survives a loss of power."""
        _checked(self._run(["sh", "-ec", _WRITE, path], text))

    def remove(self, *paths: str) -> None:
        self.check("rm", "-f", *paths)

    def boot_id(self) -> str:
        return self.check("cat", "/proc/sys/kernel/random/boot_id").strip()

    def observe(self, operations: list[Json] | None) -> Observation:
        listing = self.run("dpkg-query", "--show", "--showformat", "${db:Status-Status} ${Package} ${Version}\n").stdout
        rows = (line.split() for line in listing.splitlines())
        versions = {row[1]: row[2] for row in rows if len(row) == 3 and row[0] not in ("not-installed", "config-files")}
        boot = self.check("sh", "-c", self._options.boot_time_command).strip()
        kernel, uptime = self.check("sh", "-ec", "uname -r; cat /proc/uptime").split()[:2]
        now = time.time()
        return Observation(now, boot, kernel, versions, operations, booted_at=now - float(uptime))

    def guests(self) -> dict[str, str]:
        """Return the names of the running guests by UUID.

        :raises ApiError: if the hypervisor does not respond.
        """
        output = self.run(*self._options.guests_command)
        if output.rc:
            raise ApiError("unavailable", f"the hypervisor does not respond: {output.stderr.strip()}")
        rows = (line.strip().split(" ", 1) for line in output.stdout.splitlines() if line.strip())
        return {row[0]: row[-1].strip() for row in rows}

    def outdated_guests(self) -> list[str]:
        return self.check(*self.script("outdated_guests.sh", self._options.qemu_runtime_directory)).split()

    def reboot_reasons(self) -> dict[str, str]:
        options = self._options
        output = self.check(*self.script("why_reboot.sh", options.boot_directory, f"{options.most_uptime_hours:g}", *options.accept))
        return dict(re.findall(r"(?m)^(\S+) (.+)$", output))

    def ceph_daemons(self) -> list[str]:
        """A host without systemd has none."""
        units = self.run("systemctl", "list-units", "--plain", "--no-legend", "--full", "--state=active,activating", "ceph*@*.service")
        return parse_ceph_daemons(units.stdout)

    def doctor_findings(self) -> list[Json]:
        """The daemon runs doctor only minutes after its start. The exit status merely summarizes the findings."""
        if not self._options.doctor_command:
            return []
        output = self.run(*self._options.doctor_command, seconds=self._options.task_timeout)
        try:
            findings: list[Json] = json.loads(output.stdout or "[]")
        except ValueError as error:
            raise ApiError("failed_precondition", f"blixard_doctor_command has printed no JSON: {output.stdout[:200]}") from error
        return findings

    def unfinished_tasks(self, wait_seconds: int) -> str:
        return self.check(*self.script("unfinished_tasks.sh", self.tasks_file, wait_seconds)).strip()


def _checked(output: Output) -> str:
    if output.rc:
        raise ApiError("failed_precondition", output.stderr.strip() or output.stdout.strip() or f"a command has exited with {output.rc}")
    return output.stdout
