---
- name: Create the job templates
  awx.awx.job_template:
    name: "{{ awx_prefix }}: {{ item.name }}"
    description: "{{ item.description }}"
    organization: "{{ awx_organization }}"
    project: "{{ awx_prefix }}"
    playbook: awx/playbooks/{{ item.playbook }}.yml
    execution_environment: "{{ awx_prefix if awx_image else omit }}"
    inventory: "{{ awx_prefix }} {{ 'nodes' if on_nodes else 'API' }}"
    # On a node, tasks use its Unix socket and need no token.
    credentials: ["{{ awx_prefix }} {{ 'SSH' if on_nodes else 'API' }}"]
    allow_simultaneous: "{{ not on_nodes }}"
    ask_limit_on_launch: "{{ on_nodes }}"
    ask_job_type_on_launch: true
    diff_mode: true
    ask_diff_mode_on_launch: true
    survey_enabled: true
    survey_spec:
      name: ""
      description: ""
      spec: "{{ awx_surveys[item.playbook] }}"
  vars:
    on_nodes: "{{ item.on_nodes | default(false) }}"
  loop:
    - name: Create a VM
      description: Creates or changes a VM, and starts it
      playbook: create_vm
    - name: Share an image
      description: Downloads an image and copies it to nodes
      playbook: share_image
    - name: Back up VMs
      description: Backs up the VMs that have no recent backup, without stopping them
      playbook: backup
    - name: Restore a VM
      description: Restores a backup as a new VM or in place
      playbook: restore
    - name: Drain a node
      description: Live-migrates the running VMs of a node to other nodes
      playbook: drain_node
    - name: Activate a node
      description: Returns a drained node to service
      playbook: activate_node
    - name: Acquire the maintenance lock
      description: Keeps other maintenance out during the later jobs of a workflow
      playbook: acquire_lock
    - name: Release the maintenance lock
      description: Releases the lock of a workflow, or of the named owner
      playbook: release_lock
    - name: Check high availability
      description: Fails if a VM with high availability would not survive the loss of a host
      playbook: check_ha
    - name: Rolling migration
      description: Upgrades and reboots the hosts in sequence while their VMs keep running
      playbook: rolling_migration
      on_nodes: true
    - name: Verify the cluster
      description: Tests the hosts, networks, pools and backup stores with temporary guests
      playbook: verify
      on_nodes: true
    - name: Recover
      description: Examines the hosts after a failure, and carries out a confirmed plan
      playbook: recover
      on_nodes: true
  loop_control:
    label: "{{ item.name }}"
  register: awx_job_templates
  when: not awx_pending
