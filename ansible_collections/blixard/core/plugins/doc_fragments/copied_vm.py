# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations


class ModuleDocFragment:
    """Options of the modules that create a VM from an archive or an existing domain."""

    DOCUMENTATION = r"""
options:
  tenant:
    description: The tenant that the new VM belongs to, as O(blixard.core.blixard_vm#module:tenant).
    type: str
  vcpus:
    description: Number of virtual CPUs, instead of the original's.
    type: int
  memory:
    description: Memory, such as V(2GiB), instead of the original's.
    type: str
  disk:
    description: A larger size for the root disk, such as V(20GiB).
    type: str
  networks:
    description: The networks of its cards, one for each or one for all.
    type: list
    elements: str
  start:
    description: Start the new VM. One that exists already is left as it is.
    type: bool
    default: false
  wait:
    description: Wait until the new VM is defined on its node, or with O(start) until it runs.
    type: bool
    default: true
  wait_timeout:
    description: Seconds to wait before the task fails.
    type: float
    default: 300.0
"""
