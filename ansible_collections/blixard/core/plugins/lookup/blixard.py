# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
name: blixard
short_description: Read VMs, nodes, images and volumes of a Blixard cluster
version_added: "0.9.0"
description:
  - Queries the API from the controller, with one call per term.
options:
  _terms:
    description:
      - V(vms), V(nodes), V(images) or V(volumes) returns all resources of that kind. Use C(query)
        with these terms to always get a list.
      - V(vm/NAME), V(node/NAME), V(volume/NAME) or V(image/NAME:VERSION) returns one resource.
        V(image/NAME) returns the newest version.
      - V(cluster) returns the cluster status.
    type: list
    elements: str
    required: true
  node:
    description: Only the V(vms) or V(volumes) on this node.
    type: str
  labels:
    description: Only the V(vms) or V(nodes) that have all of these labels.
    type: dict
    default: {}
  tenant:
    description: Only the V(vms) or V(volumes) of this tenant.
    type: str
    version_added: "0.11.0"
  on_missing:
    description: How to handle a term that names a nonexistent resource.
    type: str
    choices: [error, skip]
    default: error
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
    description: Timeout in seconds for one API call, including retries.
    type: float
    default: 30.0
  retries:
    description: Number of retries after all endpoints were unavailable.
    type: int
    default: 5
author:
  - Blixard contributors (!UNKNOWN)
seealso:
  - module: blixard.core.blixard_vm_info
"""

EXAMPLES = r"""
- name: Show the node of each web server
  ansible.builtin.debug:
    msg: "{{ item.spec.name }} is on {{ item.node }}"
  loop: "{{ query('blixard.core.blixard', 'vms', labels={'tier': 'web'}) }}"

- name: Show the leader
  ansible.builtin.debug:
    msg: "{{ lookup('blixard.core.blixard', 'cluster').leader }}"

- name: Show the addresses of db1, if there is such a VM
  ansible.builtin.debug:
    var: item.status.addresses
  loop: "{{ query('blixard.core.blixard', 'vm/db1', on_missing='skip') }}"
"""

RETURN = r"""
_raw:
  description: The requested resources in the order of the terms, with the fields that the API returns.
  type: list
  elements: dict
"""

from typing import Any

from ansible.errors import AnsibleLookupError
from ansible.plugins.lookup import LookupBase
from ansible_collections.blixard.core.plugins.module_utils._client import Client, client_for
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError
from ansible_collections.blixard.core.plugins.module_utils._text import string_map
from ansible_collections.blixard.core.plugins.plugin_utils._api_options import api_params
from ansible_collections.blixard.core.plugins.plugin_utils._missing_values import filter_warnings

LISTS = {
    "vms": "VmService/ListVms",
    "nodes": "NodeService/ListNodes",
    "images": "VmImageService/ListVmImages",
    "volumes": "VolumeService/ListVolumes",
}
FILTERS = {"node": ("vms", "volumes"), "labels": ("vms", "nodes"), "tenant": ("vms", "volumes")}
TERMS = "vms, nodes, images, volumes, cluster, vm/NAME, node/NAME, image/NAME:VERSION or volume/NAME"


class LookupModule(LookupBase):
    """Looks up resources by the names that the audit log uses, so an event's `resource` is a valid term."""

    def run(self, terms: list[str], variables: dict[str, Any] | None = None, **kwargs: Any) -> list[dict[str, Any]]:
        self.set_options(var_options=variables, direct=dict(kwargs, _terms=terms))
        # A misspelt filter would silently select everything.
        if unknown := sorted(kwargs.keys() - self.option_definitions.keys()):
            raise AnsibleLookupError(f"blixard: unknown option {', '.join(unknown)}")
        if not terms:
            raise AnsibleLookupError(f"blixard: a lookup term is required: {TERMS}")
        for warning in filter_warnings(kwargs, kwargs.keys() & FILTERS):
            self._display.warning(warning)
        found = []
        for term in terms:
            try:
                found += self._look_up(str(term))
            except ApiError as error:
                if error.code != "not_found" or self.get_option("on_missing") == "error":
                    raise AnsibleLookupError(f"blixard: {term}: {error}") from None
        return found

    def _look_up(self, term: str) -> list[dict[str, Any]]:
        given = {name: self.get_option(name) for name in FILTERS}
        given["labels"] = string_map("labels", given["labels"])
        filters = {name: value for name, value in given.items() if value}
        for name in filters:
            if term not in FILTERS[name]:
                raise ApiError("invalid_argument", f"{name} applies only to {' and '.join(FILTERS[name])}")
        client = client_for(api_params(self.get_options()))
        return _all(client, term, filters) if term in LISTS else [_one(client, term)]


def _all(client: Client, kind: str, filters: dict[str, Any]) -> list[dict[str, Any]]:
    if kind != "nodes":
        return client.call(LISTS[kind], filters)[kind]
    labels = filters.get("labels", {}).items()
    return [node for node in client.call(LISTS[kind], {})[kind] if labels <= node["labels"].items()]


def _one(client: Client, term: str) -> dict[str, Any]:
    if term == "cluster":
        return client.call("ClusterService/GetClusterStatus", {})
    kind, name = term.split("/", 1) if "/" in term else ("", "")
    if kind == "vm":
        return client.call("VmService/GetVmStatus", {"name": name})["vm"]
    if kind == "volume":
        return client.call("VolumeService/GetVolume", {"name": name})["volume"]
    if kind == "image":
        name, version = name.partition(":")[::2]
        return client.call("VmImageService/GetVmImage", {"name": name, "version": version})["image"]
    if kind == "node":
        for node in _all(client, "nodes", {}):
            if node["name"] == name:
                return node
        raise ApiError("not_found", f"there is no node {name}")
    raise ApiError("invalid_argument", f"unknown term; use {TERMS}")
