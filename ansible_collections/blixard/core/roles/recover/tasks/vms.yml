---
# Runs on one member.
- name: Bring the VMs back
  environment: "{{ blixard_settings | default({}) | blixard.core.host_environment }}"
  block:
    - name: Wait until the members have caught up
      ansible.builtin.command:
        argv: [blixard, cluster, status, --output, json]
      register: blixard_recovery_cluster
      changed_when: false
      until: >-
        blixard_recovery_cluster.rc == 0 and (blixard_recovery_cluster.stdout | from_json).leader != ''
        and (blixard_recovery_cluster.stdout | from_json).members
            | selectattr('state', 'in', ['joining', 'catching_up']) | list | length == 0
      retries: 300
      delay: 1

    # A node that has just joined needs a moment to find its drive empty.
    - name: Accept the empty drives
      blixard.core.blixard_pool_accept_empty:
        name: "{{ item.pool }}"
        node: "{{ item.node or omit }}"
      loop: "{{ blixard_recovery.drives }}"
      register: blixard_recovery_accepted
      until: blixard_recovery_accepted is succeeded
      retries: 12
      delay: 5

    # The command of an interrupted playbook can still be running. The lock makes this run wait for it.
    - name: Restore the lost disks, and start the VMs
      ansible.builtin.command:
        argv: >-
          {{ ['flock', '/run/blixard-recovery.lock', 'blixard', 'cluster', 'recovery', 'restore-vms']
             + (['--hosts-are-off'] if blixard_recovery.restores_all_vms else blixard_recovery_node_options)
             + ['--output', 'json'] }}
      register: blixard_recovery_restored
      changed_when: >-
        blixard_recovery_restored.stdout is truthy and (blixard_recovery_restored.stdout | from_json).changed
      failed_when: blixard_recovery_restored.stdout is falsy
      when: blixard_recovery.restores_all_vms or blixard_recovery_node_options | length > 0

    - name: Get the remaining problems
      ansible.builtin.command:
        argv: [blixard, status, --all, --output, json]
      register: blixard_recovery_result
      changed_when: false
      failed_when: blixard_recovery_result.stdout is falsy

- name: Report the result
  vars:
    blixard_recovery_results: "{{ (blixard_recovery_restored.stdout | default('{\"vms\": []}') | from_json).vms }}"
    blixard_recovery_failures: "{{ blixard_recovery_results | selectattr('error') | list }}"
    blixard_recovery_problems: "{{ (blixard_recovery_result.stdout | from_json).problems or [] }}"
  block:
    - name: Show what was done for each VM, and what remains to be done
      ansible.builtin.debug:
        msg:
          vms: "{{ blixard_recovery_results | items2dict(key_name='name', value_name='actions') }}"
          problems: "{{ blixard_recovery_problems | items2dict(key_name='summary', value_name='remedy') }}"

    - name: Fail if a VM is not back
      ansible.builtin.fail:
        msg: >-
          The cluster is recovered, but these VMs are not:
          {{ blixard_recovery_failures | items2dict(key_name='name', value_name='error') }}
      when: blixard_recovery_failures | length > 0
