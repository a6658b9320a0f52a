#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_vms
short_description: Manage a set of virtual machines of a Blixard cluster
version_added: "0.9.0"
description:
  - Creates, updates and deletes many VMs concurrently in one task. Each VM is handled in the same
    way as by M(blixard.core.blixard_vm).
  - With O(purge) and O(delete_disks), VMs that have the labels of O(selector) and are not listed
    are deleted.
  - An entry with O(vms[].former_name), O(vms[].former_tenant) or O(vms[].former_selector) renames
    its VM, or takes it over from another tenant or set. The guest keeps running.
options:
  defaults:
    description:
      - Default options for every VM. The keys are the options of M(blixard.core.blixard_vm) that an
        entry of O(vms) takes, except for C(name).
      - Labels are merged with a VM's labels. For other options, the VM's value replaces the default.
      - A VM that sets its own state to a value other than V(started) does not inherit
        C(wait_for) and C(wait_for_console).
    type: dict
  vms:
    description:
      - The VMs, in the order in which processing starts.
      - Besides the suboptions below, an entry takes the options of M(blixard.core.blixard_vm), such
        as C(state), C(image) and C(nics). See C(ansible-doc blixard.core.blixard_vm). An option
        that is set neither in the entry nor in O(defaults) has the same default as in that module.
      - An entry does not take C(new_name), C(new_tenant) or C(backups_from). O(wait),
        O(wait_timeout) and the connection options, such as O(endpoint), are set once for the task.
    type: list
    elements: dict
    required: true
    suboptions:
      name:
        description: Name of the VM.
        type: str
        required: true
      former_name:
        description:
          - If only a VM with this name exists, rename that VM to O(vms[].name). If neither VM
            exists, the VM is created.
          - The entry fails if both VMs exist, unless the rename is done and the former name now
            belongs to a VM of another set or tenant.
        type: str
        version_added: "0.20.0"
      former_tenant:
        description:
          - If the VM belongs to this tenant, transfer it to the entry's C(tenant) as
            O(blixard.core.blixard_vm#module:new_tenant) does, and move it into this set.
          - The caller must be authorized for both tenants until the VM has been transferred.
        type: str
        version_added: "0.20.0"
      former_selector:
        description:
          - The O(selector) of the VM's former set. If the VM has all of these labels, the labels of
            this set replace them.
        type: dict
        version_added: "0.20.0"
  selector:
    description:
      - Labels that identify the set. They are added to the labels of every listed VM.
      - A listed VM that has one of these keys with another value belongs to another set, and fails
        without a change, unless its entry has O(vms[].former_selector) or O(vms[].former_tenant).
        Any other existing VM joins the set with a warning.
    type: dict
  purge:
    description:
      - Allow no VM that has all labels of O(selector) and is in neither O(vms) nor
        O(purge_except). With O(delete_disks), such VMs are deleted. Otherwise the task fails before
        it changes anything, because their entries may have moved to another task.
      - Purging happens last, and only if no listed VM has failed.
      - Purging is limited to C(defaults.tenant), or else to the tenants of the listed VMs. Without
        either, it is limited to the token's only tenant, or to V(default). A warning names the
        selected VMs of other tenants, which are not deleted.
      - If the task names no tenant and keeps no VM, and O(selector) matches the VMs of several
        tenants, the task fails before it deletes anything.
      - C(defaults.force) and C(defaults.stop_timeout) apply.
    type: bool
    default: false
  delete_disks:
    description:
      - Let O(purge) delete every unlisted VM with its root disk. An empty O(vms) then deletes all of
        the set's VMs in one tenant.
      - To delete a single VM, list it with C(state=absent) instead.
    type: bool
    default: false
    version_added: "0.20.0"
  purge_except:
    description:
      - Names of VMs that O(purge) leaves alone, such as a VM whose entry has moved to another set.
        The VMs need not exist.
    type: list
    elements: str
    version_added: "0.20.0"
  concurrency:
    description: >-
      Number of VMs to process concurrently, including VMs that the task is waiting for. From 1 to
      64.
    type: int
    default: 8
  fail_fast:
    description:
      - Skip the remaining VMs after the first failure. By default, VMs are skipped only if the
        cluster is unavailable. The task fails in either case.
    type: bool
    default: false
  wait:
    description: Wait until each VM has reached its state.
    type: bool
    default: true
  wait_timeout:
    description: Seconds to wait for each VM.
    type: float
    default: 300.0
attributes:
  check_mode:
    support: full
    details: Each VM is planned separately, so placement and quota checks ignore the other new VMs.
  diff_mode:
    support: full
  action:
    support: full
extends_documentation_fragment:
  - blixard.core.attributes
  - blixard.core.connection
author:
  - Blixard contributors (!UNKNOWN)
seealso:
  - module: blixard.core.blixard_vm
  - module: blixard.core.blixard_vm_info
"""

EXAMPLES = r"""
- name: Run exactly these web servers
  blixard.core.blixard_vms:
    selector: {set: web}
    purge: true
    delete_disks: true
    defaults:
      state: started
      image: debian:13
      nics: [{network: nat}]
      ssh_keys: [~/.ssh/id_ed25519.pub]
    vms:
      - name: web1
      - name: web2
        vcpus: 2

- name: Let db1 leave the set of the team red
  blixard.core.blixard_vms:
    selector: {team: red}
    purge: true
    purge_except: [db1]
    defaults: {tenant: red}
    vms:
      - name: shop
        image: debian:13

- name: Take db1 over, under a new name
  blixard.core.blixard_vms:
    selector: {team: blue}
    purge: true
    defaults: {tenant: blue}
    vms:
      - name: orders
        former_name: db1
        former_tenant: red

- name: Restart the VMs one at a time
  blixard.core.blixard_vms:
    concurrency: 1
    fail_fast: true
    defaults:
      state: restarted
      wait_for: [agent]
    vms:
      - name: web1
      - name: web2
"""

RETURN = r"""
vms:
  description:
    - A result for each item of O(vms), in order. It also has the other return values of
      M(blixard.core.blixard_vm), except the diff.
  type: list
  returned: success, or when a VM failed
  elements: dict
  contains:
    name:
      description: Name of the VM.
      type: str
      sample: web1
    changed:
      description: Whether the VM changed.
      type: bool
    failed:
      description: Whether the task failed for this VM.
      type: bool
    skipped:
      description: Whether the VM was skipped after a failure.
      type: bool
    msg:
      description: A short summary for this VM.
      type: str
      sample: web1 started on node1 in 0.6 s
    vm:
      description: See RV(blixard.core.blixard_vm#module:vm).
      type: dict
      returned: success
purged:
  description: A result like those in RV(vms) for each VM that O(purge) selected.
  type: list
  returned: success, or when a VM failed
  elements: dict
msg:
  description: A short summary.
  type: str
  returned: always
  sample: 2 VMs changed, 1 VM purged (web3)
error:
  description: Details of the error, with the keys of RV(blixard.core.blixard_vm#module:error).
  type: dict
  returned: failure
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.blixard.core.plugins.module_utils._argspec import VMS, documented_vms_spec
from ansible_collections.blixard.core.plugins.module_utils._module import run_and_exit
from ansible_collections.blixard.core.plugins.module_utils._vms import ensure


class VmsModule(AnsibleModule):
    """A module that also validates the options for which its documentation refers to blixard_vm.

    ansible-test requires that the spec passed to the constructor matches the documentation. A second validation
    after the constructor would come too late: the constructor logs the arguments, and returns them if they are
    invalid, so it must already know which of them are secrets.
    """

    def _load_params(self) -> None:
        # The constructor calls this method after it has stored the spec, and before it uses the spec.
        self.argument_spec = VMS["argument_spec"]
        super()._load_params()


def main() -> None:
    module = VmsModule(supports_check_mode=True, **documented_vms_spec())
    run_and_exit(module, ensure, module.check_mode)


if __name__ == "__main__":
    main()
