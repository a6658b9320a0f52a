# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

"""Connects the role rolling_migration to its decisions.

Start reading at module_utils/_rolling_steps.py. Each method that is named after a phase returns the task's result.
"""

from __future__ import annotations

import json
import os
import shlex
import time
from collections.abc import Sequence
from dataclasses import asdict, replace
from pathlib import Path
from typing import Any

from ansible import constants as C
from ansible.errors import AnsibleConnectionFailure
from ansible_collections.blixard.core.plugins.action.blixard_maintenance_lock import RENEWALS_PER_TTL
from ansible_collections.blixard.core.plugins.module_utils import _rolling_record as records
from ansible_collections.blixard.core.plugins.module_utils._argspec import ROLLING_STEP
from ansible_collections.blixard.core.plugins.module_utils._documented_options import CONNECTION
from ansible_collections.blixard.core.plugins.module_utils._maintenance_lock import LOST
from ansible_collections.blixard.core.plugins.module_utils._rolling_driver import serve
from ansible_collections.blixard.core.plugins.module_utils._rolling_host import Output
from ansible_collections.blixard.core.plugins.module_utils._rolling_model import CORDON_REASON, Host, Json, Node, Options
from ansible_collections.blixard.core.plugins.module_utils._rolling_steps import (
    CLEANUP_STAGES,
    Situation,
    Step,
    after_step,
    next_step,
    without_volatile_checks,
)
from ansible_collections.blixard.core.plugins.plugin_utils import _heartbeat, _rolling_plan, _rolling_report
from ansible_collections.blixard.core.plugins.plugin_utils._action import ApiAction
from ansible_collections.blixard.core.plugins.plugin_utils._rolling_forecast import approval_warnings, forecast, update_warnings
from ansible_collections.blixard.core.plugins.plugin_utils._rolling_options import HOOKS, read_options
from ansible_collections.blixard.core.plugins.plugin_utils._rolling_state import HostState, RunFiles, parse_state

SCRIPTS = Path(__file__).parents[2] / "roles/rolling_migration/files"
BOOT_ID = Path("/proc/sys/kernel/random/boot_id")
NO_STEP = {"name": "", "rank": 1 << 30}


class ActionModule(ApiAction):
    SPEC = ROLLING_STEP
    _supports_async = False

    def run(self, tmp: None = None, task_vars: Any = None) -> Json:
        self._variables, self._arguments = task_vars, self._task.args
        self._name, self._hosts = task_vars["inventory_hostname"], list(task_vars["ansible_play_hosts"])
        self._lost = [host for host in task_vars["ansible_play_hosts_all"] if host not in self._hosts]
        self._files = RunFiles(Path(C.DEFAULT_LOCAL_TMP, f"rolling-{self._task.get_play()._uuid}"))
        self._passed_on: Json = {}
        result = getattr(self, f"_{self._arguments['phase']}")()
        return {"changed": False, **self._passed_on, **result}

    def perform(self, client: Any, params: Json) -> Json:
        request = dict(json.loads(params["request"]), runs_on_host=self._connection.transport == "local")
        return serve(client, self._run_command, request)

    def _run_command(self, argv: Sequence[str], stdin: str) -> Output:
        # With input, Ansible allocates no terminal, which would mix the errors into the output.
        command = f"{self._compute_environment_string()} {shlex.join(argv)}"
        result = self._low_level_execute_command(command, in_data=(stdin or "\n").encode())
        return Output(result["rc"], result["stdout"], result["stderr"])

    def _request(self, kind: str, **request: object) -> Json:
        """Have the driver serve a request, on the host unless the API is called from the controller."""
        scripts = {path.name: path.read_text() for path in SCRIPTS.glob("*.sh")} if kind in ("inspect", "advance") else {}
        connection = {name: value for name, value in self._arguments.items() if name in CONNECTION}
        self._task.args = dict(connection, request=json.dumps(dict(request, kind=kind, scripts=scripts, runs_on_host=True)))
        try:
            result: Json = super().run(None, self._variables)
        finally:
            self._task.args = self._arguments
        self._passed_on.update({key: result[key] for key in ("warnings", "ansible_facts") if result.get(key)})
        if result.get("failed"):
            result["msg"] = ": ".join(filter(None, (result.get("msg"), result.get("module_stderr"))))
        return result

    def _variable(self, name: str) -> Any:
        return self._templar.template(self._variables[name]) if name in self._variables else None

    def _options(self, *names: str) -> Options:
        return read_options(self._variable, names)

    def _own_state(self) -> HostState:
        return self._files.load([self._name])[self._name]

    def _contact(self, waits: bool = False) -> Json:
        name = ((self._variable("blixard_settings") or {}).get("node") or {}).get("name") or ""
        host_name = (self._variables["ansible_facts"].get("hostname") or self._variables["inventory_hostname_short"]).lower()
        try:
            reply = self._request("contact", node=name, host_name=host_name, waits=waits, options=asdict(self._options("health_timeout")))
        except AnsibleConnectionFailure as error:
            reply = {"obstacle": f"the host is unreachable: {error}"}
        name, nodes = reply.get("node") or name or host_name, reply.get("nodes", [])
        node = next((Node(**node) for node in nodes if node["name"] == name), None)
        unknown = f"the cluster has no node {name}: set blixard_settings.node.name to its node name"
        obstacle = reply["msg"] if reply.get("failed") else reply.get("obstacle") or ("" if node else unknown)
        self._files.save(HostState(Host(self._name, name), node or Node(name), obstacle, nodes, reply.get("can_miss", 0)))
        return {"node": name, "leads": bool(node and node.leads)}

    def _wait(self) -> Json:
        return self._contact(waits=True)

    def _survey(self) -> Json:
        states = self._files.load(self._hosts)
        first = next((state for state in states.values() if state.nodes), None)
        drained = {node["name"] for node in (first.nodes if first else ()) if Node(**node).has_own_cordon}
        booting = [name for name, state in states.items() if not state.nodes and state.host.node in drained]
        responsive = [name for name, state in states.items() if state.nodes]
        writes_report = bool(self._variable("blixard_report")) and not (self._task.check_mode or self._report_obstacles())
        return {
            "responsive_host": first.host.name if first else "",
            "responsive_hosts": responsive,
            "booting_hosts": booting,
            "writes_report": writes_report,
            "outcomes": [_rolling_report.unfinished_outcome(state, time.time()) for state in states.values() if writes_report],
        }

    def _report_obstacles(self) -> list[str]:
        name = self._variable("blixard_report")
        if not name:
            return []
        path = os.path.realpath(name)
        directory = os.path.dirname(path)
        if not os.path.isdir(directory):
            return [f"blixard_report: the controller has no directory {directory}"]
        if os.path.isdir(path) or not os.access(directory, os.W_OK | os.X_OK):
            return [f"blixard_report: the controller cannot write the file {path}"]
        return []

    def _inspect(self) -> Json:
        state = self._own_state()
        if state.obstacle:
            return {}
        options, facts = self._options(), self._variables["ansible_facts"]
        local_facts = facts.get("ansible_local") or {}
        reply = self._request(
            "inspect",
            host=self._name,
            node=state.host.node,
            options=asdict(options),
            check_mode=self._task.check_mode,
            release=f"{facts.get('distribution', '')} {facts.get('distribution_major_version', '')}",
            is_release_unfinished="blixard_release_upgrade" in local_facts,
            runs_etcd=bool(local_facts.get("blixard_etcd", {}).get("member")),
            controller_boot_id=BOOT_ID.read_text().strip() if BOOT_ID.exists() else "",
        )
        if reply.get("failed"):
            self._files.save(replace(state, obstacle=reply["msg"]))
            return {}
        missing = [path for path in (getattr(options, hook) for hook in HOOKS) if path and not os.path.isfile(path)]
        found = {key: reply[key] for key in ("host", "node", "baseline", "record", "time")}
        state = replace(parse_state({**asdict(state), **found}), accept=options.accept, inspects_host=options.check_host)
        obstacle = f"missing task files: {', '.join(missing)}" if missing else ""
        self._files.save(replace(state, obstacle=obstacle, environment=self._task_environment()))
        return {"changed": reply["changed"], "msg": reply["msg"]}

    def _obstacles(self, states: list[HostState], due_nodes: list[str]) -> tuple[list[str], list[Node], int]:
        """Return the obstacles to the run, the nodes, and the number of voters that the cluster can lose."""
        first = next((state for state in states if state.nodes), states[0])
        nodes, found = [Node(**node) for node in first.nodes], []
        if self._lost:
            found.append(f"unreachable hosts: {', '.join(self._lost)}")
        if len(self._variables["ansible_play_batch"]) < len(self._hosts):
            found.append("the play uses serial, but this role needs all hosts at once: use blixard_at_once instead")
        found += _rolling_plan.quorum_obstacles(due_nodes, nodes, first.can_miss, self._options("without_majority"))
        return found + _rolling_plan.host_obstacles(states, nodes), nodes, first.can_miss

    def _check(self) -> Json:
        states = list(self._files.load(self._hosts).values())
        return {"obstacles": self._obstacles(states, [state.host.node for state in states])[0]}

    def _plan(self) -> Json:
        states = list(self._files.load(self._hosts).values())
        options, run_at = self._options("at_once", "debian_release", "without_majority", "report_hours", "reboot_check_tasks"), time.time()
        stored = [records.parse(state.record) for state in states if state.record]
        night_started_at = records.night_start(stored, max(state.time for state in states), options.report_hours)
        first_run_at = records.first_run(stored, night_started_at, run_at)
        states = [_rolling_plan.without_fulfilled_request(state, first_run_at, options) for state in states]
        hosts = [state.host for state in states]
        obstacles, nodes, can_miss = self._obstacles(states, [host.node for host in hosts if host.is_due])
        obstacles += self._report_obstacles()
        batches = [] if obstacles else _rolling_plan.batches(hosts, nodes, can_miss, options)
        lock = (self._arguments.get("lock") or {}).get("lock") or {}
        times = {"night_started_at": night_started_at, "run_at": run_at, "first_run_at": first_run_at}
        self._files.save_plan({"batches": batches, "lock_owner": lock.get("owner", ""), **times})
        for state in states:
            self._files.save(replace(state, nodes=[]))
        warnings = approval_warnings(self._options("approved_hosts").approved_hosts or [], self._variables["groups"]["all"])
        return {
            "warnings": warnings,
            "obstacles": obstacles,
            "outcomes": [_rolling_report.refused_outcome(state, night_started_at, run_at, obstacles) for state in states if obstacles],
            "batches": batches,
            "forecast": [*forecast(hosts, batches), *update_warnings(states), *warnings] if self._task.check_mode else [],
        }

    def _turn(self) -> Json:
        batch = [str(host) for host in self._arguments["batch"]]
        plan, states = self._files.load_plan(), self._files.load(self._hosts + self._lost)
        if not _rolling_plan.may_begin(batch, plan, states, self._lost):
            return NO_STEP
        order = [host for each in plan["batches"] for host in each]
        result = self._advance(replace(states[self._name], batch=batch), states, moves_heartbeat=True)
        return dict(result, msg="\n".join(filter(None, (f"host {order.index(self._name) + 1} of {len(order)}", result.get("msg")))))

    def _conclude(self) -> Json:
        states = self._files.load(self._hosts + self._lost)
        return self._advance(replace(states[self._name], batch=[self._name], is_concluding=True), states)

    def _next(self) -> Json:
        states = self._files.load(self._hosts + self._lost)
        state = states[self._name]
        if state.step and self._arguments["performed"]:
            # A step that has failed has ended in the phase fail, so `failed` can only remain from an earlier step.
            result = {key: value for key, value in self._arguments["result"].items() if key != "failed"}
            state = self._after(state, states, Step(**state.step), result)
        return self._advance(replace(state, progress=without_volatile_checks(state.progress)), states)

    def _fail(self) -> Json:
        states, result = self._files.load(self._hosts + self._lost), self._arguments["result"]
        state = states[self._name]
        details = (result["task"], result.get("msg"), result.get("stderr"))
        failure = dict(result, failed=True, msg=": ".join(str(detail) for detail in details if detail))
        if state.step:
            self._files.save(self._after(state, states, Step(**state.step), failure))
        return {}

    def _situation(self, state: HostState, states: dict[str, HostState]) -> Situation:
        turn = _rolling_plan.turn_of(state, self._files.load_plan(), {**states, self._name: state})
        return Situation(state.host, state.node, turn, self._options(), state.progress)

    def _after(self, state: HostState, states: dict[str, HostState], step: Step, result: Json) -> HostState:
        # The host's own daemon may be unable to tell what a step has done to the node.
        node = result["node"] if step.name in ("cordon", "drain", "activate") and result.get("node") else asdict(state.node)
        state = replace(state, node=replace(state.node, state=node["state"], reason=node["reason"]), step=None)
        return replace(state, progress=after_step(self._situation(state, states), step, result))

    def _advance(self, state: HostState, states: dict[str, HostState], moves_heartbeat: bool = False) -> Json:
        """Have the host proceed to the next step that needs a task file, and return that step."""
        situation, reply = self._situation(state, states), {}
        step = next_step(situation)
        has_news = not state.is_concluding and state.progress.stages and not state.progress.stays_down
        if step or has_news:
            shared = {key: value for key, value in asdict(state).items() if key != "record"}
            reply = self._request("advance", node=state.host.node, options=asdict(situation.options), turn=asdict(situation.turn), state=shared)
            if not reply.get("failed"):
                state, step = parse_state({**asdict(state), **reply["state"]}), reply["step"] and Step(**reply["step"])
            # Without the driver, only the cleanup after a failure is safe.
            while reply.get("failed") and step and step.stage not in CLEANUP_STAGES:
                state = self._after(state, states, step, {} if step.name == "proceed" else reply)
                step = next_step(self._situation(state, states))
        self._files.save(replace(state, step=asdict(step) if step else None))
        if moves_heartbeat and reply.get("lock") and not situation.options.lock_owner:
            self._start_heartbeat(reply["lock"])
        if not step:
            return NO_STEP
        others = [name for name in self._hosts if name not in state.batch and not states[name].progress.failure]
        return {
            **asdict(step),
            **reply.get("arguments", {}),
            "node": state.host.node,
            "cordon_reason": CORDON_REASON,
            "other_host": others[0] if others else self._name,
            "suspects": state.progress.suspects,
            "earlier_hosts": [host for host in situation.turn.earlier_hosts if host["inspect_host"] and step.name == "inspect_earlier_hosts"],
            "msg": reply.get("msg", "") if not reply.get("failed") else "",
        }

    def _start_heartbeat(self, lock: Json) -> None:
        """Renew the lock through this host from now on, because the run cannot continue without it anyway."""

        def renew() -> bool:
            return bool(self._request("renew_lock", owner=lock["owner"]).get("error", {}).get("reason") != LOST)

        if lock["ttl_seconds"]:
            _heartbeat.start(str(lock["acquired_at_ms"]), lock["ttl_seconds"] / RENEWALS_PER_TTL, renew)

    def _report(self) -> Json:
        states, plan = self._files.load(self._variables["ansible_play_hosts_all"]), self._files.load_plan()
        outcomes = [_rolling_report.outcome(state, plan["night_started_at"], name in self._lost, plan["run_at"]) for name, state in states.items()]
        busy = {name: state.tracked_tasks if name in self._lost else state.progress.running_tasks for name, state in states.items()}
        busy = {name: tasks for name, tasks in busy.items() if tasks}
        warning = "{0} may still be running a command of {1}. Do not reboot the host until the command has ended."
        is_down = any(state.progress.stays_down for state in states.values())
        has_deferred_reboot = any("defer_reboot" in state.progress.stages for state in states.values())
        failed = [each for each in outcomes if _rolling_report.fails_run(states[each["host"]])]
        healthy = [name for name in self._hosts if not states[name].progress.failure]
        return {
            "outcomes": outcomes,
            "lines": _rolling_report.lines(outcomes),
            "failures": {each["host"]: "; ".join(each["open"]) or each["message"] for each in failed},
            "busy_nodes": [states[name].host.node for name in busy],
            "busy_warnings": [warning.format(name, tasks) for name, tasks in busy.items()],
            "releases_lock": not (busy or is_down or has_deferred_reboot),
            "responsive_host": (healthy or self._hosts)[0],
        }
