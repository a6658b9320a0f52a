---
- name: Exercise blixard_security_group
  module_defaults:
    group/blixard.core.all: "{{ blixard_connection }}"
  block:
    - name: Plan a security group
      blixard.core.blixard_security_group: &wanted
        name: "itest-{{ nonce }}"
        ingress:
          - {protocol: tcp, ports: "22"}
      check_mode: true
      register: planned

    - name: Create the security group
      blixard.core.blixard_security_group: *wanted
      register: done

    - name: Repeat it as a module
      blixard.core.blixard_security_group:
        <<: *wanted
        transport: target
      register: again

    - name: The security group was created once
      ansible.builtin.assert:
        that:
          - planned is changed
          - done is changed
          - again is not changed
          - planned.diff == done.diff

  always:
    - name: Remove the security group
      blixard.core.security_group: # noqa: fqcn[canonical]
        name: "itest-{{ nonce }}"
        state: absent
