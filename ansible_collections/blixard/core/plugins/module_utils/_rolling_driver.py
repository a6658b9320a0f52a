# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Performs the reading and waiting steps of a host's turn, until a step needs one of the role's task files.

All of these steps share one call of the module, because each call costs several SSH round trips.
"""

from __future__ import annotations

import json
import shlex
import time
import uuid
from contextlib import suppress
from dataclasses import asdict, replace

from ansible_collections.blixard.core.plugins.module_utils import _rolling_cluster as cluster
from ansible_collections.blixard.core.plugins.module_utils import _rolling_inspection as inspection
from ansible_collections.blixard.core.plugins.module_utils import _rolling_record as records
from ansible_collections.blixard.core.plugins.module_utils._client import Client
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError
from ansible_collections.blixard.core.plugins.module_utils._rolling_host import RELEASE_FILES, HostShell, Run, parse_package_plan
from ansible_collections.blixard.core.plugins.module_utils._rolling_model import CORDON_REASON, Host, Json, Node, Options, Progress, Turn
from ansible_collections.blixard.core.plugins.module_utils._rolling_steps import TASK_FILE_STEPS, Situation, Step, after_step, next_step

ETCD_TOOL = "/usr/local/sbin/blixard-etcd"
POLL_SECONDS = 1.0


def serve(client: Client, run: Run, request: Json) -> Json:
    """Answer a request of the action plugin.

    :raises ApiError: if a host cannot be inspected, or the lock cannot be renewed.
    """
    if request["kind"] == "renew_lock":
        return {"lock": cluster.change_lock(client, request["owner"])}
    options = Options(**request["options"])
    shell = HostShell(run, request["scripts"], options, request["node"])
    if request["kind"] == "contact":
        return inspection.contact(client, shell, request)
    if request["kind"] == "inspect":
        return inspection.inspect(client, shell, options, request)
    state = request["state"]
    situation = Situation(Host(**state["host"]), Node(**state["node"]), Turn(**request["turn"]), options, Progress(**state["progress"]))
    return Driver(client, shell, situation, request).advance()


class Driver:
    """Has a method for each step that is not in TASK_FILE_STEPS. The method returns the step's result."""

    def __init__(self, client: Client, shell: HostShell, situation: Situation, request: Json) -> None:
        self._client, self._shell, self._situation = client, shell, situation
        self._host, self._turn, self._options = situation.host, situation.turn, situation.options
        self._inspects_host = situation.options.check_host and request["runs_on_host"]
        self._baseline: Json | None = request["state"]["baseline"]
        self._findings: list[Json] = request["state"]["findings"]
        self._tracked_tasks: str = request["state"]["tracked_tasks"]
        self._lock: Json | None = None
        self._record: records.Record | None = None
        self._message = ""

    def advance(self) -> Json:
        """Return the host's new state, with the step that a task file must perform next, if any."""
        self._end_tracked_tasks()
        self._save_record()
        arguments: Json = {}
        while True:
            self._read_node()
            step = next_step(self._situation)
            if step is None:
                break
            try:
                if step.name in TASK_FILE_STEPS:
                    arguments = self._prepare(step)
                    break
                result = getattr(self, step.name)() or {}
            except ApiError as error:
                result = error.result()
            self._set_progress(after_step(self._situation, step, result))
        if self._situation.progress.failure:
            with suppress(ApiError):  # a host that cannot write must still be cordoned
                self._save_failure()
        state = {
            "node": asdict(self._situation.node),
            "progress": asdict(self._situation.progress),
            "baseline": self._baseline,
            "findings": self._findings,
            "tracked_tasks": self._tracked_tasks,
        }
        if self._record:
            state["record"] = asdict(replace(self._record, versions={}))
        return {"state": state, "step": step and asdict(step), "arguments": arguments, "lock": self._lock, "msg": self._message}

    def _set_progress(self, progress: Progress) -> None:
        self._situation = replace(self._situation, progress=progress)

    def _read_node(self) -> None:
        # The daemon may be down during maintenance. The steps that change a cordon check it again themselves.
        with suppress(ApiError):
            self._situation = replace(self._situation, node=cluster.find_node(self._client, self._host.node))

    def _end_tracked_tasks(self) -> None:
        if not self._tracked_tasks:
            return
        progress = self._situation.progress
        if progress.failure:
            self._set_progress(replace(progress, running_tasks=self._shell.unfinished_tasks(0)))
        else:  # tasks that succeed may leave a service running on purpose
            self._shell.remove(self._shell.tasks_file)
        self._tracked_tasks = ""

    def _save_record(self, opens: bool = False) -> None:
        """Bring the host's record up to date, so that a later run can report what this run has done."""
        if not (opens or self._situation.has_ended("baseline")):
            return
        operations = None
        try:
            operations = cluster.list_operations(self._client, self._host.node) if self._host.has_guests else []
        except ApiError:
            if opens:
                raise
        stored = self._shell.read(self._shell.record_file)
        record, seen = records.parse(stored) if stored else None, self._shell.observe(operations)
        if opens or record is None:
            record = records.opened(record, seen, self._turn.night_started_at)
        self._write_record(records.updated(record, seen, self._host.node))

    def _save_failure(self) -> None:
        if self._record:
            self._save_progress()
            return
        # The turn has not begun. Only a host with a baseline is certain to get another turn, which closes an open record.
        stored = self._shell.read(self._shell.record_file)
        earlier, seen = records.parse(stored) if stored else None, self._shell.observe(None)
        record = records.updated(records.opened(earlier, seen, self._turn.night_started_at), seen, self._host.node)
        self._write_record(record if earlier and earlier.is_open else records.closed(record))

    def _save_progress(self) -> None:
        if self._record and self._record != records.with_progress(self._record, self._situation, time.time()):
            self._write_record(self._record)

    def _write_record(self, record: records.Record) -> None:
        self._record = records.with_progress(record, self._situation, time.time())
        self._shell.write(self._shell.record_file, json.dumps(asdict(self._record)))

    def _prepare(self, step: Step) -> Json:
        """Return the variables of a task file."""
        self._save_progress()
        if step.name == "run_hook":
            hook = step.stage.replace("drained_upgrade", "upgrade")
            return {"file": getattr(self._options, hook), "tracking": self._track(f"blixard_{hook}")}
        if step.name == "upgrade_packages":
            holder = self._shell.packages("lock-holder").stdout.strip()
            self._message = holder and f"the upgrade waits up to 5 minutes for dpkg's lock, which {holder} holds"
            return {"command": self._shell.packages_command("upgrade"), "tracking": self._track("the package upgrade")}
        if step.name == "wait_for_ceph":
            return {"command": self._ceph_command(self._options.ceph_timeout)}
        if step.name == "wait_for_etcd":
            return {"command": self._etcd_command()}
        if step.name == "defer_reboot":
            return {"script": self._prepare_deferred_reboot()}
        return {}

    def _track(self, tasks: str) -> str:
        """A command can outlive its connection, its timeout and the run. Its environment then identifies it."""
        value = f"{tasks} {uuid.uuid4()}"
        self._shell.write(self._shell.tasks_file, value)
        self._tracked_tasks = tasks
        return value

    def _ceph_command(self, seconds: int) -> list[str]:
        return self._shell.script("ceph_may_stop.sh", seconds, self._options.ceph_command, *self._turn.ceph_daemons)

    def _etcd_command(self) -> list[str]:
        return [ETCD_TOOL, "spare", str(self._turn.etcd_members), str(self._options.health_timeout)]

    def _prepare_deferred_reboot(self) -> str:
        """Keep the lock until the reboot, and return a script that repeats the checks and then reboots the host."""
        options, lock, checks = self._options, self._lock, []
        if options.wait_for_ceph and self._turn.ceph_daemons and options.ceph_admin_host in ("", self._host.name):
            checks.append(self._ceph_command(0))
        if self._host.runs_etcd and not options.without_majority:
            checks.append(self._etcd_command())
        if lock:
            if not options.lock_owner:
                cluster.change_lock(
                    self._client, lock["owner"], nodes=lock["nodes"], ttl=options.deferred_reboot_seconds + options.lock_ttl, quorum="ignore"
                )
            acquire = ["blixard", "node", "lock", "acquire", lock["owner"], "--node", self._host.node, "--reason", lock["reason"]]
            acquire += ["--ttl", f"{lock['ttl_seconds']:.0f}s"] if lock["ttl_seconds"] else []
            acquire += ["--allow-quorum-loss"] if options.without_majority else []
            checks += [["blixard", "node", "lock", "renew", lock["owner"]], acquire]
        lines = [
            'check() { answer=$("$@" 2>&1) || { logger -t blixard "reboot cancelled: $answer"; exit 1; }; }',
            f"sleep {options.deferred_reboot_seconds}",
            *(f"check {shlex.join(check)}" for check in checks),
            options.reboot_command or "systemctl reboot",
        ]
        return "\n".join(lines)

    def _compare(self, scope: str, seconds: int) -> Json:
        changes = {"baseline": self._baseline, "findings": self._findings, "accept": self._options.accept}
        inspects_host = self._inspects_host and scope != "protection"
        return cluster.health(self._client, self._host.node, seconds, scope=scope, inspect_host=inspects_host, **changes)

    def proceed(self) -> None:
        """The step consists of its judgement alone."""

    check_cordon = verify_deferred_reboot = proceed

    def wait_for_node(self) -> None:
        cluster.wait_for_node(self._client, self._host.node, self._options.health_timeout)

    def compare_earlier_hosts(self) -> Json:
        hosts = [host for host in self._turn.earlier_hosts if not host["inspect_host"]]
        return {"results": cluster.compare_nodes(self._client, hosts, self._options.health_timeout)}

    def wait_for_quorum(self) -> None:
        options = self._options
        self._lock = cluster.change_lock(
            self._client,
            self._turn.lock_owner,
            nodes=self._turn.nodes,
            # A named owner's lock keeps its reason and its time to live.
            reason=None if options.lock_owner else CORDON_REASON,
            ttl=None if options.lock_owner else options.lock_ttl,
            quorum="ignore" if options.without_majority else "keep",
            # Custom tasks may have stopped the daemon. The quorum then does not depend on this host.
            skip_if=["no_daemon"] if self._situation.is_drained else [],
            wait_timeout=options.health_timeout,
        )

    def check_lock(self) -> None:
        cluster.change_lock(self._client, self._turn.lock_owner, wait_timeout=self._options.health_timeout)

    def record_baseline(self) -> None:
        """Without the stored baseline, the next run would take this run's damage for an old problem."""
        if self._baseline is None:
            changes = {"findings": self._shell.doctor_findings(), "inspect_host": self._inspects_host}
            health = cluster.health(self._client, self._host.node, self._options.health_timeout, **changes)["health"]
            self._baseline = dict(health, boot_id=self._shell.boot_id())
            self._shell.write(self._shell.baseline_file, json.dumps(self._baseline))
        self._save_record(opens=True)

    def assess(self) -> Json:
        reasons = {} if self._host.has_rebooted_on_request else inspection.reboot_reasons(self._shell, self._options, self._host.changes_release)
        is_needless = reasons or self._situation.is_drained
        outdated = [] if is_needless else inspection.outdated_vms(self._client, self._shell, self._options, self._host)
        return {"reasons": reasons, "outdated_vms": outdated}

    def check_bootable(self) -> Json:
        return self._shell.packages("bootable")._asdict()

    def check_guests(self) -> Json:
        """With blixard_unmovable=leave, the operator has accepted that the reboot stops the node's VMs."""
        guests = {key: name for key, name in self._shell.guests().items() if name not in self._options.expendable_guests}
        may_stay = cluster.list_vms(self._client, self._host.node) if guests and self._options.unmovable == "leave" else []
        return {"guests": [name for key, name in guests.items() if all(vm["uuid"] != key for vm in may_stay)]}

    def finish_release(self) -> None:
        self._shell.remove(*RELEASE_FILES)

    def wait_for_host(self) -> None:
        self.wait_for_node()
        deadline = time.monotonic() + self._options.health_timeout
        while self._host.has_guests:
            try:
                self._shell.guests()
                break
            except ApiError:
                if time.monotonic() > deadline:
                    raise
            time.sleep(POLL_SECONDS)
        if self._host.runs_etcd:
            self._shell.check(ETCD_TOOL, "well", str(self._options.health_timeout))

    def verify_reboot(self) -> Json:
        return {"reasons": inspection.reboot_reasons(self._shell, self._options, changes_release=False)}

    def compare(self) -> Json:
        self._findings = self._shell.doctor_findings()
        return self._compare("host", self._options.health_timeout)

    def wait_for_recovery(self) -> Json:
        return self._compare("protection", self._options.recovery_timeout)

    def find_open_work(self) -> Json:
        options, waiting = self._options, []
        if inspection.uses_apt(options):
            plan = parse_package_plan(self._shell.packages("simulate"))
            if plan.error:
                raise ApiError("failed_precondition", f"apt cannot tell whether updates are waiting: {plan.error}")
            waiting = plan.waiting + [dict(update, cause="new", reason="published during the run") for update in plan.upgrades]
        has_default_detection = options.reboot_reason is None and not options.reboot_check_tasks
        return {"waiting_updates": waiting, "reasons": self._shell.reboot_reasons() if has_default_detection else {}}

    def compare_in_service(self) -> Json:
        return self._compare("in_service", self._options.health_timeout)

    def close_record(self) -> None:
        if self._record:
            self._write_record(records.closed(self._record))
        self._shell.remove(self._shell.baseline_file)
