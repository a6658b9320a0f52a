---
- name: Exercise blixard_network
  module_defaults:
    group/blixard.core.all: "{{ blixard_connection }}"
  block:
    - name: Plan a network
      blixard.core.blixard_network: &wanted
        name: "itest-{{ nonce }}"
        bridge: br0
        vlan: 20
      check_mode: true
      register: planned

    - name: Create the network
      blixard.core.blixard_network: *wanted
      register: done

    - name: Repeat it as a module
      blixard.core.blixard_network:
        <<: *wanted
        transport: target
      register: again

    - name: The network was created once
      ansible.builtin.assert:
        that:
          - planned is changed
          - done is changed
          - again is not changed
          - planned.diff == done.diff
          - again.network.spec.vlan == 20

  always:
    - name: Remove the network
      blixard.core.network: # noqa: fqcn[canonical]
        name: "itest-{{ nonce }}"
        state: absent
