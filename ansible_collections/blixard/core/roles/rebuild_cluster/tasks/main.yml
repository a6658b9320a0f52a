---
- name: Plan the rebuild
  ansible.builtin.import_tasks: plan.yml

- name: Rebuild the cluster
  when: not ansible_check_mode
  environment: "{{ blixard_settings | default({}) | blixard.core.host_environment }}"
  block:
    - name: Stop the daemons that have no log
      ansible.builtin.systemd:
        name: blixardd
        state: stopped
      when: not blixard_rebuild_plan.has_log

    - name: Create the cluster on the first host
      ansible.builtin.command:
        argv: [blixardd, --rebuild, --yes]
      changed_when: true
      when: inventory_hostname == blixard_rebuild_first.host and not blixard_rebuild_plan.has_log

    - name: Start the first host's daemon
      ansible.builtin.systemd:
        name: blixardd
        state: started
      when: inventory_hostname == blixard_rebuild_first.host

    - name: Join the other hosts in turn
      ansible.builtin.include_tasks: rejoin.yml
      loop: "{{ blixard_rebuild_joiners }}"
      loop_control:
        loop_var: blixard_rebuild_joiner
      when: inventory_hostname == blixard_rebuild_first.host

    - name: Wait until each host has given back its VMs
      ansible.builtin.command:
        argv: [blixard, cluster, recovery, status, --output, json]
      register: blixard_rebuild_status
      changed_when: false
      until: >-
        blixard_rebuild_status.rc == 0
        and not (blixard_rebuild_status.stdout | from_json).plan.is_catching_up
        and not (blixard_rebuild_status.stdout | from_json).plan.awaited_nodes
                | intersect(blixard_rebuild_plans | map(attribute='node') | list)
      retries: 300
      delay: 2
      when: inventory_hostname == blixard_rebuild_first.host

    - name: Show the result and the next step
      ansible.builtin.debug:
        msg:
          result: "{{ (blixard_rebuild_status.stdout | from_json).plan }}"
          next: "Create the lost resources again, check the VMs, and run: blixard cluster recovery resume"
      when:
        - inventory_hostname == blixard_rebuild_first.host
        - (blixard_rebuild_status.stdout | from_json).pause is not none
