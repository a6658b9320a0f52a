---
- name: Process the host
  block:
    - name: Give late faults of the first host time to appear
      ansible.builtin.pause:
        seconds: "{{ blixard_soak_time }}"
      when: blixard_soak_time | int > 0 and blixard_turns.index(blixard_turn) == 1

    - name: Start the host's turn
      ansible.builtin.debug:
        msg: >-
          host {{ (blixard_turns | flatten).index(inventory_hostname) + 1 }} of {{ blixard_turns | flatten | length }}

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

    # Otherwise each run would schedule another reboot of this host, and succeed.
    - name: Check the reason for the reboot that followed the last run
      ansible.builtin.include_tasks: why_again.yml
      when:
        - blixard_steers and blixard_left and blixard_detects_reasons
        - blixard_baseline.boot_id | default(blixard_boot.stdout) != blixard_boot.stdout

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
        # Other hosts cannot evaluate this host's role variables.
        blixard_passed:
          node: "{{ blixard_member }}"
          baseline: "{{ blixard_baseline }}"
          findings: "{{ blixard_findings }}"
          accepted: "{{ blixard_accepted }}"
          inspect_host: "{{ blixard_check_host }}"
          host_environment: "{{ blixard_host_environment }}"

    - name: Stop because of a node with which the canary has failed
      ansible.builtin.include_tasks: stop.yml
      vars:
        blixard_faults: "{{ dict(blixard_suspect_hosts | product([blixard_suspicion])) }}"
      when: blixard_suspects is defined
  rescue:
    - name: Handle the failure
      ansible.builtin.include_tasks: failed.yml
