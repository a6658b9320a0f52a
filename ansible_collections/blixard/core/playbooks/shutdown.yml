---
# Stop all guests in reverse start order, and power the hosts off:
#   ansible-playbook -i INVENTORY blixard.core.shutdown -e blixard_shutdown_seconds=240
# blixard_shutdown_seconds is the time budget for all guests together (default: 300, at most 1500).
# The playbook runs on the inventory group blixard, and needs no quorum. It returns as soon as every
# host has begun its shutdown. The hosts finish on their own, so the controller may be one of the
# hosts or guests. At the next boot, the VMs that were running start again.
- name: Shut down the cluster
  hosts: blixard
  become: true
  gather_facts: false
  strategy: linear
  vars:
    blixard_budget: "{{ blixard_shutdown_seconds | default(300) }}"
  tasks:
    - name: Check the time budget
      ansible.builtin.assert:
        that:
          - blixard_budget | string is match('[0-9]+$')
          - 1 <= blixard_budget | int <= 1500
        fail_msg: blixard_shutdown_seconds must be a whole number from 1 to 1500, not '{{ blixard_budget }}'
        quiet: true

    # A host that fails here must still power off. Its guests then stop without an order.
    - name: Ask blixardd for an ordered shutdown # noqa: ignore-errors
      ansible.builtin.shell:
        cmd: echo {{ blixard_budget | int }} >/run/blixard-shutdown
      changed_when: true
      ignore_errors: true

    # The delay lets the task reach all hosts and return, even if the controller is one of them.
    - name: Power the host off
      ansible.builtin.command:
        argv:
          - systemd-run
          - --on-active={{ 4 + ansible_play_hosts | length // ansible_forks }}
          - --timer-property=AccuracySec=100ms
          - systemctl
          - poweroff
      changed_when: true
