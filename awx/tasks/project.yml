---
- name: Register the execution environment
  awx.awx.execution_environment:
    name: "{{ awx_prefix }}"
    organization: "{{ awx_organization }}"
    image: "{{ awx_image }}"
    credential: "{{ awx_image_credential or omit }}"
  register: awx_environment
  when: awx_image is truthy

# AWX refuses a job template whose playbook it has not seen, so the project is synced on every run.
- name: Create and sync the project
  awx.awx.project:
    name: "{{ awx_prefix }}"
    organization: "{{ awx_organization }}"
    scm_type: git
    scm_url: "{{ awx_project_url }}"
    scm_branch: "{{ awx_project_branch }}"
    credential: "{{ awx_project_credential or omit }}"
    default_environment: "{{ awx_prefix if awx_image else omit }}"
    update_project: "{{ not ansible_check_mode }}"
  register: awx_project
  when: not awx_pending

- name: Create the inventories
  awx.awx.inventory:
    name: "{{ awx_prefix }} {{ item.name }}"
    description: "{{ item.description }}"
    organization: "{{ awx_organization }}"
    kind: "" # the module would send null, and then an update on every run
  loop:
    - { name: nodes, description: The hosts of the cluster }
    - { name: VMs, description: The VMs of the cluster }
    - { name: API, description: No hosts. For jobs that only call the API }
  loop_control:
    label: "{{ item.name }}"
  register: awx_inventories

- name: Create the inventory sources
  awx.awx.inventory_source:
    name: "{{ awx_prefix }} {{ item }}"
    inventory: "{{ awx_prefix }} {{ item }}"
    organization: "{{ awx_organization }}"
    source: scm
    source_project: "{{ awx_prefix }}"
    source_path: awx/inventories/{{ item | lower }}.blixard.yml
    # These become environment variables. The project's copy of the collection comes first, as in jobs.
    source_vars:
      ANSIBLE_COLLECTIONS_PATH: .:/usr/share/ansible/collections
    credential: "{{ awx_prefix }} API"
    execution_environment: "{{ awx_prefix if awx_image else omit }}"
    overwrite: true
    overwrite_vars: true
    update_on_launch: true
  loop: [nodes, VMs]
  when: not awx_pending
