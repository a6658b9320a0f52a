---
- name: Exercise blixard_policy
  module_defaults:
    group/blixard.core.all: "{{ blixard_connection }}"
  block:
    - name: Plan to set a policy
      blixard.core.blixard_policy: &wanted
        name: "itest-{{ nonce }}"
        text: |
          forbid (principal, action == Action::"VmService/ExecInVm", resource)
          when { resource.tenant == "itest" };
      check_mode: true
      register: planned

    - name: Set a policy
      blixard.core.blixard_policy: *wanted
      register: done

    - name: Repeat it as a module
      blixard.core.blixard_policy:
        <<: *wanted
        transport: target
      register: again

    - name: It was set once
      ansible.builtin.assert:
        that:
          - planned is changed
          - done is changed
          - again is not changed
          - planned.diff.after == again.policy.text

  always:
    - name: Remove it
      blixard.core.policy: # noqa: fqcn[canonical]
        name: "itest-{{ nonce }}"
        state: absent
