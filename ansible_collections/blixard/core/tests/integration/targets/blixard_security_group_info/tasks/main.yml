---
- name: Exercise blixard_security_group_info
  module_defaults:
    group/blixard.core.all: "{{ blixard_connection }}"
  block:
    - name: Create a security group
      blixard.core.blixard_security_group:
        name: "itest-{{ nonce }}"

    - name: Find the security group
      blixard.core.blixard_security_group_info:
        name: "itest-{{ nonce }}"
      register: found

    - name: Repeat it as a module
      blixard.core.security_group_info: # noqa: fqcn[canonical]
        name: "itest-{{ nonce }}"
        transport: target
      register: again

    - name: Both ways find the security group
      ansible.builtin.assert:
        that:
          - found is not changed
          - found.groups | length == 1
          - again.groups == found.groups

  always:
    - name: Remove the security group
      blixard.core.blixard_security_group:
        name: "itest-{{ nonce }}"
        state: absent
