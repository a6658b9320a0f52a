---
- name: Exercise blixard_pool
  module_defaults:
    group/blixard.core.all: "{{ blixard_connection }}"
  block:
    - name: Plan a pool
      blixard.core.blixard_pool: &wanted
        name: "itest-{{ nonce }}"
        path: /mnt/itest
      check_mode: true
      register: planned

    - name: Create the pool
      blixard.core.blixard_pool: *wanted
      register: done

    - name: Repeat it as a module
      blixard.core.blixard_pool:
        <<: *wanted
        transport: target
      register: again

    - name: The pool was created once
      ansible.builtin.assert:
        that:
          - planned is changed
          - done is changed
          - again is not changed
          - planned.diff == done.diff
          - again.pool.spec.path == "/mnt/itest"

  always:
    - name: Remove the pool
      blixard.core.pool: # noqa: fqcn[canonical]
        name: "itest-{{ nonce }}"
        state: absent
