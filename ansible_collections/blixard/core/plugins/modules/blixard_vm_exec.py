#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_vm_exec
short_description: Run a program in a virtual machine of a Blixard cluster
version_added: "0.9.0"
description:
  - Runs a program as root through qemu-guest-agent. The guest needs no network, SSH or Python.
  - The task fails if the exit code is not 0. A program is never started twice, even if the
    connection is lost.
  - Without O(creates) or O(removes), the task always reports a change. Set C(no_log) on the task if
    the arguments, input or output are secret.
options:
  name:
    description: Name of the VM.
    type: str
    required: true
  argv:
    description: >-
      The program and its arguments, which are not interpreted by a shell. Set either this option or
      O(shell).
    type: list
    elements: str
  shell:
    description: A script for C(/bin/sh).
    type: str
  stdin:
    description: Input for the program, at most 1 MiB. No newline is added.
    type: str
  env:
    description: Environment variables, in addition to C(PATH) and C(HOME).
    type: dict
  creates:
    description: Do not run if this path exists in the guest.
    type: str
  removes:
    description: Run only if this path exists in the guest.
    type: str
  exec_timeout:
    description: Seconds after which the program is killed, at most a day.
    type: int
    default: 60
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
    details: Tests O(creates) and O(removes) in the guest, and does not run the program.
  diff_mode:
    support: full
    details: Shows the command.
  action:
    support: full
extends_documentation_fragment:
  - blixard.core.attributes
  - blixard.core.connection
author:
  - Blixard contributors (!UNKNOWN)
seealso:
  - module: blixard.core.blixard_vm_copy
"""

EXAMPLES = r"""
- name: Read the kernel version
  blixard.core.blixard_vm_exec:
    name: web1
    argv: [uname, -r]
  register: kernel
  changed_when: false

- name: Record the first deployment
  blixard.core.blixard_vm_exec:
    name: web1
    shell: date >/etc/deployed
    creates: /etc/deployed
"""

RETURN = r"""
rc:
  description: Exit code, or 128 plus the number of a signal. V(0) if the program was not run.
  type: int
  returned: success, or when the program failed
  sample: 0
stdout:
  description: Standard output, without trailing newlines.
  type: str
  returned: success, or when the program failed
stdout_lines:
  description: RV(stdout) as lines.
  type: list
  returned: success, or when the program failed
  elements: str
stderr:
  description: Standard error, without trailing newlines.
  type: str
  returned: success, or when the program failed
stderr_lines:
  description: RV(stderr) as lines.
  type: list
  returned: success, or when the program failed
  elements: str
msg:
  description: A short summary.
  type: str
  returned: always
  sample: uname in web1 exited with 0
error:
  description: Details of the error, with the keys of RV(blixard.core.blixard_vm#module:error).
  type: dict
  returned: failure
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.blixard.core.plugins.module_utils._argspec import VM_EXEC
from ansible_collections.blixard.core.plugins.module_utils._exec import ensure
from ansible_collections.blixard.core.plugins.module_utils._module import run_and_exit


def main() -> None:
    module = AnsibleModule(supports_check_mode=True, **VM_EXEC)
    run_and_exit(module, ensure, module.check_mode)


if __name__ == "__main__":
    main()
