"""A scripted cluster API that cordons and drains nodes and migrates VMs instantly.

Tests use it to check a playbook's own logic: the order of its steps and its failure handling.
"""

from __future__ import annotations

import itertools
import json
import threading
from collections.abc import Callable
from typing import Any

from ansible_collections.blixard.core.tests.unit import api_server
from ansible_collections.blixard.core.tests.unit.values import vm

Answer = Callable[[dict[str, Any]], dict[str, Any]]


class Refused(Exception):
    """A rejected request, which is sent as a failed_precondition error."""


class SmallCluster:
    """Responds for all nodes. `calls` records the mutating calls in order."""

    def __init__(self, api: api_server.ApiServer, *names: str) -> None:
        self.nodes = {
            name: {"name": name, "state": "active", "reason": "", "admitted_vms": []}
            for name in names
        }
        self.leader = names[-1]
        self.unreachable: set[str] = set()
        self.vms: dict[str, dict[str, Any]] = {}
        self.problems: Callable[[], list[dict[str, str]]] = list
        self.unmovable: dict[str, str] = {}
        self.calls: list[tuple[str, str]] = []
        self.operations: list[dict[str, Any]] = []
        self._maintenance: dict[str, Any] | None = None
        self._ids = itertools.count(1)
        self._lock = threading.Lock()
        for method, answer in {
            "NodeService/ListNodes": self._list_nodes,
            "NodeService/CordonNode": self._cordon,
            "NodeService/UncordonNode": self._uncordon,
            "NodeService/DrainNode": self._drain,
            "NodeService/ReturnVms": self._return,
            "MemberService/ListMembers": self._members,
            "ClusterService/GetMaintenanceLock": lambda _: {"lock": self._maintenance},
            "ClusterService/RenewMaintenanceLock": lambda _: {"lock": self._maintenance},
            "ClusterService/AcquireMaintenanceLock": self._acquire,
            "ClusterService/ReleaseMaintenanceLock": self._release,
            "ClusterService/HealthCheck": lambda _: {
                "healthy": True,
                "message": "serving",
                "report_age_ms": 1,
            },
            "ProblemService/ListProblems": lambda _: {"problems": self.problems(), "omitted": {}},
            "NetworkService/ListNetworks": lambda _: {"networks": []},
            "PoolService/ListPools": lambda _: {"pools": []},
            "VmService/ListVmBackupStores": lambda _: {"stores": []},
            "ClusterService/GetHaStatus": lambda _: {"nodes": []},
            "DeviceService/ListDevices": lambda _: {"devices": []},
            "VmService/ListVms": self._vms,
            "OperationService/ListOperations": self._list_operations,
            "OperationService/GetOperation": self._operation,
        }.items():
            api.script(method, self._handler_for(api, method, answer))

    def put(self, name: str, node: str, home: str = "") -> None:
        """Place a VM on a node."""
        self.vms[name] = vm(uuid=f"uuid-{name}", spec={"name": name}, node=node, home=home)

    def on(self, node: str) -> set[str]:
        """Return the names of the VMs on a node."""
        return {name for name, item in self.vms.items() if item["node"] == node}

    def _handler_for(
        self, api: api_server.ApiServer, method: str, answer: Answer
    ) -> Callable[[Any], None]:
        def run(handler: Any) -> None:
            body = next(r.body for r in reversed(api.requests) if r.method == method)
            with self._lock:
                try:
                    reply = api_server.reply(answer(json.loads(body)))
                except Refused as refused:
                    reply = api_server.error("failed_precondition", str(refused), field="unmovable")
            reply(handler)

        return run

    def _list_nodes(self, _: dict[str, Any]) -> dict[str, Any]:
        return {"nodes": list(self.nodes.values())}

    def _members(self, _: dict[str, Any]) -> dict[str, Any]:
        seen = {"role": "voter", "votes": True, "missing_entries": 0}
        states = {
            name: "unreachable" if name in self.unreachable else "ready" for name in self.nodes
        }
        members = [
            {**seen, "name": name, "state": state, "leads": name == self.leader}
            for name, state in states.items()
        ]
        return {"members": members}

    def _acquire(self, request: dict[str, Any]) -> dict[str, Any]:
        """Grant the lock at once, even if a killed run has left its own."""
        others = self.nodes.keys() - {*request["nodes"], *self.unreachable}
        needs_quorum = request["nodes"] and not request["allow_quorum_loss"]
        if needs_quorum and len(others) <= len(self.nodes) // 2:
            raise Refused("the cluster would lose its quorum")
        lock = {key: request[key] for key in ("owner", "reason", "nodes", "ttl_seconds")}
        lock["acquired_at_ms"] = 0
        if not request["dry_run"]:
            self._maintenance = lock
        return {"lock": lock}

    def _release(self, request: dict[str, Any]) -> dict[str, Any]:
        if not request["dry_run"]:
            self._maintenance = None
        return {"lock": None}

    def _vms(self, request: dict[str, Any]) -> dict[str, Any]:
        return {"vms": [vm for vm in self.vms.values() if request["node"] in ("", vm["node"])]}

    def _cordon(self, request: dict[str, Any]) -> dict[str, Any]:
        node = self.nodes[request["name"]]
        node.update(state="cordoned", reason=request["reason"] or node["reason"])
        return {"node": node, "changed": True}

    def _uncordon(self, request: dict[str, Any]) -> dict[str, Any]:
        self.calls.append(("uncordon", request["name"]))
        node = self.nodes[request["name"]]
        node.update(state="active", reason="")
        return {"node": node, "changed": True}

    def _drain(self, request: dict[str, Any]) -> dict[str, Any]:
        name = request["name"]
        if unmovable := self.on(name) & self.unmovable.keys():
            raise Refused(
                "; ".join(f"VM {item}: {self.unmovable[item]}" for item in sorted(unmovable))
            )
        others = [
            item for item, node in self.nodes.items() if item != name and node["state"] == "active"
        ]
        targets = dict.fromkeys(sorted(self.on(name)), others[0])
        if not request["dry_run"]:
            self.calls.append(("drain", name))
            if self.nodes[name]["state"] == "active":
                self._cordon(request)
            self.nodes[name]["state"] = "drained"
        return self._plan("drain_node", request, targets, source=name)

    def _return(self, request: dict[str, Any]) -> dict[str, Any]:
        name = request["name"]
        home = {
            item: name for item, seen in self.vms.items() if seen["home"] == name != seen["node"]
        }
        if request["which"] == "all":
            drains = [item for item in self.operations if item["source"] == name]
            home |= {step["name"]: name for drain in drains[-1:] for step in drain["steps"]}
        if not request["dry_run"]:
            self.calls.append(("return", name))
            self.nodes[name].update(state="active", reason="")
        return self._plan("return_vms", request, home, target=name)

    def _plan(
        self, kind: str, request: dict[str, Any], targets: dict[str, str], **ends: str
    ) -> dict[str, Any]:
        if not targets:
            return {"operation": None, "changed": not request["dry_run"], "warnings": []}
        step = {"way": "live", "reason": "", "operation": "", "bytes": 1 << 30}
        done = "waiting" if request["dry_run"] else "done"
        operation = {
            "id": "" if request["dry_run"] else f"{next(self._ids):08x}",
            "kind": kind,
            "state": "preparing" if request["dry_run"] else "completed",
            "source": "",
            "target": "",
            **ends,
            "message": "",
            "notes": [],
            "progress": {"bytes_total": 0},
            "steps": [
                {**step, "name": item, "target": to, "state": done} for item, to in targets.items()
            ],
            "seconds_left": 10 * len(targets) if request["dry_run"] else 0,
            "created_at_ms": len(self.operations) + 1,
            "since_ms": len(self.operations) + 10_001,
        }
        if not request["dry_run"]:
            self.operations.append(operation)
            for item, to in targets.items():
                self.vms[item]["node"] = to
        return {"operation": operation, "changed": True, "warnings": []}

    def _list_operations(self, request: dict[str, Any]) -> dict[str, Any]:
        return {"operations": [] if request.get("running") else self.operations}

    def _operation(self, request: dict[str, Any]) -> dict[str, Any]:
        return {
            "operation": next(
                operation for operation in self.operations if operation["id"] == request["id"]
            )
        }
