---
- name: Record that the host must pass its checks
  ansible.builtin.set_fact:
    blixard_unproven: true

- name: Wait until the node has caught up with the cluster
  blixard.core.blixard_node_info:
    include_witness: true
    name: "{{ blixard_member }}"
    wait: true
    wait_timeout: "{{ blixard_health_timeout }}"
  environment: "{{ blixard_host_environment }}"

- name: Wait until the hypervisor responds
  ansible.builtin.command:
    argv: "{{ blixard_guests_command | blixard.core.as_list('command') }}"
  register: blixard_answer
  changed_when: false
  until: blixard_answer.rc == 0
  retries: "{{ blixard_health_timeout | int // 2 }}"
  delay: 2
  when: blixard_has_guests

- name: Wait until the etcd member has caught up
  ansible.builtin.command:
    argv: [/usr/local/sbin/blixard-etcd, well, "{{ blixard_health_timeout }}"]
  changed_when: false
  when: inventory_hostname in blixard_etcd_of_turn

# These tasks precede the comparison, because they may complete the boot, for example by mounting a pool.
- name: Run the custom tasks before the host accepts VMs
  ansible.builtin.include_tasks: tracked.yml
  vars:
    blixard_tracked_name: blixard_after_tasks
    blixard_tracked_file: "{{ blixard_after_tasks | realpath }}"
  when: blixard_after_tasks | length > 0 and (blixard_left or blixard_serviced) and not blixard_taken_out

- name: Check the reason for the reboot again
  ansible.builtin.include_tasks: why_again.yml
  when: blixard_rebooted is defined and blixard_detects_reasons

- name: Compare the host with its baseline
  ansible.builtin.import_tasks: compare.yml

# The hosts of a batch take turns, because a canary's cleanup deletes the test guests of all hosts.
- name: Run the canary
  ansible.builtin.include_tasks: canary.yml
  loop: "{{ blixard_turn if blixard_canary | bool else [] }}"
  loop_control:
    loop_var: blixard_canary_host
  when: blixard_canary_host == inventory_hostname and blixard_has_guests and not blixard_taken_out

- name: Record that the host has passed its checks
  ansible.builtin.set_fact:
    blixard_unproven: false
