---
- name: Exercise blixard_operation_wait
  module_defaults:
    group/blixard.core.all: "{{ blixard_connection }}"
  block:
    - name: Wait for an operation that is only planned
      blixard.core.operation_wait: # noqa: fqcn[canonical]
        id: ""
      check_mode: true
      register: planned

    - name: Wait for an unknown one, as a module
      blixard.core.blixard_operation_wait:
        id: ffffffff
        transport: target
      ignore_errors: true
      register: unknown

    - name: Only the unknown one fails
      ansible.builtin.assert:
        that:
          - planned.operation is none
          - unknown.error.code == 'not_found'
