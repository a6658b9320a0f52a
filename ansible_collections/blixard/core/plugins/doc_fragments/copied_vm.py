# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations


class ModuleDocFragment:
    """Options of the modules that create a VM from an archive or an existing domain."""

    DOCUMENTATION = r"""
options:
  tenant:
    description: Tenant of the new VM. See O(blixard.core.blixard_vm#module:tenant).
    type: str
  vcpus:
    description: Number of virtual CPUs. Overrides the value of the original machine.
    type: int
  memory:
    description: Memory size, such as V(2GiB). Overrides the value of the original machine.
    type: str
  disk:
    description: A larger size for the root disk, such as V(20GiB).
    type: str
  networks:
    description: >-
      Networks for the VM's network interfaces. Give one network per interface, or a single network
      for all interfaces.
    type: list
    elements: str
  start:
    description: Start the new VM. An existing VM is not changed.
    type: bool
    default: false
  wait:
    description: Wait until the new VM is defined on its node or, with O(start), until the VM is running.
    type: bool
    default: true
  wait_timeout:
    description: Seconds to wait before the task fails.
    type: float
    default: 300.0
"""
