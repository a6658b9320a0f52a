---
# The questions for each playbook in awx/playbooks.
# AWX submits a default as if the user had entered it. A question that sets a property of an existing VM or node
# therefore has no default.
awx_surveys:
  create_vm:
    - variable: vm_name
      question_name: Name
      question_description: If a VM of this name exists, only the settings that you enter are changed.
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
      question_description: With a unit, such as 512MiB or 4GiB. If empty, a new VM gets the cluster's default.
      type: text
      required: false
      default: ""
      min: 0
      max: 255
    - variable: vm_disk
      question_name: Disk
      question_description: Such as 20GiB. If empty, a new VM gets the size of the image.
      type: text
      required: false
      default: ""
      min: 0
      max: 255
    - variable: vm_network
      question_name: Network
      question_description: If empty, a new VM gets the default network.
      type: text
      required: false
      default: ""
      min: 0
      max: 255
    - variable: vm_node
      question_name: Node
      question_description: If empty, the cluster chooses a node for a new VM.
      type: text
      required: false
      default: ""
      min: 0
      max: 255
    - variable: vm_ssh_keys
      question_name: SSH public keys
      question_description: One per line, for the image's default user.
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
      question_description: A node downloads it. Leave empty if the cluster has the image.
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
      question_description: Which nodes get a copy. Names or labels (zone=b) separated by commas, or all.
      type: text
      required: false
      default: all
      min: 0
      max: 2048

  # A schedule may start this one, so no answer is required.
  backup:
    - variable: backup_vm
      question_name: VM
      question_description: The name of one VM. Leave this and the labels empty for all VMs.
      type: text
      required: false
      default: ""
      min: 0
      max: 63
    - variable: backup_labels
      question_name: Labels
      question_description: The VMs that have these, such as tier=db,stage=prod.
      type: text
      required: false
      default: ""
      min: 0
      max: 2048
    - variable: backup_store
      question_name: Store
      question_description: Leave empty where there is only one.
      type: text
      required: false
      default: ""
      min: 0
      max: 63
    - variable: backup_max_age
      question_name: New enough
      question_description: A VM with a backup this new gets no other. With 0, each gets one.
      type: text
      required: false
      default: 1h
      min: 0
      max: 63
    - variable: backup_verify
      question_name: Verify
      question_description: Read the backups once more.
      type: multiplechoice
      required: false
      default: "no"
      choices: ["no", "yes"]

  restore:
    - variable: restore_vm
      question_name: VM
      question_description: The name that it had when it was backed up.
      type: text
      required: true
      default: ""
      min: 1
      max: 63
    - variable: restore_backup
      question_name: Backup
      question_description: Its id. Leave empty for the newest.
      type: text
      required: false
      default: ""
      min: 0
      max: 63
    - variable: restore_store
      question_name: Store
      question_description: Leave empty where there is only one.
      type: text
      required: false
      default: ""
      min: 0
      max: 63
    - variable: restore_new_name
      question_name: New name
      question_description: Leave empty for the name that it had.
      type: text
      required: false
      default: ""
      min: 0
      max: 63
    - variable: restore_replace
      question_name: Replace
      question_description: A VM that has the name is stopped, and loses what it has written since the backup.
      type: multiplechoice
      required: false
      default: "no"
      choices: ["no", "yes"]
    - variable: restore_keep_identity
      question_name: Keep the identity
      question_description: A VM that is gone gets its UUID and its addresses back.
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
      question_description: Its name in the cluster.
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
      question_name: VMs that cannot move
      question_description: Refuse to start, shut them down until the node is back, or leave them on the node.
      type: multiplechoice
      required: false
      default: refuse
      choices: [refuse, shut_down, leave]

  activate_node:
    - *node
    - &return
      variable: blixard_return
      question_name: VMs that move back
      question_description: Those that were put on the node by name, all that left it, or none.
      type: multiplechoice
      required: false
      default: pinned
      choices: [pinned, all, none]

  # A schedule starts this one, so no answer may be required.
  rolling_migration:
    - variable: blixard_at_once
      question_name: Hosts at a time
      question_description: The cluster keeps its majority whatever you enter.
      type: integer
      required: false
      default: 1
      min: 1
      max: 100
    - *unmovable
    - *return
