# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
name: blixard
short_description: Use the VMs and nodes of a Blixard cluster as inventory hosts
version_added: "0.6.0"
description:
  - Adds each VM as a host, using one API call. The name of the inventory file must end in
    C(blixard.yml) or C(blixard.yaml).
  - Every VM has the variable C(blixard), which holds the VM as returned by
    M(blixard.core.blixard_vm_info). C(ansible_host) is the VM's first address. It is not set for a
    VM that has no address yet, or that is only on the network C(user), which accepts no inbound
    connections.
  - Options can be templates that use lookups and extra variables. An option whose template gives an
    empty result is treated as not set, except that an empty O(token) is an error.
  - A relative O(ca_file), and the relative directory of a file cache, are relative to the inventory
    file.
  - An unknown option is an error, because a misspelt filter would select every VM.
  - A VM is left out, with a warning, if its host name is V(localhost), the name of a group such as
    V(all), or the name of a node in the inventory. Use O(hostnames) to give such a VM another host
    name.
options:
  plugin:
    description: Marks the file as a source for this plugin.
    type: str
    required: true
    choices: [blixard.core.blixard]
  endpoint:
    description: API endpoints in order of preference, in the same format as for the modules.
    type: list
    elements: str
    default:
      - unix:///run/blixard/api.sock
    env:
      - name: BLIXARD_ENDPOINT
  token:
    description: API token. V(https://) endpoints require it, and it applies on every endpoint.
    type: str
    env:
      - name: BLIXARD_TOKEN
  ca_file:
    description: PEM file with the cluster's CA certificate.
    type: str
    env:
      - name: BLIXARD_CA_FILE
  caller:
    description: Caller name to record in the cluster's audit log.
    type: str
    env:
      - name: BLIXARD_CALLER
  timeout:
    description: Timeout in seconds for the API call, including retries.
    type: float
    default: 30.0
  retries:
    description: Number of retries after all endpoints were unavailable.
    type: int
    default: 5
  node:
    description: Only VMs on this node.
    type: str
  labels:
    description: Only VMs that have all of these labels.
    type: dict
    default: {}
  tenant:
    description: Only VMs of this tenant.
    type: str
    version_added: "0.11.0"
  filters:
    description:
      - Only VMs for which all these Jinja2 conditions are true. A condition reads the VM from the variable C(blixard).
      - If a condition uses a value that a VM does not have, such as a label, that VM is left out with a warning.
        With O(strict=true) this is an error.
    type: list
    elements: str
    default: []
    version_added: "0.11.0"
  hostnames:
    description:
      - Jinja2 expressions for the host name of a VM, in order of preference. The first one that is defined and not
        empty is used. A VM without a result is left out with a warning. The default is the name of the VM.
      - A host name consists of letters, digits and the characters C(_.:-). If several VMs get the same host name, the
        VM with that name keeps it, or else the oldest VM.
      - A host whose name differs from that of its VM gets the variable C(ansible_blixard_vm), which
        P(blixard.core.guest#connection) uses.
    type: list
    elements: str
    default: []
    version_added: "0.11.0"
  include:
    description:
      - The kinds of resource to add as hosts.
      - With V(nodes), the cluster's nodes are in the group C(blixard), which the playbooks of this
        collection target, and the VMs are in C(blixard_vms). This requires a token that is not
        limited to tenants.
      - A node has the variable C(blixard_node), as returned by M(blixard.core.blixard_node_info).
        Its C(ansible_host) is the address that the other nodes use to reach it, unless an earlier
        inventory source has set the variable.
    type: list
    elements: str
    choices: [vms, nodes]
    default: [vms]
    version_added: "0.9.0"
  node_compose:
    description: Equivalent of O(compose) for nodes. O(compose) applies only to VMs.
    type: dict
    default: {}
    version_added: "0.9.0"
  node_groups:
    description: Equivalent of O(groups) for nodes. O(groups) applies only to VMs.
    type: dict
    default: {}
    version_added: "0.9.0"
  node_keyed_groups:
    description: Equivalent of O(keyed_groups) for nodes. O(keyed_groups) applies only to VMs.
    type: list
    elements: dict
    default: []
    version_added: "0.9.0"
  guest_connection:
    description:
      - Which VMs use the P(blixard.core.guest#connection) connection. V(without_address) selects
        the VMs that have no C(ansible_host).
      - These VMs also get O(endpoint) and O(ca_file), if the inventory file sets them. The token is
        never stored in host variables. Pass it to the connection in E(BLIXARD_TOKEN) or
        C(ansible_blixard_token).
    type: str
    choices: [never, without_address, always]
    default: never
    version_added: "0.9.0"
  cache_stale_timeout:
    description:
      - Seconds after O(cache_timeout) during which the expired cache is still used, with a warning,
        if the cluster is unreachable. V(0) disables this fallback. Requires O(cache=true) and a
        persistent O(cache_plugin).
      - An expired cache is not used if the cluster rejects the call, or with C(--flush-cache) or
        C(refresh_inventory).
    type: int
    default: 86400
    version_added: "0.9.0"
extends_documentation_fragment:
  - constructed
  - inventory_cache
author:
  - Blixard contributors (!UNKNOWN)
"""

EXAMPLES = r"""
# All VMs, from the local daemon.
plugin: blixard.core.blixard

---
# The production VMs, in groups such as running, tier_web and on_node1.
plugin: blixard.core.blixard
endpoint: [https://node1.example:8001, https://node2.example:8001]
ca_file: /etc/blixard/ca.pem
labels:
  env: production
groups:
  running: blixard.status.state == 'running'
keyed_groups:
  - key: blixard.spec.labels.tier | default('none')
    prefix: tier
  - key: blixard.node
    prefix: 'on'
compose:
  ansible_user: "'debian'"

---
# The running VMs of one tenant, named by their label fqdn if they have it.
plugin: blixard.core.blixard
tenant: acme
filters:
  - blixard.status.state == 'running'
hostnames:
  - blixard.spec.labels.fqdn
  - blixard.spec.name ~ '.acme.example'

---
# VMs and nodes, with a cache that is used for up to a day if the cluster is unreachable.
plugin: blixard.core.blixard
endpoint: https://node1.example:8001
token: "{{ lookup('ansible.builtin.env', 'PRODUCTION_TOKEN') }}"
ca_file: ca.pem
include: [vms, nodes]
node_keyed_groups:
  - key: blixard_node.labels.rack
    prefix: rack
guest_connection: without_address
cache: true
cache_plugin: ansible.builtin.jsonfile
cache_connection: .cache
cache_timeout: 60
"""

import hashlib
import json
import re
import time
from datetime import timedelta
from typing import Any

from ansible import constants as C
from ansible import template
from ansible.errors import AnsibleError, AnsibleParserError, AnsibleUndefinedVariable
from ansible.inventory.data import InventoryData
from ansible.parsing.dataloader import DataLoader
from ansible.plugins.inventory import BaseInventoryPlugin, Cacheable, Constructable
from ansible_collections.blixard.core.plugins.module_utils import _nodes, _vm
from ansible_collections.blixard.core.plugins.module_utils._client import client_for
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError
from ansible_collections.blixard.core.plugins.module_utils._text import format_count
from ansible_collections.blixard.core.plugins.plugin_utils._api_options import UNREACHABLE_CODES, api_params
from ansible_collections.blixard.core.plugins.plugin_utils._inventory_file import (
    resolve_path,
    reject_unknown,
    render_templates,
)
from ansible_collections.blixard.core.plugins.plugin_utils._missing_values import filter_warnings
from ansible_collections.blixard.core.plugins.plugin_utils._documents import untagged

NODES_GROUP = "blixard"
VMS_GROUP = "blixard_vms"
API_FILTERS = ("node", "labels", "tenant")
HOST_NAME = re.compile(r"\w[\w.:-]*", re.ASCII)
"""A label can supply a host name, which must not become a template or an option of ssh."""
FILE_CACHES = ("jsonfile", "yaml", "pickle")
"""Cache plugins whose `cache_connection` is a directory."""


class InventoryModule(BaseInventoryPlugin, Constructable, Cacheable):
    """Lists VMs with one API call and nodes with two, unless the inventory is cached."""

    NAME = "blixard.core.blixard"

    def verify_file(self, path: str) -> bool:
        return super().verify_file(path) and path.endswith(("blixard.yml", "blixard.yaml"))

    def parse(self, inventory: InventoryData, loader: DataLoader, path: str, cache: bool = True) -> None:
        super().parse(inventory, loader, path, cache)
        self._source = path
        self._read_config_data(path)
        try:
            params = api_params(self.get_options())
            seen = self._fetch_cached(params, refresh=not cache) if self.get_option("cache") else self._fetch(params)
        except ApiError as error:
            raise AnsibleParserError(f"blixard: {error}") from None
        group = inventory.add_group(VMS_GROUP) if seen["nodes"] else None
        for node in seen["nodes"]:
            self._add_node(node)
        self._add_vms(self._apply_filters(seen["vms"]), group)

    def set_options(self, task_keys: Any = None, var_options: Any = None, direct: Any = None) -> None:
        """Render templates first. Otherwise Ansible would reject a template as a number, or split it at commas."""
        self.templar.available_variables = var_options or {}
        self._file_options = written = render_templates(direct or {}, self.templar.template)
        super().set_options(task_keys, var_options, written)
        reject_unknown(direct or {}, self.option_definitions, self._source)
        for warning in filter_warnings(written, (direct or {}).keys() & API_FILTERS):
            self.display.warning(warning)
        in_files = self.get_option("cache_plugin").rpartition(".")[2] in FILE_CACHES
        for name in ("ca_file", "cache_connection") if in_files else ("ca_file",):
            if name in written:
                self.set_option(name, resolve_path(self._source, self.get_option(name)))

    def _fetch(self, params: dict[str, Any]) -> dict[str, Any]:
        client, include = client_for(params), self.get_option("include")
        seen = {"at": time.time(), "vms": [], "nodes": []}
        try:
            if "vms" in include:
                filters = {name: self.get_option(name) for name in API_FILTERS}
                # The temporary VM of a restore drill has no network, and is gone within minutes.
                seen["vms"] = [vm for vm in _vm.info(client, dict(filters, name=None))["vms"] if not vm.get("drill")]
            if "nodes" in include:
                seen["nodes"] = _nodes.info(client, {"name": None, "include_witness": False, "wait": False, "wait_timeout": 0})["nodes"]
        finally:
            client.close()  # otherwise every forked worker would inherit the connection
        return seen

    def _fetch_cached(self, params: dict[str, Any], *, refresh: bool) -> dict[str, Any]:
        fresh_seconds = self.get_option("cache_timeout")
        if fresh_seconds:
            # The cache plugin must keep an entry for as long as it may be used as a stale fallback.
            self.set_option("cache_timeout", fresh_seconds + max(0, self.get_option("cache_stale_timeout")))
            self.load_cache_plugin()
        key = self._key(params)
        kept = None if refresh else self._cache.get(key)
        age = time.time() - kept["at"] if kept else 0
        if kept and (not fresh_seconds or 0 <= age <= fresh_seconds):
            return kept
        try:
            self._cache[key] = seen = self._fetch(params)
        except ApiError as error:
            if not kept or error.code not in UNREACHABLE_CODES:
                raise
            self.display.warning(
                f"blixard: using the cached inventory, {timedelta(seconds=round(age))} old, "
                f"because the cluster is unreachable: {error}"
            )
            return kept
        return seen

    def _key(self, params: dict[str, Any]) -> str:
        """Return the cache key. With templates and the environment, one file can serve several clusters or tenants."""
        asked = [params["endpoint"], params["token"], *map(self.get_option, ("include", *API_FILTERS))]
        digest = hashlib.sha256(json.dumps(asked, default=str).encode()).hexdigest()
        return f"{self.get_cache_key(self._source)}_{digest[:16]}"

    def _add_node(self, node: dict[str, Any]) -> None:
        name = node["name"]
        earlier = self.inventory.hosts.get(name)
        if earlier and "blixard" in earlier.vars:  # a VM from an earlier source, whose address the node would inherit
            self._warn_omitted(earlier.vars["blixard"], "a node has the same name")
            self.inventory.remove_host(earlier)
        self.inventory.add_host(name, self.inventory.add_group(NODES_GROUP))
        variables = {"blixard_node": node}
        host = node["member"]["address"].rpartition(":")[0].strip("[]") if node["member"] else ""
        if host and "ansible_host" not in self.inventory.get_host(name).vars:
            variables["ansible_host"] = host
        self._set_host_variables(name, variables, "node_")

    def _apply_filters(self, vms: list[dict[str, Any]]) -> list[dict[str, Any]]:
        """Return the VMs that meet all conditions of the `filters` option."""
        for condition in self.get_option("filters"):
            results = [(vm, self._evaluate("filters", condition, vm)) for vm in vms]
            if any(not isinstance(result, (bool, type(None))) for vm, result in results):
                raise AnsibleParserError(f"blixard: filters: the result of {condition} is not true or false")
            if undefined := [vm["spec"]["name"] for vm, result in results if result is None]:
                problem = f"blixard: filters: {condition} is undefined for {format_count(len(undefined), 'VM')}"
                problem += f", such as {undefined[0]}"
                if self.get_option("strict"):
                    raise AnsibleParserError(problem)
                self.display.warning(f"{problem}. These VMs are left out")
            vms = [vm for vm, result in results if result]
        return vms

    def _evaluate(self, option: str, expression: str, vm: dict[str, Any]) -> Any:
        """Evaluate an expression for a VM. Return None if the result is undefined."""
        try:
            return self._compose(expression, _no_templates({"blixard": vm}))
        except AnsibleUndefinedVariable:
            return None
        except AnsibleError as error:
            raise AnsibleParserError(f"blixard: {option}: {expression}: {error}") from None

    def _host_name(self, vm: dict[str, Any]) -> str:
        expressions = self.get_option("hostnames")
        if not expressions:
            return vm["spec"]["name"]
        results = (self._evaluate("hostnames", expression, vm) for expression in expressions)
        return next((untagged(str(result)) for result in results if result not in (None, "")), "")

    def _add_vms(self, vms: list[dict[str, Any]], group: str | None) -> None:
        """Add each VM whose host name does not collide with another name in Ansible.

        Otherwise a user who can name a VM could receive the tasks of other hosts, or set the variables of a group.
        """
        named = [(self._host_name(vm), vm) for vm in vms]
        owners = dict(sorted(named, key=_precedence))
        # These groups may have no host yet.
        reserved = {NODES_GROUP, VMS_GROUP, *map(self._sanitize_group_name, self.get_option("groups"))}
        earlier, added = set(self.inventory.hosts), {}
        for name, vm in named:
            if problem := self._name_problem(name, reserved):
                self._warn_omitted(vm, problem)
            elif owners[name] is not vm:
                self._warn_omitted(vm, f"VM {owners[name]['spec']['name']} has the same host name")
            else:
                self._add_vm(name, vm, group)
                added[name] = vm
        # A keyed group can appear after the host that has its name.
        for name in sorted(added.keys() & self.inventory.groups.keys() - earlier):
            self._warn_omitted(added[name], f"a group has the name {name}")
            self.inventory.remove_host(self.inventory.hosts[name])

    def _name_problem(self, name: str, reserved: set[str]) -> str:
        if not HOST_NAME.fullmatch(name):
            return "the option hostnames gives no valid host name for it"
        if name in C.LOCALHOST:
            return f"Ansible uses the name {name} for the controller"
        if name in reserved or name in self.inventory.groups:
            return f"a group has the name {name}"
        host = self.inventory.hosts.get(name)
        if host and any(group.name == NODES_GROUP for group in host.get_groups()):
            return "a node has the same name"
        return ""

    def _warn_omitted(self, vm: dict[str, Any], reason: str) -> None:
        self.display.warning(
            f"blixard: VM {vm['spec']['name']} is left out: {reason}. Rename the VM, or set the option hostnames"
        )

    def _add_vm(self, name: str, vm: dict[str, Any], group: str | None) -> None:
        self.inventory.add_host(name, group)
        variables = {"blixard": vm}
        if name != vm["spec"]["name"]:
            variables["ansible_blixard_vm"] = vm["spec"]["name"]
        networks = {nic["network"] for nic in vm["spec"]["nics"]}
        # QEMU gives every guest on the network user this address, which nothing else can reach.
        addresses = [ip for ip in vm["status"]["addresses"] if ip != "10.0.2.15" or "user" not in networks]
        if addresses and networks - {"user"}:
            variables["ansible_host"] = addresses[0]
        when = self.get_option("guest_connection")
        if when == "always" or (when == "without_address" and "ansible_host" not in variables):
            variables["ansible_connection"] = "blixard.core.guest"
            # Pass on only options from the inventory file, not from the environment: AWX gives each job its own CA
            # file.
            for option in self._file_options.keys() & {"endpoint", "ca_file"}:
                variables[f"ansible_blixard_{option}"] = self.get_option(option)
        self._set_host_variables(name, variables, "")

    def _set_host_variables(self, name: str, variables: dict[str, Any], prefix: str) -> None:
        """Set a host's variables, then apply the `compose`, `groups` and `keyed_groups` options with `prefix`."""
        variables = _no_templates(variables)
        for variable, value in variables.items():
            self.inventory.set_variable(name, variable, value)
        strict = self.get_option("strict")
        self._set_composite_vars(self.get_option(f"{prefix}compose"), variables, name, strict=strict)
        self._add_host_to_composed_groups(self.get_option(f"{prefix}groups"), variables, name, strict=strict)
        self._add_host_to_keyed_groups(self.get_option(f"{prefix}keyed_groups"), variables, name, strict=strict)


def _precedence(named: tuple[str, dict[str, Any]]) -> tuple[bool, int]:
    """Rank VMs that share a host name: the VM with that name ranks highest, then the oldest."""
    name, vm = named
    return name == vm["spec"]["name"], -vm.get("created_at_ms", 0)


def _no_templates(variables: dict[str, Any]) -> dict[str, Any]:
    """Mark variables as unsafe, so that a user who can edit a VM cannot run templates on the controller."""
    if hasattr(template, "trust_as_template"):  # since ansible-core 2.19 only marked text is a template
        return variables
    from ansible.utils.unsafe_proxy import wrap_var

    return wrap_var(variables)
