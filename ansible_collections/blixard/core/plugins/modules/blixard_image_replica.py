#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_image_replica
short_description: Remove an image from one Blixard node, or cancel its transfer
version_added: "0.12.0"
description:
  - Removes one node's replica of an image, or cancels the transfer of the image to that node.
  - To choose the nodes that should store an image, use M(blixard.core.blixard_image).
options:
  name:
    description: Name of the image.
    type: str
    required: true
  version:
    description: Version of the image.
    type: str
    default: "1"
  node:
    description: Name of the node.
    type: str
    required: true
  state:
    description:
      - V(absent) removes the node's replica. This fails if the node needs the replica, or if too
        few other replicas would remain.
      - V(cancelled) cancels a running transfer to the node. The transfer is not restarted
        automatically.
    type: str
    choices: [absent, cancelled]
    required: true
seealso:
  - module: blixard.core.blixard_image_info
attributes:
  check_mode:
    support: partial
    details: Shows the change, but not whether the cluster would reject it.
  diff_mode:
    support: full
  action:
    support: full
extends_documentation_fragment:
  - blixard.core.attributes
  - blixard.core.connection
author:
  - Blixard contributors (!UNKNOWN)
"""

EXAMPLES = r"""
- name: Free the space of an old image on node3
  blixard.core.blixard_image_replica:
    name: debian
    version: "12"
    node: node3
    state: absent
"""

RETURN = r"""
msg:
  description: A short summary.
  type: str
  returned: always
  sample: replica of debian:12 on node3 removed
error:
  description: Details of the error, with the keys of RV(blixard.core.blixard_vm#module:error).
  type: dict
  returned: failure
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.blixard.core.plugins.module_utils._argspec import IMAGE_REPLICA
from ansible_collections.blixard.core.plugins.module_utils._image_replica import ensure
from ansible_collections.blixard.core.plugins.module_utils._module import run_and_exit


def main() -> None:
    module = AnsibleModule(supports_check_mode=True, **IMAGE_REPLICA)
    run_and_exit(module, ensure, module.check_mode)


if __name__ == "__main__":
    main()
