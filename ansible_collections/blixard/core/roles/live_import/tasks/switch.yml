---
- name: Start the VM on the node instead of the source host
  block:
    - name: Shut the source VM down, and lock it
      ansible.builtin.command:
        argv: "{{ blixard_import_program + ['lock', blixard_import_shutdown_seconds | string] }}"
      delegate_to: "{{ blixard_import_host }}"
      register: blixard_import_locked
      changed_when: true

    - name: Begin the copy
      ansible.builtin.import_tasks: create.yml

    - name: Wait until the VM runs
      ansible.builtin.command:
        argv: >-
          {{ ['blixard', 'vm', 'wait', blixard_import_name, '--timeout', blixard_import_start_seconds ~ 's']
             + blixard_import_conditions | map('regex_replace', '^', '--for=') | list }}
      environment: "{{ blixard_settings | default({}) | blixard.core.host_environment }}"
      changed_when: false
  rescue:
    # If one of these tasks fails, the source VM stays locked, so that the guest never runs twice.
    - name: Remove the VM that this run has created
      when: blixard_import_created is changed and blixard_import_created.vm.uuid | default('') is truthy
      environment: "{{ blixard_settings | default({}) | blixard.core.host_environment }}"
      block:
        - name: Cancel the copy
          blixard.core.blixard_vm_live_copy:
            name: "{{ blixard_import_name }}"
            state: cancelled

        - name: Delete the VM, whose copy may have been complete
          blixard.core.blixard_vm:
            name: "{{ blixard_import_name }}"
            state: absent
            force: true

        - name: Delete the copied volumes
          blixard.core.blixard_volume:
            name: "{{ item }}"
            state: absent
          loop: "{{ blixard_import_created.vm.spec.disks | default([]) | map(attribute='volume') | list }}"

    - name: Confirm that the VM is gone, before the source VM is unlocked
      ansible.builtin.command:
        argv: [blixard, vm, wait, "{{ blixard_import_name }}", --for=absent, --timeout=30s]
      environment: "{{ blixard_settings | default({}) | blixard.core.host_environment }}"
      changed_when: false

    - name: Return to the source VM
      ansible.builtin.include_tasks: undo.yml

    - name: Report the failed import
      ansible.builtin.fail:
        msg: >-
          The import was undone, and {{ blixard_import_vm }} is back in its former state on {{ blixard_import_host }}:
          {{ ansible_failed_result.stderr | default(ansible_failed_result.msg, true) }}
