---
# The playbook runs these tasks on the reachable hosts, after the confirmation.
- name: Carry out the plan
  environment: "{{ blixard_settings | default({}) | blixard.core.host_environment }}"
  block:
    - name: Stop the daemons whose Raft log is replaced
      ansible.builtin.systemd:
        name: blixardd
        state: stopped
      when: >-
        inventory_hostname in blixard_recovery.survivors
        or (blixard_recovery_found.report.data | default(none) is mapping
            and blixard_recovery_found.report.log.condition != 'intact')

    - name: Move an unusable Raft log aside
      ansible.builtin.command:
        argv: [mv, "{{ blixard_recovery_log }}", "{{ blixard_recovery_log }}.lost-{{ '%s' | strftime }}"]
      vars:
        blixard_recovery_log: "{{ blixard_recovery_found.report.data_dir }}/raft"
      changed_when: true
      when: inventory_hostname in blixard_recovery.discard_log

    - name: Create a new incarnation of the cluster
      ansible.builtin.include_tasks: quorum.yml
      when: blixard_recovery.method in ['recover', 'restore', 'rebuild']

    - name: Start the daemons
      ansible.builtin.systemd:
        name: blixardd
        state: started
      when: >-
        blixard_recovery_is_seed | bool or inventory_hostname in blixard_recovery.start
        or inventory_hostname in blixard_recovery.joins | rejectattr('rejoins') | map(attribute='host')

    - name: Recover the site
      ansible.builtin.include_role:
        name: blixard.core.recover_site
      vars:
        blixard_recover_site_is_off: true
      when: blixard_recovery.method == 'site'

    - name: Import the pools into a new cluster
      ansible.builtin.include_tasks: import.yml
      when: blixard_recovery.method == 'import'

    - name: Join the hosts in turn
      ansible.builtin.include_tasks: join.yml
      loop: "{{ blixard_recovery.joins | rejectattr('host', 'eq', blixard_recovery.seed) | list }}"
      loop_control:
        loop_var: blixard_recovery_join
        label: "{{ blixard_recovery_join.host }}"

    - name: Bring the VMs back
      ansible.builtin.include_tasks: vms.yml
      when: blixard_recovery_is_seed | bool
