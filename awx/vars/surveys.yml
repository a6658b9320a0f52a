---
# The questions for each playbook in awx/playbooks.
# AWX submits a default as if the user had entered it. A question that sets a property of an existing VM or node
# therefore has no default.
awx_surveys:
  create_vm:
    - variable: vm_name
      question_name: Name
      question_description: >-
        If a VM of this name exists, only the settings that you enter are changed. A stopped VM stays stopped.
      type: text
      required: true
      default: ""
      min: 1
      max: 63
    - variable: vm_image
      question_name: Image
      question_description: NAME or NAME:VERSION. Required for a new VM.
      type: text
      required: false
      default: ""
      min: 0
      max: 255
    - variable: vm_vcpus
      question_name: CPUs
      question_description: Number of virtual CPUs. If empty, a new VM gets the cluster's default.
      type: integer
      required: false
      default: ""
      min: 1
      max: 255
    - variable: vm_memory
      question_name: Memory
      question_description: >-
        Such as 4GiB. A number without a unit means MiB. If empty, a new VM gets the cluster's default.
      type: text
      required: false
      default: ""
      min: 0
      max: 255
    - variable: vm_disk
      question_name: Disk
      question_description: >-
        Such as 20GiB. A number without a unit means MiB. If empty, a new VM gets the size of the image.
      type: text
      required: false
      default: ""
      min: 0
      max: 255
    - variable: vm_network
      question_name: Network
      question_description: >-
        If empty, a new VM gets the default network. The only interface of an existing VM moves to this network.
        The interfaces of a VM that has several are never changed.
      type: text
      required: false
      default: ""
      min: 0
      max: 255
    - variable: vm_address
      question_name: Static address
      question_description: >-
        With its prefix length, such as 192.0.2.21/24. Needs the network. If empty, a new VM uses DHCP.
      type: text
      required: false
      default: ""
      min: 0
      max: 255
    - variable: vm_gateway
      question_name: Gateway
      question_description: >-
        The default gateway for the static address. If empty, an existing VM keeps its gateway within the same subnet.
      type: text
      required: false
      default: ""
      min: 0
      max: 255
    - variable: vm_dns_servers
      question_name: DNS servers
      question_description: >-
        Separated by commas. A VM with a static address gets none from DHCP.
      type: text
      required: false
      default: ""
      min: 0
      max: 255
    - variable: vm_labels
      question_name: Labels
      question_description: >-
        Such as tier=web,backup=daily. An existing VM keeps its other labels.
      type: text
      required: false
      default: ""
      min: 0
      max: 255
    - variable: vm_tenant
      question_name: Tenant
      question_description: >-
        If empty, a new VM belongs to the token's tenant, or to default.
      type: text
      required: false
      default: ""
      min: 0
      max: 255
    - variable: vm_node
      question_name: Node
      question_description: If empty, the cluster chooses a node for a new VM. An existing VM migrates to this node.
      type: text
      required: false
      default: ""
      min: 0
      max: 255
    - variable: vm_ssh_keys
      question_name: SSH public keys
      question_description: >-
        One per line, for the image's default user. The job fails if the VM exists with other user-data.
      type: textarea
      required: false
      default: ""
      min: 0
      max: 16384

  share_image:
    - variable: image_name
      question_name: Name
      question_description: Such as debian.
      type: text
      required: true
      default: ""
      min: 1
      max: 255
    - variable: image_version
      question_name: Version
      question_description: The content of a version never changes.
      type: text
      required: true
      default: ""
      min: 1
      max: 255
    - variable: image_url
      question_name: URL
      question_description: >-
        URL that a node downloads the image from. Leave empty if the cluster already has the image.
      type: text
      required: false
      default: ""
      min: 0
      max: 2048
    - variable: image_sha256
      question_name: SHA-256
      question_description: Checksum of the file. Required for an http:// URL.
      type: text
      required: false
      default: ""
      min: 0
      max: 64
    - variable: image_nodes
      question_name: Nodes
      question_description: >-
        The nodes that get a replica. Enter names or labels (zone=b) separated by commas, or all.
      type: text
      required: false
      default: all
      min: 0
      max: 2048

  # A schedule may start this playbook, so no answer is required.
  backup:
    - variable: backup_vm
      question_name: VM
      question_description: >-
        The name of one VM. To back up all VMs, leave both this field and the labels empty.
      type: text
      required: false
      default: ""
      min: 0
      max: 63
    - variable: backup_labels
      question_name: Labels
      question_description: >-
        Back up the VMs that have these labels, such as tier=db,stage=prod. The job fails if no VM has them.
      type: text
      required: false
      default: ""
      min: 0
      max: 2048
    - variable: backup_store
      question_name: Store
      question_description: Name of the backup store. Leave empty if there is only one store.
      type: text
      required: false
      default: ""
      min: 0
      max: 63
    - variable: backup_max_age
      question_name: Maximum backup age
      question_description: >-
        Skip VMs that have a backup at most this old, such as 24h. A number without a unit means seconds.
        Enter 0 to back up every VM.
      type: text
      required: false
      default: 1h
      min: 0
      max: 63
    - variable: backup_verify
      question_name: Verify
      question_description: Read the backups back to verify them.
      type: multiplechoice
      required: false
      default: "no"
      choices: ["no", "yes"]

  restore:
    - variable: restore_vm
      question_name: VM
      question_description: The name that the VM had when it was backed up.
      type: text
      required: true
      default: ""
      min: 1
      max: 63
    - variable: restore_backup
      question_name: Backup
      question_description: ID of the backup. Leave empty for the newest good backup.
      type: text
      required: false
      default: ""
      min: 0
      max: 63
    - variable: restore_store
      question_name: Store
      question_description: Name of the backup store. Leave empty if there is only one store.
      type: text
      required: false
      default: ""
      min: 0
      max: 63
    - variable: restore_new_name
      question_name: New name
      question_description: Leave empty to keep the original name. With Replace, the VM of this name is overwritten.
      type: text
      required: false
      default: ""
      min: 0
      max: 63
    - variable: restore_replace
      question_name: Replace
      question_description: >-
        Overwrite the VM that has the new name, even if it is unrelated to the backup. Without a new name,
        overwrite the original VM. The overwritten VM is stopped, and loses its current disks and hardware.
      type: multiplechoice
      required: false
      default: "no"
      choices: ["no", "yes"]
    - variable: restore_labels_from_backup
      question_name: Labels from the backup
      question_description: Otherwise a copy has no labels, and an overwritten VM keeps its own.
      type: multiplechoice
      required: false
      default: "no"
      choices: ["no", "yes"]
    - variable: restore_drop_labels
      question_name: Labels to drop
      question_description: Keys separated by commas, or * for all.
      type: text
      required: false
      default: ""
      min: 0
      max: 2048
    - variable: restore_keep_identity
      question_name: Keep the identity
      question_description: >-
        Keep the original UUID and addresses of another cluster's VM, or under a new name. A deleted VM of this
        cluster keeps them under its own name anyway.
      type: multiplechoice
      required: false
      default: "no"
      choices: ["no", "yes"]
    - variable: restore_new_identity
      question_name: New identity
      question_description: Create a copy with its own UUID and addresses, even under the name of a deleted VM.
      type: multiplechoice
      required: false
      default: "no"
      choices: ["no", "yes"]
    - variable: restore_start
      question_name: Start
      question_description: Start the VM once it is restored.
      type: multiplechoice
      required: false
      default: "yes"
      choices: ["no", "yes"]

  drain_node:
    - &node
      variable: node_name
      question_name: Node
      question_description: Name of the node in the cluster.
      type: text
      required: true
      default: ""
      min: 1
      max: 255
    - variable: node_reason
      question_name: Reason
      question_description: Shown in the list of nodes.
      type: text
      required: false
      default: ""
      min: 0
      max: 128
    - &unmovable
      variable: blixard_unmovable
      question_name: VMs that cannot migrate
      question_description: >-
        Refuse to start the drain, shut the VMs down until the node is back, or leave them on the
        node.
      type: multiplechoice
      required: false
      default: refuse
      choices: [refuse, shut_down, leave]
    - variable: node_lock
      question_name: Acquire the maintenance lock
      question_description: >-
        Checks that the quorum can spare the host, and keeps other maintenance out until the node is
        activated.
      type: multiplechoice
      required: false
      default: "yes"
      choices: ["yes", "no"]

  activate_node:
    - *node
    - &return
      variable: blixard_return
      question_name: VMs to migrate back
      question_description: >-
        The VMs that were explicitly placed on the node, all VMs that the drain migrated away, or
        none.
      type: multiplechoice
      required: false
      default: pinned
      choices: [pinned, all, none]

  acquire_lock:
    - variable: lock_reason
      question_name: Reason
      question_description: Shown to others who want to take a host down.
      type: text
      required: false
      default: ""
      min: 0
      max: 128

  release_lock:
    - variable: lock_owner
      question_name: Owner
      question_description: If empty, the owner from the workflow's job that has acquired the lock.
      type: text
      required: false
      default: ""
      min: 0
      max: 128

  check_ha:
    - variable: ha_without
      question_name: Lost node
      question_description: Simulate the loss of this node only. If empty, of each node in turn.
      type: text
      required: false
      default: ""
      min: 0
      max: 255

  # A schedule starts this playbook, so no answer may be required.
  rolling_migration:
    - variable: blixard_at_once
      question_name: Hosts at a time
      question_description: The cluster keeps its quorum regardless of this value.
      type: integer
      required: false
      default: 1
      min: 1
      max: 100
    - variable: blixard_canary
      question_name: Canary
      question_description: Test each updated host with small temporary guests, before VMs return to it.
      type: multiplechoice
      required: false
      default: "yes"
      choices: ["yes", "no"]
    - *unmovable
    - *return

  verify:
    - variable: blixard_verify_allow_emulation
      question_name: Accept emulation
      question_description: Report a host without KVM as a warning, instead of a failure.
      type: multiplechoice
      required: false
      default: "no"
      choices: ["no", "yes"]
    - variable: verify_fence_host
      question_name: Host to reset
      question_description: >-
        The fencing test resets this host, which must have no guests. Leave empty to omit the test.
      type: text
      required: false
      default: ""
      min: 0
      max: 255
    - variable: blixard_verify_cleanup_only
      question_name: Only clean up
      question_description: Remove what a cancelled job has left, and run no checks.
      type: multiplechoice
      required: false
      default: "no"
      choices: ["no", "yes"]

  recover:
    - variable: recover_lost_nodes
      question_name: Lost nodes
      question_description: The nodes whose hosts are powered off and stay off, separated by commas.
      type: text
      required: false
      default: ""
      min: 0
      max: 1024
    - variable: recover_replaced_drives
      question_name: Replaced drives
      question_description: The pools whose storage is new and empty, as NODE:POOL, separated by commas.
      type: text
      required: false
      default: ""
      min: 0
      max: 1024
    - variable: recover_confirm
      question_name: Plan ID
      question_description: The ID from a job of the type Check. Without it, the job only shows the plan.
      type: text
      required: false
      default: ""
      min: 0
      max: 63
