#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_vm
short_description: Manage a virtual machine of a Blixard cluster
version_added: "0.1.0"
description:
  - Creates, updates, starts, pauses, restarts, stops or deletes a VM, and waits until the VM has
    reached the desired state.
  - The cluster compares the desired state with the current state, so check mode and diff mode show
    the changes that it would make. Omitted options keep their values.
options:
  name:
    description: Name of the VM. The name identifies the VM in later tasks.
    type: str
    required: true
  state:
    description:
      - V(present) ensures that the VM exists and does not change its power state. A new VM is not
        started.
      - V(started) and V(stopped) also ensure that the VM exists. A new VM requires O(image),
        or else O(disk) and either O(cdrom) or network boot in O(boot_order).
      - V(running) is an alias of V(started).
      - V(paused) pauses a running VM. The VM keeps its memory, and V(started) resumes it. A stopped
        VM cannot be paused.
      - V(restarted) shuts the guest down and starts it again. A stopped VM is started. This is the
        only state that is not idempotent, so the task always reports a change.
      - V(absent) deletes the VM and its root disk, and keeps its volumes. A running guest is first
        shut down within O(stop_timeout), or immediately with O(force=true).
    type: str
    choices: [present, absent, started, stopped, paused, restarted, running]
    default: present
  tenant:
    description:
      - Tenant that owns the VM. The default for a new VM is the token's tenant, or V(default).
      - The task fails if the VM belongs to another tenant. Use O(new_tenant) to transfer a VM. A
        clone belongs to the tenant of its source VM.
    type: str
    version_added: "0.4.0"
  nics:
    description:
      - The complete, ordered list of network interfaces. Interfaces that are not listed are
        removed. Interfaces are added, removed and reconnected while the VM runs. Removal requires
        the guest's cooperation.
      - By default, a new VM has one interface on the network V(user).
    type: list
    elements: dict
    suboptions:
      network:
        description:
          - Network to connect to. V(user) allows outbound connections through the host and no
            inbound connections. V(nat) also allows connections between its VMs and their host.
            Other networks come from M(blixard.core.blixard_network) or the node's configuration.
        type: str
        default: user
      mac:
        description:
          - MAC address, with colons or hyphens. It must be unique in the cluster. By default, an
            existing interface keeps its address, and a new interface gets a generated address.
          - An interface is recognized by its network, and otherwise by its position. To remove one of
            several interfaces on the same network, give the MAC or IP address of those that stay.
        type: str
      address:
        description:
          - IPv4 address on V(nat) or a VXLAN network, which the guest gets by DHCP. No other VM may
            have this address. By default, the interface keeps its address or gets a free address.
          - An address with a prefix length, such as V(192.0.2.21/24), is short for O(nics[].static_addresses).
        type: str
        version_added: "0.7.0"
      static_addresses:
        description:
          - The complete list of IPv4 and IPv6 addresses on a bridge or VLAN, each with its prefix length.
            cloud-init configures them instead of DHCP. No other VM on the network may have them.
          - A change takes effect at the next start, and keeps the guest's SSH host keys. Also set O(dns_servers).
        type: list
        elements: str
        version_added: "0.18.0"
      gateways:
        description: Default gateways for the static addresses, at most one for each IP version.
        type: list
        elements: str
        aliases: [gateway]
        version_added: "0.18.0"
      forwards:
        description:
          - The complete list of TCP ports that the VM's host forwards to this interface on the
            network V(nat), or on a network with a gateway, while the guest is running.
            Port forwards migrate with the VM.
        type: list
        elements: dict
        version_added: "0.9.0"
        suboptions:
          host_port:
            description: Port on the host, 1024 or higher. It must be unique in the cluster.
            type: int
            required: true
          guest_port:
            description: Port of the guest.
            type: int
            required: true
          host_address:
            description:
              - Address on which the host listens. An address that other hosts can reach, such as
                V(0.0.0.0), requires the C(vm.forward_beyond_loopback) setting on the node.
            type: str
            default: 127.0.0.1
  labels:
    description: >-
      The VM's labels. Labels that are not listed are removed, unless O(purge_labels=false).
      Numbers are converted to strings.
    type: dict
  purge_labels:
    description:
      - Whether O(labels) replaces all labels. With V(false), the VM keeps its other labels, including
        those that another task adds at the same time.
    type: bool
    default: true
    version_added: "0.17.0"
  remove_labels:
    description: The keys of labels to remove. The VM need not have them.
    type: list
    elements: str
    version_added: "0.17.0"
  user:
    description:
      - Name for the image's default user, which gets O(ssh_keys) and O(password). If omitted, the
        image chooses the name, such as C(debian).
      - The name is part of the user data. See O(ssh_keys).
    type: str
    version_added: "0.14.0"
  ssh_keys:
    description:
      - Public SSH keys to authorize for the image's default user. Each item is the text of one or
        more keys, or the path of a key file on the controller.
      - This option, O(password), O(packages) and O(user_data) are combined into the VM's user data,
        which cloud-init applies at the first boot. A task that sets any of these options replaces
        the VM's entire user data.
      - A guest that has booted gets changed keys and a changed password through its guest agent.
        Keys that were added inside the guest stay. If the guest is stopped or has no agent, the
        change stays pending, and a task that waits fails. See O(first_boot_only).
      - Lists are merged with the lists in O(user_data). For single values, O(user_data) takes
        precedence.
    type: list
    elements: str
    version_added: "0.9.0"
  password:
    description:
      - Password of the image's default user, in plain text or hashed with C(openssl passwd -6). The
        password is hashed on the controller, and is neither logged nor returned.
      - The password is intended for the console. Whether SSH accepts passwords depends on the image
        and on C(ssh_pwauth) in O(user_data).
    type: str
    version_added: "0.9.0"
  packages:
    description:
      - Packages that cloud-init installs at the first boot. See O(ssh_keys).
    type: list
    elements: str
    version_added: "0.9.0"
  first_boot_only:
    description:
      - Store changed user data for the next first boot only, such as after a rebuild. A guest that
        has booted keeps its SSH keys and password, and needs no guest agent.
    type: bool
    default: false
    version_added: "0.20.0"
  disks:
    description:
      - The complete list of volumes to attach as additional disks. Volumes that are not listed are
        detached but not deleted. An empty list detaches all volumes. Volumes are attached and
        detached while the guest runs. Detaching requires that the guest releases the volume.
      - With O(wait) the task waits until detached volumes are free, and warns if the guest still
        holds one after O(wait_timeout). Use O(wait_for=detached) to fail instead.
      - In the guest, a volume appears as C(/dev/disk/by-id/virtio-NAME), where NAME is the first 20
        characters of the volume's name.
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
          - Size in MiB or with a unit, such as V(10GiB). Required to create a volume that does not
            exist yet. An existing volume grows to this size.
        type: str
        aliases: [size_mib]
      bus:
        description:
          - Bus of this volume. If omitted, the volume is on the bus of the root disk. Changes take
            effect at the next start.
        type: str
        choices: [virtio, sata, scsi]
        version_added: 0.14.0
      read_only:
        description: Attach the volume read-only. Changes take effect at the next start.
        type: bool
        default: false
      pool:
        description:
          - Storage pool of this volume, or V(default) for the data directory. An existing volume moves to this pool.
          - If omitted, a new volume is in the pool of the root disk, and an existing volume stays where it is.
        type: str
        version_added: 0.20.0
      backup:
        description:
          - Whether backups include the data of this volume. If not, a restore in place leaves the volume
            unchanged, and any other restore creates it blank.
        type: bool
        default: true
        version_added: 0.20.0
      replicate:
        description:
          - Whether replicas include the data of this volume. If not, a failover creates the volume blank.
        type: bool
        default: true
        version_added: 0.20.0
      rate_limit:
        description:
          - Limit for the data that the guest reads and writes per second on this volume, in MiB or with a unit,
            such as V(100MiB). It is taken out of the disk rate limit of the VM. Changes take effect immediately.
        type: str
        aliases: [limit_mib_per_second]
        version_added: 0.20.0
      iops_limit:
        description:
          - Limit for the read and write operations per second on this volume. It is taken out of the IOPS limit
            of the VM. Changes take effect immediately.
        type: int
        aliases: [limit_iops]
        version_added: 0.20.0
  placement:
    description:
      - Affinity, anti-affinity and node label rules. The value replaces all existing rules of the
        VM, and the task warns if it removes a rule by omitting it. Changing the rules does not migrate any VM.
      - A group is a name that VMs of the same tenant share.
    type: dict
    version_added: "0.8.0"
    suboptions:
      apart:
        description: Anti-affinity groups. VMs in the same group must be on different nodes.
        type: list
        elements: str
      together:
        description: Affinity groups. VMs in the same group must be on the same node.
        type: list
        elements: str
      prefer_apart:
        description: Like O(placement.apart), but a preference instead of a requirement.
        type: list
        elements: str
      prefer_together:
        description: Like O(placement.together), but a preference instead of a requirement.
        type: list
        elements: str
      node_labels:
        description: Labels that the node must have.
        type: dict
  protect:
    description:
      - Replicate the VM's disks to other nodes, so that the VM can fail over if its node is lost.
        Replicas are placed in other zones if possible.
      - Replication can be changed while the VM runs. The task does not wait for the first replica.
        C(status.protection) in RV(vm) shows the progress.
      - An omitted suboption keeps its value. For a VM without replicas, the defaults are one replica
        and an interval of one minute.
    type: dict
    version_added: "0.10.0"
    suboptions:
      copies:
        description: Number of replicas, at most V(3). V(0) removes all replicas.
        type: int
      every:
        description: >-
          Replication interval, such as V(30s) or V(5m). A failover can lose the writes of this
          interval (RPO).
        type: str
        aliases: [every_seconds]
  on_image_change:
    description:
      - What to do if the VM exists with another image than O(image).
      - V(rebuild) applies the other options, shuts the guest down, gives the VM a new root disk, and starts a
        VM that was running. The VM keeps its identity, addresses, volumes and backups. The former root disk
        becomes an old disk, to which M(blixard.core.blixard_vm_recover) can return the VM.
      - Only an image with a version causes a rebuild. A VM with snapshots, with deletion protection, or with its
        root disk in a shared pool is refused before any option is applied. That check considers the task's O(disk).
        A change of O(pool) or O(deletion_protection) needs a separate task.
    type: str
    choices: [fail, rebuild]
    default: fail
    version_added: "0.18.0"
  force:
    description:
      - Power off without a graceful shutdown. Applies to O(state=stopped), O(state=restarted) and
        O(state=absent).
    type: bool
    default: false
  data_lost:
    description:
      - Turn replication off even if a replica is the best reachable copy of the VM, because the VM's
        own disks are lost, damaged or unreachable.
    type: bool
    default: false
    version_added: "0.17.0"
  allow_unprotected:
    description:
      - Turn O(ha) on even if the VM cannot fail over, for lack of room or of a safe pool.
    type: bool
    default: false
    version_added: "0.20.0"
  stop_timeout:
    description: >-
      Seconds after which a guest that has not shut down is powered off. Without this option, the
      guest gets the time that its node sets. V(stopped) and V(restarted) then fail and leave the
      guest running, and V(absent) powers it off.
    type: int
  wait:
    description:
      - Wait until the VM has reached O(state) and meets all conditions in O(wait_for).
      - The task also waits until the node has applied its changes, and fails if the node cannot.
        The next run then tries again. A change that has to wait causes a warning.
    type: bool
    default: true
  wait_timeout:
    description: Seconds to wait before the task fails.
    type: float
    default: 300.0
  wait_for:
    description:
      - Conditions to wait for in addition to O(state). V(address) means that the VM has an IP
        address. V(console) requires O(wait_for_console). V(defined) means that the node has created
        the domain. V(agent) means that qemu-guest-agent is connected.
      - V(detached) means that the guest has released all volumes removed from O(disks).
      - V(updated) means that the node has applied each change that does not have to wait.
        V(disks_moved) means that all disks are in their requested pools. V(applied) means that no
        change is pending, not even for a restart or an unreachable node.
      - V(copied) means that no live restore or live import is in progress.
      - V(cloud_init) means that cloud-init has finished in the guest's current boot. The task fails with
        cloud-init's errors, such as a failed C(runcmd). The condition needs no guest agent, but the
        permission to read the console.
    type: list
    elements: str
    choices: [running, stopped, defined, absent, address, console, paused, agent, detached, updated, disks_moved,
              applied, copied, cloud_init]
  wait_for_console:
    description:
      - Literal text to wait for on the serial console since the VM's last start.
    type: str
  node:
    description:
      - The VM's home node. A new VM is created on this node, and an existing VM is migrated to it.
        The VM returns to its home node after a drain. The image is transferred to the node if
        necessary.
      - The VM stays on its current node while the home node is cordoned or unreachable, or while
        another operation is migrating the VM. The task then reports C(ok), and RV(away) gives the
        reason.
      - The task waits up to O(wait_timeout) for the migration, which continues after a timeout. Raise
        that option for a large VM, or use M(blixard.core.blixard_vm_migrate).
      - V(*) clears the home node. If this option is omitted, the home node is not changed and a new
        VM is placed automatically.
    type: str
    version_added: "0.5.0"
  clone_of:
    description:
      - Name of a VM to clone. If O(name) does not exist, it is created with the hardware of the
        source VM, copies of its disks and a new identity. Other options override the source's
        settings, but cannot select another image or a smaller disk.
      - The clone inherits no labels, placement groups, replicas, high availability or autostart
        settings. It inherits the user data only from a source that has never been started.
      - A running source keeps running, and its disks are copied as of a single point in time. A
        stopped source cannot start until the copy is complete. Increase O(wait_timeout) for large
        disks.
      - The clone starts on a node that O(placement) allows. On a shared pool, clones spread like new
        VMs. Other clones stay on the source's node if they may.
      - Volumes are named after the clone. For the clone V(web2) of V(web1), the volume V(data) is
        copied to V(data-web2), and V(web1-data) to V(web2-data). With O(disks), only the listed
        copies are created.
      - This option is ignored if O(name) exists, and with O(state=absent).
    type: str
    version_added: "0.2.0"
  from_snapshot:
    description: Clone the disks from this snapshot of O(clone_of).
    type: str
    version_added: "0.9.0"
  new_name:
    description:
      - Rename the VM O(name). If only a VM with the new name exists, it is treated as already
        renamed, and the other options apply to it. If both VMs exist, the task fails.
      - A running guest is not interrupted and keeps its host name.
    type: str
    version_added: "0.2.0"
  new_tenant:
    description:
      - Transfer the VM O(name) to this tenant, together with its volumes and the images of its
        current tenant that no other VM needs. Nothing changes if the VM already belongs to this
        tenant.
      - The caller must be authorized for both tenants. A running guest is not interrupted.
    type: str
    version_added: "0.7.0"
  backups_from:
    description:
      - Give the backups and old disks that this tenant has of the VM to the VM's tenant. Use this
        option together with O(new_tenant), or after the transfer. Without it, they stay with the
        former tenant.
      - The caller must be authorized for both tenants.
    type: str
    version_added: "0.18.0"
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
  - blixard.core.vm_settings
author:
  - Blixard contributors (!UNKNOWN)
seealso:
  - module: blixard.core.blixard_vm_info
  - module: blixard.core.blixard_vm_migrate
  - module: blixard.core.blixard_image
  - module: blixard.core.blixard_volume
"""

EXAMPLES = r"""
- name: Create a VM that SSH can reach from its host, and wait until the first boot has finished
  blixard.core.blixard_vm:
    name: web1
    state: started
    image: debian:13
    nics: [{network: nat}]  # the default network, user, accepts no connections
    ssh_keys: [~/.ssh/id_ed25519.pub]
    labels:
      tier: web
    wait_for: [cloud_init, address]
  register: web1

- name: Show how to log in
  ansible.builtin.debug:
    msg: ssh debian@{{ web1.vm.status.addresses | first }}
  when: not ansible_check_mode

- name: Create a VM with a static address on a bridge to the LAN, and with user data
  blixard.core.blixard_vm:
    name: web2
    state: started
    image: debian:13
    nics:
      - network: lan
        address: 192.0.2.21/24
        gateway: 192.0.2.1
    dns_servers: [192.0.2.53]
    ssh_keys: [~/.ssh/id_ed25519.pub]
    packages: [nginx]
    user_data:
      timezone: Europe/Berlin

- name: Give the VM a new root disk from another image
  blixard.core.blixard_vm:
    name: web2
    image: golden:2
    on_image_change: rebuild

- name: Install Windows 11 on an empty disk, with a second disc that has drivers
  blixard.core.blixard_vm:
    name: win1
    disk: 64GiB
    os: windows-11
    cdrom: windows-11:24h2
    drivers: virtio-win
    state: started

- name: Create a VM with UEFI, a display, and headroom for CPU and memory hot-plug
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

- name: Add CPUs and memory while the VM runs
  blixard.core.blixard_vm:
    name: desk1
    vcpus: 4
    memory: 3GiB

- name: Increase the memory of web1 at its next start
  blixard.core.blixard_vm:
    name: web1
    memory: 2GiB
  register: web1

- name: Restart the VM if required
  blixard.core.blixard_vm:
    name: web1
    state: restarted
  when: web1.reboot_required

- name: Grow the root disk while the VM runs
  blixard.core.blixard_vm:
    name: web1
    disk: 20GiB

- name: Connect the running VM to the NAT network and to a bridge
  blixard.core.blixard_vm:
    name: web1
    nics:
      - network: nat
        address: 192.168.147.10
      - network: lan
        mac: "52:54:00:12:34:56"
    wait_for: [address]

- name: Attach a new volume and insert a CD-ROM while the VM runs
  blixard.core.blixard_vm:
    name: web1
    disks:
      - volume: data
        size: 10GiB
    cdrom: drivers:1

- name: Start the database 30 seconds before other VMs when the host boots
  blixard.core.blixard_vm:
    name: db1
    autostart: always
    autostart_order: 1
    autostart_delay: 30

- name: Detach the volume and stop the VM
  blixard.core.blixard_vm:
    name: web1
    disks: []
    state: stopped

- name: Clone a VM
  blixard.core.blixard_vm:
    name: web3
    clone_of: web1
    memory: 512MiB
    state: started

- name: Replicate the VM to another node every minute
  blixard.core.blixard_vm:
    name: web3
    protect: {copies: 1, every: 1m}

- name: Add one label and remove another
  blixard.core.blixard_vm:
    name: web3
    labels: {owner: shop}
    purge_labels: false
    remove_labels: [trial]

- name: Rename the VM
  blixard.core.blixard_vm:
    name: web3
    new_name: shop

- name: Transfer the VM to another tenant
  blixard.core.blixard_vm:
    name: shop
    new_tenant: acme

- name: Delete a VM even if it is running
  blixard.core.blixard_vm:
    name: web1
    state: absent
    force: true
"""

RETURN = r"""
vm:
  description:
    - The VM after the task, as returned by the API. Null if the VM is absent.
    - In check mode, an existing VM is shown unchanged, and a new VM is shown as planned, with an
      empty C(uuid) and no addresses. If the image does not exist yet, C(spec) contains only the
      values that the task sets, and the other values are null or empty.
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
      ha: restart
      max_loss_seconds: 0
      on_crash: restart
      image_streaming: inherit
      disk_limit_mib_per_second: 100
      disk_limit_iops: 0
      network_limit_mbit_per_second: 0
      security_groups: []
      dns_servers: []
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
      ha: {state: protected, armed: true, target: demo2, loss_seconds: 12, max_loss_seconds: 150, message: ""}
      crash_restarts: 0
      root_disk_lost: false
      lost_volumes: []
      lost_firmware_state: []
      unexamined: false
      rolled_back: false
      devices: []
      backup: {last: null, scheduled: true, schedules: [nightly]}
      streaming: false
      live_copy: null
    node: demo1
    power: running
    image: "tiny-debian:1"
    image_sha256: 4be1c0ffee0000000000000000000000000000000000000000000000000000ff
    user_data_sha256: ""
    revision: 3
    created_at_ms: 1790000000000
actions:
  description: The actions that the cluster performs, or would perform in check mode, in order.
  returned: success
  type: list
  elements: str
  sample: [create, start]
node:
  description: The node that hosts the VM. Empty if there is none.
  returned: success
  type: str
  sample: demo1
nodes:
  description: The placement decision for each node. Only in check mode, for a VM that does not exist.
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
  description: Why the VM cannot currently migrate to O(node). Empty if nothing prevents it.
  returned: success
  type: str
  sample: node1 is drained (rolling migration)
reboot_required:
  description: Whether the running guest lacks stored settings until its next start, also from earlier tasks.
  returned: success
  type: bool
restart_fields:
  description: The settings that cause RV(reboot_required), as far as they are known.
  returned: success
  type: list
  elements: str
  sample: [vcpus]
  version_added: "0.20.0"
old_disk:
  description: ID of the old disk that keeps the former root disk. Empty in check mode.
  returned: after a rebuild
  type: str
  sample: 5f3a9c01
  version_added: "0.18.0"
console_line:
  description: The console line that contained O(wait_for_console), without control characters.
  returned: success
  type: str
  sample: READY
waited:
  description: Seconds that the cluster waited for the VM.
  returned: success
  type: float
  sample: 3.4
diff:
  description: The VM's desired state before and after the task, as YAML.
  returned: success
  type: dict
msg:
  description: A short summary.
  returned: always
  type: str
  sample: web1 started on demo1 in 0.6 s
error:
  description: Details of the error.
  returned: failure
  type: dict
  contains:
    code:
      description: Error code of the API.
      type: str
      sample: invalid_argument
    message:
      description: Human-readable error message. The wording can change between versions.
      type: str
      sample: "0 is too small: at least 1"
    field:
      description: The request field or option that caused the error.
      type: str
      sample: spec.vcpus
    reason:
      description:
        - Machine-readable cause of the error, such as V(not_ready), V(node_full) or V(fencing_required).
          Use this value in conditions instead of matching the message.
        - The meaning of a value never changes. Later versions add values.
      returned: when the daemon reports a reason
      type: str
      version_added: 0.11.0
    retry_after:
      description: Seconds to wait before a retry, if the API provides a value.
      type: float
    endpoint:
      description: The endpoint that returned the error. Empty if no endpoint was called.
      type: str
      sample: unix:///run/blixard/api.sock
"""

from ansible.module_utils.basic import AnsibleModule

from ansible_collections.blixard.core.plugins.module_utils._argspec import VM
from ansible_collections.blixard.core.plugins.module_utils._module import run_and_exit
from ansible_collections.blixard.core.plugins.module_utils._vm import ensure


def main():
    module = AnsibleModule(supports_check_mode=True, **VM)
    run_and_exit(module, ensure, module.check_mode)


if __name__ == "__main__":
    main()
