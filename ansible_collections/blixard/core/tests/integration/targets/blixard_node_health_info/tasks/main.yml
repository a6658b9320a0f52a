---
- name: Exercise blixard_node_health_info
  module_defaults:
    group/blixard.core.all: "{{ blixard_connection }}"
  block:
    - name: List the nodes
      blixard.core.blixard_node_info:
      register: known

    - name: Read the health of a node
      blixard.core.blixard_node_health_info:
        name: "{{ known.nodes[0].name }}"
      register: found

    - name: The built-in network works
      ansible.builtin.assert:
        that:
          - found is not changed
          - found.health.components['network/user'] == ''
