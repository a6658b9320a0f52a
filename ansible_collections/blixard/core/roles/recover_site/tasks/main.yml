---
- name: Check the variables and the hosts
  ansible.builtin.import_tasks: preflight.yml

- name: Fail if a host has no daemon that responds
  ansible.builtin.fail:
    msg: >-
      {{ blixard_recover_seen.stderr | default('', true) or 'Blixard is not installed' }}.
      Check mode needs the software to read the backups: run the playbook with --tags install first.
  when: not blixard_recover_has_daemon

- name: Restore the cluster state
  block:
    - name: Read the state backup and the backups of the VMs
      ansible.builtin.import_tasks: plan.yml
      when: inventory_hostname == blixard_recover_first

    - name: Refuse a host that is in use
      ansible.builtin.fail:
        msg: >-
          {{ inventory_hostname }} belongs to cluster {{ blixard_recover_status.cluster_id }}, which has data or other
          nodes. Use newly installed hosts. To continue an interrupted recovery, keep the order of the hosts.
      vars:
        blixard_recover_first_status: "{{ hostvars[blixard_recover_first].blixard_recover_seen.stdout | from_json }}"
      when:
        - not blixard_recover_status.is_empty
        - not blixard_recover_is_restored or blixard_recover_first_status.cluster_id != blixard_recover_plan.cluster_id

    - name: Require the confirmation that the former hosts are off
      ansible.builtin.fail:
        msg: >-
          If a former host still runs, its VMs would run twice. Make sure that all former hosts stay off, and set
          blixard_recover_site_is_off=true. To practise beside a running site, set blixard_recover_rehearsal=true.
      run_once: true
      when: not (blixard_recover_site_is_off | bool or blixard_recover_rehearsal | bool or ansible_check_mode)

    - name: Create the cluster from the state backup
      ansible.builtin.import_tasks: state.yml
      when: inventory_hostname == blixard_recover_first and not blixard_recover_is_restored and not ansible_check_mode
  always:
    # Runs on every host, because blixard_recover_first no longer names a host that has failed.
    - name: Remove the temporary files
      ansible.builtin.file:
        path: "{{ blixard_recover_directory }}"
        state: absent
      changed_when: false
      check_mode: false

- name: Join the other hosts
  ansible.builtin.include_role:
    name: blixard.core.cluster
  when: not ansible_check_mode

# A cluster that has been resumed is in normal operation, and its VMs are left alone.
- name: Bring the VMs back
  ansible.builtin.import_tasks: vms.yml
  when:
    - inventory_hostname == blixard_recover_first and not ansible_check_mode
    - not blixard_recover_is_restored or blixard_recover_status.pause is not none
