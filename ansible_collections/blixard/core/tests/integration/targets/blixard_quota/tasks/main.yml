---
- name: Exercise blixard_quota
  module_defaults:
    group/blixard.core.all: "{{ blixard_connection }}"
  block:
    - name: Plan to set a quota
      blixard.core.blixard_quota: &wanted
        tenant: "itest-{{ nonce }}"
        vms: 3
        memory: 2GiB
      check_mode: true
      register: planned

    - name: Set a quota
      blixard.core.blixard_quota: *wanted
      register: done

    - name: Repeat it as a module
      blixard.core.blixard_quota:
        <<: *wanted
        transport: target
      register: again

    - name: It was set once
      ansible.builtin.assert:
        that:
          - planned is changed
          - done is changed
          - again is not changed
          - planned.diff == done.diff
          - again.quota.limits.memory_mib == 2048

  always:
    - name: Remove it
      blixard.core.quota: # noqa: fqcn[canonical]
        tenant: "itest-{{ nonce }}"
        state: absent
