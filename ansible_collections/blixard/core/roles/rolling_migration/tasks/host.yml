---
- name: Process the host
  block:
    - name: Wait until the node is ready
      blixard.core.blixard_node_info:
        include_witness: true
        name: "{{ blixard_member }}"
        wait: true
        wait_timeout: "{{ blixard_health_timeout }}"
      environment: "{{ blixard_host_environment }}"

    - name: List the host's Ceph daemons  # noqa: command-instead-of-module
      ansible.builtin.command:
        argv: [systemctl, list-units, --plain, --no-legend, --full, "--state=active,activating", "ceph*@*.service"]
      register: blixard_ceph_units
      changed_when: false
      failed_when: false # a host without systemd has no such units
      when: blixard_wait_for_ceph | bool

    - name: Ask the cluster before the host's turn
      ansible.builtin.include_tasks: before_disruption.yml
      vars:
        blixard_step: start

    - name: Record the health baseline
      ansible.builtin.include_tasks: baseline.yml
      when: not blixard_has_baseline

    - name: Ask the cluster before the upgrade
      ansible.builtin.include_tasks: before_disruption.yml
      vars:
        blixard_step: upgrade
      when: blixard_upgrade == 'running' and blixard_to_upgrade

    - name: Upgrade packages while guests are running
      ansible.builtin.include_tasks: upgrade.yml
      when: blixard_upgrade == 'running' and blixard_to_upgrade

    # The first check may have been hours ago.
    - name: Check again whether the host needs a reboot
      ansible.builtin.include_tasks: why.yml

    - name: Check whether guests run in an outdated QEMU
      ansible.builtin.include_tasks: outdated.yml
      when: blixard_migrate_outdated | bool and blixard_has_guests and blixard_why | length == 0

    - name: Drain the host, and reboot it if necessary
      ansible.builtin.include_tasks: service.yml
      when: (blixard_why + blixard_to_renew) | length > 0 or blixard_upgrade == 'drained' and blixard_to_upgrade

    - name: Check the health of the host
      ansible.builtin.include_tasks: gate.yml
      when: not blixard_reboots

    - name: Return the host to service
      ansible.builtin.include_tasks: back.yml
      when: (blixard_left or blixard_serviced) and not (blixard_taken_out or blixard_reboots)

    - name: Wait until the VMs are protected again
      ansible.builtin.include_tasks: recovery.yml
      when: not blixard_reboots

    - name: Mark the host as done
      ansible.builtin.set_fact:
        blixard_done: true
  rescue:
    - name: Handle the failure
      ansible.builtin.include_tasks: failed.yml
