---
- name: Ask the daemon for the node's name
  ansible.builtin.command:
    argv: [blixard, cert, show, --quiet]
  environment: "{{ blixard_host_environment }}"
  register: blixard_named
  changed_when: false
  failed_when: false
  check_mode: false
  ignore_unreachable: true
  when: not (blixard_settings | default({})).node.name | default('')

- name: Get the node's status from its daemon
  blixard.core.blixard_node_info:
    include_witness: true
    name: "{{ blixard_member }}"
  environment: "{{ blixard_host_environment }}"
  register: blixard_own
  failed_when: false
  ignore_unreachable: true

# Query only one host, because querying every host about all nodes does not scale to large clusters.
- name: Get the status of all nodes
  blixard.core.blixard_node_info:
    include_witness: true
  environment: "{{ blixard_host_environment }}"
  delegate_to: "{{ blixard_answering | first | default(inventory_hostname) }}"
  run_once: true
  register: blixard_cluster
  failed_when: false
  ignore_unreachable: true
