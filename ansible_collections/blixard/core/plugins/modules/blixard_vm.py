#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_vm
short_description: Manage one virtual machine of a Blixard cluster
version_added: "0.1.0"
description:
  - Creates, changes, starts, pauses, restarts, stops or deletes a VM, and waits until it is so.
  - The cluster itself compares what is asked with what is there, so check mode and diff show
    what would be done, and options that are not given stay as they are.
options:
  name:
    description: Name of the VM; the key by which it is found again.
    type: str
    required: true
  state:
    description:
      - V(present) makes sure that the VM exists and leaves its power alone; a new VM is not started.
      - V(started) and V(stopped) also make sure that it exists, which needs O(image) for a new VM.
      - V(running) is another name for V(started). Added in version 0.11.0.
      - V(paused) makes sure that a VM that runs is paused. It keeps its memory, and V(started) lets
        it go on. A VM that is off cannot be paused. Added in version 0.2.0.
      - V(restarted) shuts the guest down, within O(stop_timeout) or, with O(force=true), at once,
        and starts it again; a VM that is off is started. It is the one state that acts each time,
        so the task always reports a change. Added in version 0.2.0.
      - V(absent) deletes the VM with its root disk and keeps its volumes. A guest that runs is shut down first, within
        O(stop_timeout) or, with O(force=true), at once.
    type: str
    choices: [present, absent, started, stopped, paused, restarted, running]
    default: present
  image:
    description: Image to make the disk from, as V(name:version). Needed for a new VM.
    type: str
  tenant:
    description:
      - Tenant that the VM belongs to. For a new one, the default is the token's own tenant, or V(default).
      - A VM of another tenant is refused; O(new_tenant) moves one. A clone belongs to the tenant of the
        VM that it is a copy of.
    type: str
    version_added: "0.4.0"
  vcpus:
    description:
      - Number of virtual CPUs.
      - A running guest takes up more of them at once, up to O(max_vcpus). Fewer, or more than
        that, take effect at its next start.
    type: int
    aliases: [cores]
  memory:
    description:
      - Memory in MiB, or with a unit, as V(512MiB) or V(2GiB).
      - A running guest with O(max_memory) follows at once, up to that; without it, at its next
        start. It follows by its balloon driver, which Linux has.
    type: str
    aliases: [memory_mib]
  max_vcpus:
    description:
      - How many virtual CPUs the guest can have without a restart; V(0) stands for O(vcpus).
        Changes take effect at the next start. Added in version 0.2.0.
    type: int
  max_memory:
    description:
      - How much memory the guest can have without a restart, as in O(memory); V(0) stands for
        O(memory). The node must have it. Changes take effect at the next start. Added in version
        0.2.0.
    type: str
    aliases: [max_memory_mib]
  firmware:
    description:
      - What starts the guest's boot loader; the image must suit it. Changes take effect at the
        next start. Added in version 0.2.0.
      - The cluster makes it V(bios) for a new VM when it is not given.
    type: str
    choices: [bios, uefi]
  graphics:
    description:
      - The guest's screen. With V(vnc), C(blixard vm display) shows it to a VNC viewer; nothing
        listens on the node. Changes take effect at the next start. Added in version 0.2.0.
      - The cluster makes it V(none) for a new VM when it is not given.
    type: str
    choices: [none, vnc]
  os:
    description:
      - What the guest runs. A new Windows VM gets 2 CPUs, 4 GiB, UEFI, a screen, SATA, e1000e,
        local time and Hyper-V features, V(windows-11) a TPM and secure boot too, except where other
        options say otherwise. On an existing VM it sets nothing else.
      - The cluster makes it V(other) for a new VM when it is not given.
    type: str
    choices: [other, linux, windows-10, windows-11, windows-server]
    version_added: 0.9.0
  disk_bus:
    description:
      - How the root disk and the volumes are connected. V(scsi) is virtio-scsi. V(sata) needs no
        driver, and takes volumes only while the VM is off. Changes take effect at the next start.
      - The cluster makes it V(virtio) for a new VM when neither it nor O(os) is given.
    type: str
    choices: [virtio, sata, scsi]
    version_added: 0.9.0
  nic_model:
    description:
      - What the network cards are. Changes take effect at the next start.
      - The cluster makes it V(virtio) for a new VM when neither it nor O(os) is given.
    type: str
    choices: [virtio, e1000, e1000e, vmxnet3, rtl8139]
    version_added: 0.9.0
  clock:
    description:
      - What the hardware clock shows. V(local) is the time of the node's zone. Changes take effect
        at the next start.
      - The cluster makes it V(utc) for a new VM when neither it nor O(os) is given.
    type: str
    choices: [utc, local]
    version_added: 0.9.0
  tpm:
    description:
      - A TPM 2.0, whose keys stay with the VM. The guest gets it at its next start. It cannot be
        taken away again, and a VM that has one takes no snapshots.
      - With O(clone_of) a VM that has one, say V(true) for a new, empty TPM or V(false) for none.
    type: bool
    version_added: 0.9.0
  secure_boot:
    description:
      - UEFI starts only loaders that Microsoft or Debian has signed. With and without it the
        firmware has separate variables, boot entries among them. Changes take effect at the next
        start.
    type: bool
    version_added: 0.9.0
  hyperv:
    description:
      - Hyper-V features, with which Windows runs faster and keeps its time. Changes take effect at
        the next start.
    type: bool
    version_added: 0.9.0
  drivers:
    description:
      - Image in a second CD-ROM drive, as for O(cdrom), with drivers for an installer. The guest
        never boots from it, and gets the drive at its next start. An empty string ejects it.
    type: str
    version_added: 0.9.0
  disk:
    description:
      - Size of the disk in MiB, or with a unit, as V(10GiB). Without it, as large as the image.
      - The disk of an existing VM can grow, which a running guest sees at once. It never shrinks.
    type: str
    aliases: [disk_mib]
  nics:
    description:
      - All network interfaces, in order; those not listed are removed. A VM that runs gets, loses
        and moves them at once, which its guest has to agree to for what it loses.
      - Without it, a new VM has one interface on network V(user). Changing the interfaces of an
        existing VM was added in version 0.2.0.
    type: list
    elements: dict
    suboptions:
      network:
        description:
          - Network to connect to. V(user) reaches out through the host and takes no connections.
            V(nat) reaches out too, and its VMs and their host reach each other. Others are those
            that the node's configuration names. V(nat) and others were added in version 0.2.0.
        type: str
        default: user
      mac:
        description:
          - MAC address, with colons or hyphens, that no other VM has. When not given, the one that the
            interface at this place has, or one that is drawn.
        type: str
      address:
        description:
          - IPv4 address on network V(nat), which the guest gets by DHCP and no other VM has. When
            not given, the one that the interface has, or one that is free.
        type: str
        version_added: "0.7.0"
      forwards:
        description:
          - All TCP ports of the VM's host that lead to this interface on network V(nat) while the
            guest is on. They move with the VM.
        type: list
        elements: dict
        version_added: "0.9.0"
        suboptions:
          host_port:
            description: Port of the host, from 1024 up, that no other VM of the cluster has.
            type: int
            required: true
          guest_port:
            description: Port of the guest.
            type: int
            required: true
          host_address:
            description:
              - Address at which the host listens. One that other hosts reach, such as V(0.0.0.0),
                takes the setting C(vm.forward_beyond_loopback) on the node.
            type: str
            default: 127.0.0.1
  description:
    description: Text for people.
    type: str
  labels:
    description: All labels of the VM; those not listed are removed. Numbers become texts.
    type: dict
  hostname:
    description: Host name that the guest gets.
    type: str
  ssh_keys:
    description:
      - Public SSH keys that may log in as the image's default user. Each item is the text of one or more keys,
        or the path of a file with them on the controller.
      - This, O(password), O(packages) and O(user_data) make the VM's user-data together, which cloud-init applies
        at the first boot. A task that gives one of them gives all that the VM is to have.
      - Lists are joined with those of O(user_data). Where both set a single value, that of O(user_data) counts.
    type: list
    elements: str
    version_added: "0.9.0"
  password:
    description:
      - Password of the image's default user, or what C(openssl passwd -6) makes of it. It is hashed on the
        controller, and neither logged nor returned.
      - It is for the console. Whether SSH takes passwords is left to the image and to C(ssh_pwauth) in O(user_data).
    type: str
    version_added: "0.9.0"
  packages:
    description:
      - Packages that cloud-init installs at the first boot. See O(ssh_keys).
    type: list
    elements: str
    version_added: "0.9.0"
  user_data:
    description:
      - Cloud-init user data, a C(#cloud-config) text or a script. Applied at the first boot.
      - A mapping is taken too, and becomes YAML that begins with C(#cloud-config). One with the key
        C(ignition) becomes JSON.
      - It may hold secrets, so it is neither logged nor returned. The cluster keeps it
        encrypted and compares it by a fingerprint under a key of its own.
      - Since version 0.6.0 it can change on an existing VM. Cloud-init reads it at a first boot alone,
        which in a guest that has booted is the next one after C(cloud-init clean).
      - The task warns of what cloud-init could not read, and names the line.
    type: str
  network_config:
    description:
      - Cloud-init network configuration, version 1 or 2, as a text or a mapping.
      - Without it, all cards of a VM with several ask for their address by DHCP, and a single one is
        left to the image.
      - A clone gets that of the VM that it is a copy of, with the MAC addresses of its own cards.
    type: str
  disks:
    description:
      - Volumes to attach as further disks, all of them; one that is not listed is detached and kept.
        An empty list detaches all. A running guest gets and loses them at once, if it lets go.
      - With O(wait) the task waits until detached volumes are free, and warns if the guest still holds one after
        O(wait_timeout). Use O(wait_for=detached) to fail instead.
      - The guest finds a volume as C(/dev/disk/by-id/virtio-NAME), with the first 20 characters of
        its name.
    type: list
    elements: dict
    version_added: "0.2.0"
    suboptions:
      volume:
        description: Name of the volume.
        type: str
        required: true
      size:
        description:
          - Size in MiB, or with a unit, as V(10GiB). Needed for a volume that does not exist yet,
            which is then made. An existing one grows to it.
        type: str
      read_only:
        description: Whether the guest may only read. A change takes effect at its next start.
        type: bool
        default: false
  cdrom:
    description:
      - Image in the CD-ROM drive, as V(name:version), a raw one (an ISO file). An empty text ejects it.
      - The guest boots from it where its root disk does not boot.
    type: str
    version_added: "0.2.0"
  autostart:
    description:
      - Whether the VM starts when its host has booted. V(previous) means, if it was on before.
      - The cluster makes it V(previous) for a new VM when it is not given.
    type: str
    choices: [previous, always, never]
    version_added: "0.7.0"
  autostart_order:
    description:
      - When the host has booted, VMs with a lower number start first, and those with the same one together.
      - The cluster makes it V(0) for a new VM when it is not given.
    type: int
    version_added: "0.7.0"
  autostart_delay:
    description:
      - When the host has booted, VMs with a higher O(autostart_order) wait so many seconds after this one
        has started.
      - The cluster makes it V(0) for a new VM when it is not given.
    type: int
    version_added: "0.7.0"
  placement:
    description:
      - On which nodes the VM may be, whole, as it replaces what was said before. A change moves nobody.
      - Groups are names that VMs of one tenant share.
    type: dict
    version_added: "0.8.0"
    suboptions:
      apart:
        description: VMs that name the same group here are on different nodes.
        type: list
        elements: str
        default: []
      together:
        description: VMs that name the same group here are on one node.
        type: list
        elements: str
        default: []
      prefer_apart:
        description: As O(placement.apart), where that can be.
        type: list
        elements: str
        default: []
      prefer_together:
        description: As O(placement.together), where that can be.
        type: list
        elements: str
        default: []
      node_labels:
        description: Labels that the node has to have.
        type: dict
        default: {}
  protect:
    description:
      - Other nodes keep copies of the VM's disks, from which it can be recovered when its own node is lost.
        They are in other zones where there are any.
      - It can change while the VM runs. The task does not wait for the first copy; C(status.protection) of RV(vm) says how
        far that is.
    type: dict
    version_added: "0.10.0"
    suboptions:
      copies:
        description: How many nodes keep one, V(3) at most. V(0) removes them.
        type: int
        default: 1
      every:
        description: How often they get what has changed, such as V(30s) or V(5m). So much of the guest's work can be lost.
        type: str
        default: 1m
  quiesce_replicas:
    description:
      - Whether the guest agent freezes the file systems each time a replica is renewed. V(auto) freezes them if the
        agent answers, and pauses after a slow or failed freeze. With V(never), replicas are crash-consistent.
      - A new VM's default is V(never).
    type: str
    choices: [auto, never]
    version_added: "0.11.0"
  quiesce_backups:
    description:
      - Whether the guest agent freezes the file systems for a backup, as for O(quiesce_replicas).
      - A new VM's default is V(auto).
    type: str
    choices: [auto, never]
    version_added: "0.11.0"
  force:
    description:
      - Power off without asking the guest, for O(state=stopped), O(state=restarted) and
        O(state=absent).
    type: bool
    default: false
  stop_timeout:
    description: Seconds that the guest has to power off before it is forced. The node decides when not given.
    type: int
  wait:
    description: Wait until the VM has reached O(state) and all of O(wait_for).
    type: bool
    default: true
  wait_timeout:
    description: Seconds to wait for that before the task fails.
    type: float
    default: 300.0
  wait_for:
    description:
      - What to wait for beyond O(state). V(address) is an IP address, V(console) needs
        O(wait_for_console), V(defined) means that the node has made the VM, V(agent) that the
        guest's qemu-guest-agent is connected.
      - V(detached) means that the guest has released all volumes removed from O(disks). Added in version 0.9.0.
    type: list
    elements: str
    choices: [running, stopped, defined, absent, address, console, paused, agent, detached]
  wait_for_console:
    description:
      - Literal text to wait for on the serial console since the VM's last start.
    type: str
  node:
    description:
      - Node that is the VM's home. A new VM is made there, an existing one moves there, and returns after the node
        was emptied. Its image is fetched there if need be.
      - While the home takes no VMs, does not answer, or the VM is being moved by others, it stays where it is. The
        task is C(ok) then, and RV(away) says why.
      - V(*) has it forget its home. Without this option the home stays as it is, and a new VM goes where it fits.
      - Clusters older than 0.8.0 refuse a VM that exists on another node.
    type: str
    version_added: "0.5.0"
  clone_of:
    description:
      - Name of a VM. Where O(name) does not exist, it is made like that VM, with copies
        of its disks and an identity of its own. The other options say what is to differ. They
        cannot say another image, nor a smaller disk.
      - A guest that runs goes on, and its disks are copied as they were at one moment. One that is
        off cannot start until they are. A long copy needs a longer O(wait_timeout).
      - The copy of volume V(data) for VM V(web2) is V(data-web2), that of V(web1-data) of VM
        V(web1) is V(web2-data). With O(disks), only the copies that it names are made.
      - Clusters older than 0.9.0 clone only a VM that is off and has neither volumes nor snapshots.
      - Where O(name) exists, this option says nothing.
    type: str
    version_added: "0.2.0"
  from_snapshot:
    description: Name of the snapshot of O(clone_of) whose disks the clone gets.
    type: str
    version_added: "0.9.0"
  new_name:
    description:
      - Renames the VM O(name). Where that is gone and a VM of this name is there, it was renamed
        before; the other options then apply to it. Where both exist, the task fails.
      - A guest that runs is not disturbed, and keeps its host name.
    type: str
    version_added: "0.2.0"
  new_tenant:
    description:
      - Moves the VM O(name) to this tenant, with its volumes and those images of its tenant that no other
        VM needs. Where it has it already, nothing changes.
      - It takes the right to act for both tenants. A guest that runs is not disturbed.
    type: str
    version_added: "0.7.0"
attributes:
  check_mode:
    support: full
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
  - module: blixard.core.blixard_vm_info
  - module: blixard.core.blixard_vm_migrate
  - module: blixard.core.blixard_image
  - module: blixard.core.blixard_volume
"""

EXAMPLES = r"""
- name: Create and start a VM
  blixard.core.blixard_vm:
    name: web1
    state: started
    image: tiny-debian:1
    vcpus: 1
    memory: 128MiB
    labels:
      tier: web
    user_data: |
      #!/bin/sh
      echo READY

- name: Create a VM with a user and a package, written as a mapping
  blixard.core.blixard_vm:
    name: web2
    state: started
    image: tiny-debian:1
    user_data:
      users:
        - name: ops
          groups: [sudo]
      packages: [nginx]

- name: Wait until its first boot has finished
  blixard.core.blixard_vm:
    name: web1
    state: started
    wait_for_console: READY

- name: Wait for its address
  blixard.core.blixard_vm:
    name: web1
    state: started
    wait_for: [address]
  register: web1

- name: Install Windows 11 on an empty disk, with a second disc that has drivers
  blixard.core.blixard_vm:
    name: win1
    image: empty
    disk: 64GiB
    os: windows-11
    cdrom: windows-11:24h2
    drivers: virtio-win
    state: started

- name: Make a VM that boots by UEFI, has a screen, and can grow while it runs
  blixard.core.blixard_vm:
    name: desk1
    state: started
    image: desktop:1
    firmware: uefi
    graphics: vnc
    vcpus: 2
    max_vcpus: 4
    memory: 2GiB
    max_memory: 8GiB

- name: Give it more of both at once
  blixard.core.blixard_vm:
    name: desk1
    vcpus: 4
    memory: 6GiB

- name: Give web1 more memory, which takes effect at its next start
  blixard.core.blixard_vm:
    name: web1
    memory: 256MiB
  register: web1

- name: Restart it if that is needed
  blixard.core.blixard_vm:
    name: web1
    state: restarted
  when: web1.reboot_required

- name: Grow its disk while it runs
  blixard.core.blixard_vm:
    name: web1
    disk: 1GiB

- name: Put it on the node's NAT network and on a bridge, while it runs
  blixard.core.blixard_vm:
    name: web1
    nics:
      - network: nat
        address: 192.168.147.10
      - network: lan
        mac: "52:54:00:12:34:56"
    wait_for: [address]

- name: Give it a new volume and a disc while it runs
  blixard.core.blixard_vm:
    name: web1
    disks:
      - volume: data
        size: 10GiB
    cdrom: drivers:1

- name: Have the database up 30 seconds before the others when the host has booted
  blixard.core.blixard_vm:
    name: db1
    autostart: always
    autostart_order: 1
    autostart_delay: 30

- name: Detach the volume, and stop it
  blixard.core.blixard_vm:
    name: web1
    disks: []
    state: stopped

- name: Make another one like it
  blixard.core.blixard_vm:
    name: web3
    clone_of: web1
    memory: 512MiB
    state: started

- name: Keep a copy of it on another node, never much older than a minute
  blixard.core.blixard_vm:
    name: web3
    protect: {copies: 1, every: 1m}

- name: Rename it
  blixard.core.blixard_vm:
    name: web3
    new_name: shop

- name: Give it to another team
  blixard.core.blixard_vm:
    name: shop
    new_tenant: acme

- name: Delete it, running or not
  blixard.core.blixard_vm:
    name: web1
    state: absent
    force: true
"""

RETURN = r"""
vm:
  description:
    - The VM after the task, as the API shows it; null when it is absent.
    - In check mode an existing VM is shown as it is, and a new one as planned, with an empty C(uuid) and no
      addresses. If its image does not exist yet, C(spec) has only what the task sets, and the rest is null or empty.
  returned: success
  type: dict
  sample:
    uuid: 0199f3f2-6f5c-7a31-9c54-0d6f1c0a4b11
    spec:
      name: web1
      description: ""
      labels: {tier: web}
      image: "tiny-debian:1"
      vcpus: 1
      memory_mib: 128
      disk_mib: 0
      nics: [{network: user, mac: "52:54:00:3f:1b:02"}]
      hostname: web1
      user_data: ""
      network_config: ""
      firmware: bios
      graphics: none
      max_vcpus: 0
      max_memory_mib: 0
      disks: [{volume: data, size_mib: 10240, read_only: false}]
      cdrom: ""
      autostart: previous
      autostart_order: 0
      autostart_delay_seconds: 0
      protect: {copies: 1, every_seconds: 60}
      quiesce_replicas: never
      quiesce_backups: auto
    status:
      state: running
      message: ""
      addresses: ["10.0.2.15"]
      since_ms: 1790000000000
      reboot_required: false
      agent_connected: true
      vcpus: 1
      memory_mib: 128
      protection:
        copies:
          - {node: demo2, taken_at_ms: 1790000060000, age_seconds: 12, size_bytes: 20971520, late: false, message: ""}
        taken_at_ms: 1790000060000
        age_seconds: 12
        late: false
        message: ""
    node: demo1
    power: running
    image: "tiny-debian:1"
    image_sha256: 4be1c0ffee0000000000000000000000000000000000000000000000000000ff
    user_data_sha256: ""
    revision: 3
    created_at_ms: 1790000000000
actions:
  description: What the cluster does, or in check mode would do, in order.
  returned: success
  type: list
  elements: str
  sample: [create, start]
node:
  description: Node that has the VM; empty when none has.
  returned: success
  type: str
  sample: demo1
nodes:
  description: In check mode, for a VM that does not exist, what each node has to say to it.
  returned: success
  type: list
  elements: dict
  sample:
    - node: node1
      verdict: refused
      reason: node node1 is drained (new memory)
    - node: node2
      verdict: chosen
      reason: ""
away:
  description: What keeps the VM from O(node) for now; empty where nothing does.
  returned: success
  type: str
  sample: node1 is drained (rolling migration)
reboot_required:
  description: Whether parts of the change take effect at the next start of the VM.
  returned: success
  type: bool
console_line:
  description: The console line that held O(wait_for_console), without control characters.
  returned: success
  type: str
  sample: READY
waited:
  description: Seconds that the cluster waited for the VM.
  returned: success
  type: float
  sample: 3.4
diff:
  description: The declared part of the VM before and after, as YAML texts.
  returned: success
  type: dict
msg:
  description: One line for people.
  returned: always
  type: str
  sample: web1 started on demo1 in 0.6 s
error:
  description: What the API said, when the task failed.
  returned: failure
  type: dict
  contains:
    code:
      description: Error code of the API.
      type: str
      sample: invalid_argument
    message:
      description: One sentence.
      type: str
      sample: "0 is too small: at least 1"
    field:
      description: The field of the request, or the option, that the error is about.
      type: str
      sample: spec.vcpus
    retry_after:
      description: Seconds after which to try again, if the API knows.
      type: float
    endpoint:
      description: Which endpoint said so; empty when none was asked.
      type: str
      sample: unix:///run/blixard/api.sock
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.blixard.core.plugins.module_utils._argspec import VM
from ansible_collections.blixard.core.plugins.module_utils._module import finish
from ansible_collections.blixard.core.plugins.module_utils._vm import ensure


def main():
    module = AnsibleModule(supports_check_mode=True, **VM)
    finish(module, ensure, module.check_mode)


if __name__ == "__main__":
    main()
