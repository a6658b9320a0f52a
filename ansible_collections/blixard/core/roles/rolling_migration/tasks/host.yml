---
- name: Go through with the host
  block:
    - name: Wait until the cluster can do without it
      blixard.core.blixard_node_info:
        name: "{{ blixard_member }}"
        wait: true
        can_miss: "{{ 0 if blixard_without_majority else blixard_voters_of_turn | length }}"
        wait_timeout: "{{ blixard_health_timeout }}"

    - name: Wait until etcd can do without it
      ansible.builtin.command:
        argv:
          - /usr/local/sbin/blixard-etcd
          - spare
          - "{{ blixard_etcd_of_turn | length }}"
          - "{{ blixard_health_timeout }}"
      changed_when: false
      when: inventory_hostname in blixard_etcd_of_turn and not blixard_without_majority

    - name: Upgrade packages while guests run on
      ansible.builtin.include_tasks: upgrade.yml
      when: blixard_upgrade == 'running' and blixard_to_upgrade

    # The run may have begun hours ago.
    - name: Look again whether it needs a reboot
      ansible.builtin.include_tasks: why.yml

    - name: Empty the host, and reboot it
      ansible.builtin.include_tasks: service.yml
      when: blixard_why | length > 0 or blixard_upgrade == 'drained' and blixard_to_upgrade

    - name: See that the host is well
      ansible.builtin.include_tasks: gate.yml
      when: not blixard_reboots

    - name: Have it take VMs
      ansible.builtin.include_tasks: back.yml
      when: (blixard_left or blixard_serviced) and not (blixard_taken_out or blixard_reboots)

    - name: Note that it is done
      ansible.builtin.set_fact:
        blixard_done: true
  rescue:
    - name: Leave it in a known state
      ansible.builtin.include_tasks: failed.yml
