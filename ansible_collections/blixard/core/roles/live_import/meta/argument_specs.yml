---
argument_specs:
  main:
    short_description: Move a VM from a libvirt or Proxmox host, with the downtime of one reboot
    version_added: 0.17.0
    author: Blixard contributors (!UNKNOWN)
    description:
      - Runs on the node that gets the VM. Shuts the source VM down, locks it, and starts it on the node
        while its disks are copied over SSH.
      - Check mode makes all checks with a temporary key, and leaves the source VM running.
    options:
      blixard_import_host:
        description: >-
          Required. The source host's name in the inventory.
        type: str
        required: true
      blixard_import_vm:
        description: >-
          Required. The libvirt domain's name, or the Proxmox VM's ID.
        type: raw
        required: true
      blixard_import_name:
        description: >-
          Required. The name of the new VM.
        type: str
        required: true
      blixard_import_networks:
        description: >-
          One network for all interfaces, or one for each. The default is the network with the same VLANs, or
          else C(user).
        type: list
        elements: str
        default: []
      blixard_import_pool:
        description: >-
          A local storage pool for the disks.
        type: str
        default: ""
      blixard_import_tenant:
        description: >-
          The tenant of the new VM.
        type: str
        default: ""
      blixard_import_address:
        description: >-
          The address at which the node reaches the source host. The default is its C(ansible_host).
        type: str
        default: ""
      blixard_import_port:
        description: >-
          The source host's SSH port. V(0) means its C(ansible_port), or else 22.
        type: int
        default: 0
      blixard_import_user:
        description: >-
          The user as whom the node logs in. The default is the source host's C(ansible_user), or else root.
          Another user than root needs sudo without a password.
        type: str
        default: ""
      blixard_import_shutdown_seconds:
        description: >-
          The time for the source VM to shut down. It is never powered off.
        type: int
        default: 300
      blixard_import_start_seconds:
        description: >-
          The time for the new VM to start.
        type: int
        default: 300
      blixard_import_wait_for:
        description: >-
          Further conditions that the new VM must meet within that time: C(agent) or C(address). If it
          does not, its writes are discarded, and the source VM starts again. C(auto) means both if the source
          VM's guest agent reports an address, and otherwise neither.
        type: list
        elements: str
        default: [auto]
      blixard_import_wait_for_copy:
        description: >-
          Waits for the end of the copy, and then revokes the node's key. With V(false), run the playbook again
          later.
        type: bool
        default: true
