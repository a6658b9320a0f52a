---
- name: Exercise blixard_network_info
  module_defaults:
    group/blixard.core.all: "{{ blixard_connection }}"
  block:
    - name: Find one network, as a module
      blixard.core.blixard_network_info:
        name: user
        transport: target
      register: one

    - name: List those of an unknown node
      blixard.core.network_info: # noqa: fqcn[canonical]
        node: no-such-node
      register: nothing

    - name: Every node has network user
      ansible.builtin.assert:
        that:
          - one.networks | map(attribute='kind') | list == ['user']
          - one.networks[0].missing_on == []
          - nothing.networks == []
