#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_vm_copy
short_description: Copy a file to or from a virtual machine of a Blixard cluster
version_added: "0.9.0"
description:
  - Copies one file through qemu-guest-agent, if the content or mode differs. The guest needs no
    network, SSH or Python.
  - The file is verified by its checksum and replaced atomically. A file that is written to the
    guest is owned by root.
options:
  name:
    description: Name of the VM.
    type: str
    required: true
  direction:
    description: Whether to copy into the guest or out of it.
    type: str
    choices: [to_vm, from_vm]
    default: to_vm
  src:
    description:
      - With O(direction=to_vm), a file on the controller. A relative path is searched in the C(files)
        directories of the role and the playbook. A file encrypted with Ansible Vault is decrypted.
      - With O(direction=from_vm), an absolute path in the guest.
    type: str
  content:
    description: Text to write into the guest, instead of O(src). It is not logged.
    type: str
  dest:
    description:
      - The file to write. Its directory must exist.
      - With O(direction=to_vm), an absolute path in the guest.
      - With O(direction=from_vm), a path on the host that calls the API (see O(transport)).
    type: str
    required: true
  mode:
    description:
      - Permissions in octal, quoted, such as V(0640).
      - By default, an existing file keeps its mode. A new file in the guest gets V(0644). A new
        file that is copied from the guest gets the mode of the original, limited to V(0755).
    type: raw
  force:
    description: If V(false), an existing file is not overwritten.
    type: bool
    default: true
  wait:
    description: First wait for the guest agent, if the VM is still booting.
    type: bool
    default: true
  wait_timeout:
    description: Seconds to wait before the task fails.
    type: float
    default: 300.0
attributes:
  check_mode:
    support: full
  diff_mode:
    support: full
    details: Shows size, mode and checksum, but no content.
  action:
    support: full
extends_documentation_fragment:
  - blixard.core.attributes
  - blixard.core.connection
author:
  - Blixard contributors (!UNKNOWN)
seealso:
  - module: blixard.core.blixard_vm_exec
"""

EXAMPLES = r"""
- name: Write the message of the day
  blixard.core.blixard_vm_copy:
    name: web1
    content: "Managed by Ansible\n"
    dest: /etc/motd
    mode: "0644"

- name: Copy the file from the guest
  blixard.core.blixard_vm_copy:
    name: web1
    direction: from_vm
    src: /etc/motd
    dest: web1.motd
"""

RETURN = r"""
size:
  description: Size of O(dest) in bytes.
  type: int
  returned: success, unless check mode cannot compare the files
  sample: 19
mode:
  description: Mode of O(dest).
  type: str
  returned: success, unless check mode cannot compare the files
  sample: "0644"
sha256:
  description: SHA-256 of O(dest).
  type: str
  returned: success, unless check mode cannot compare the files
msg:
  description: A short summary.
  type: str
  returned: always
  sample: /etc/motd in web1 created
error:
  description: Details of the error, with the keys of RV(blixard.core.blixard_vm#module:error).
  type: dict
  returned: failure
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.blixard.core.plugins.module_utils._argspec import VM_COPY
from ansible_collections.blixard.core.plugins.module_utils._copy import ensure
from ansible_collections.blixard.core.plugins.module_utils._module import run_and_exit


def main() -> None:
    module = AnsibleModule(supports_check_mode=True, **VM_COPY)
    run_and_exit(module, ensure, module.check_mode)


if __name__ == "__main__":
    main()
