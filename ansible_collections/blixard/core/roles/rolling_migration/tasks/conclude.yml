---
# A deferred reboot leaves no time to wait, and the hosts were compared just before it was scheduled.
- name: Compare the host with its baseline a last time
  blixard.core.blixard_node_health_info:
    name: "{{ blixard_member }}"
    baseline: "{{ blixard_passed.baseline }}"
    findings: "{{ blixard_passed.findings }}"
    scope: in_service
    inspect_host: "{{ blixard_check_host }}"
    accept: "{{ blixard_accepted }}"
    wait_timeout: "{{ blixard_health_timeout }}"
  environment: "{{ blixard_host_environment }}"
  register: blixard_last_compared
  failed_when: false
  when:
    - inventory_hostname not in blixard_known_faults
    - ansible_play_hosts | map('extract', hostvars, 'blixard_reboots') | select | length == 0

- name: Handle a fault that has appeared outside the host's turn
  when: blixard_late_fault | length > 0
  block:
    - name: Record the fault
      ansible.builtin.set_fact:
        blixard_failure: "{{ blixard_late_fault }}"
        blixard_failed_late: true

    - name: Keep further VMs away from the host
      ansible.builtin.include_tasks: cordon.yml
      vars:
        blixard_turn: ["{{ inventory_hostname }}"]
      when: blixard_has_guests and not blixard_taken_out

- name: Delete the health baseline
  ansible.builtin.file:
    path: "{{ blixard_baseline_file }}"
    state: absent
  changed_when: false
  when: blixard_late_fault | length == 0
