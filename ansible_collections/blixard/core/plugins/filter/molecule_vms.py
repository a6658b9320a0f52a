# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
name: molecule_vms
short_description: Convert the platforms of a Molecule scenario to VMs
version_added: 0.18.0
author: Blixard contributors (!UNKNOWN)
description:
  - Used by the playbook C(blixard.core.molecule_create). The name of each VM and volume ends with the ID of the run
    and the number of the platform.
positional: run, public_key
options:
  _input:
    description: The list C(platforms) of C(molecule.yml).
    type: list
    elements: dict
    required: true
  run:
    description: The ID of the run.
    type: str
    required: true
  public_key:
    description: The SSH key that each VM authorizes besides its own keys.
    type: str
    required: true
"""

EXAMPLES = r"""
- name: Show the VM of a platform
  ansible.builtin.debug:
    msg: "{{ [{'name': 'web', 'image': 'debian:13'}] | blixard.core.molecule_vms('0123456789', 'ssh-ed25519 AAAA') }}"
"""

RETURN = r"""
_value:
  description: The items for O(blixard.core.blixard_vms#module:vms), in the order of the platforms.
  type: list
  elements: dict
"""

import re

from ansible.errors import AnsibleFilterError

INVENTORY_KEYS = ("groups", "children")
MAX_PREFIX_LENGTH = 40
"""Leaves room for the suffix within the 63 characters of a name."""


def molecule_vms(platforms: list, run: str, public_key: str) -> list:
    if not platforms:
        raise AnsibleFilterError("molecule.yml has no platforms. Add a platform with a name and an image")
    return [_vm(platform, f"-mol-{run}-{number}", public_key) for number, platform in enumerate(platforms, 1)]


def _vm(platform: dict, suffix: str, public_key: str) -> dict:
    name, keys = _dns_label(platform["name"]), platform.get("ssh_keys") or []
    vm = {
        "hostname": name,
        "user": "molecule",  # each distribution has another default user
        "nics": [{"network": "nat"}],
        **{key: value for key, value in platform.items() if key not in INVENTORY_KEYS},
        "name": name + suffix,
        "ssh_keys": [public_key, *([keys] if isinstance(keys, str) else keys)],
    }
    if disks := platform.get("disks"):
        if not all(isinstance(disk, dict) and disk.get("volume") for disk in disks):
            raise AnsibleFilterError(f"platform {platform['name']}: write disks as [{{volume: data, size: 1GiB}}]")
        vm["disks"] = [dict(disk, volume=_dns_label(disk["volume"]) + suffix) for disk in disks]
    return vm


def _dns_label(name: object) -> str:
    return re.sub(r"[^a-z0-9]+", "-", str(name).lower())[:MAX_PREFIX_LENGTH].strip("-") or "instance"


class FilterModule:
    def filters(self) -> dict:
        return {"molecule_vms": molecule_vms}
