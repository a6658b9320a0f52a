---
- name: Get the node's status from its daemon
  blixard.core.blixard_node_info:
    include_witness: true
    name: "{{ blixard_member }}"
  register: blixard_own
  failed_when: false
  ignore_unreachable: true

# Query only one host, because querying every host about all nodes does not scale to large clusters.
- name: Get the status of all nodes
  blixard.core.blixard_node_info:
    include_witness: true
  delegate_to: "{{ blixard_answering | first | default(inventory_hostname) }}"
  run_once: true
  register: blixard_cluster
  failed_when: false
  ignore_unreachable: true
