---
# An upgrade or custom tasks on the drained host may still repair it. reboot.yml checks in every case.
- name: Refuse to drain a host for an unsafe reboot
  ansible.builtin.include_tasks: bootable.yml
  when:
    - blixard_check_host | bool and blixard_why | length > 0 and blixard_drained_tasks | length == 0
    - not (blixard_upgrade == 'drained' and blixard_to_upgrade or blixard_changes_release)

- name: Run the custom tasks before the drain
  ansible.builtin.include_tasks: tracked.yml
  vars:
    blixard_tracked_name: blixard_before_tasks
    blixard_tracked_file: "{{ blixard_before_tasks | realpath }}"
  when: blixard_before_tasks | length > 0

- name: Ask the cluster before the drain
  ansible.builtin.include_tasks: before_disruption.yml
  vars:
    blixard_step: drain

- name: Drain the node
  blixard.core.blixard_node:
    name: "{{ blixard_member }}"
    state: drained
    reason: "{{ blixard_record.reason if blixard_taken_out else blixard_mark }}"
    unmovable: "{{ blixard_unmovable }}"
    at_once: "{{ blixard_moves_at_once }}"
    deadline: "{{ blixard_drain_timeout }}"
    wait_timeout: "{{ blixard_drain_timeout | int + 60 if blixard_drain_timeout | int else omit }}"
  environment: "{{ blixard_host_environment }}"
  register: blixard_drained
  when: blixard_has_guests

# From this point on, a host that fails is not returned to service automatically.
- name: Mark the host as drained
  ansible.builtin.set_fact:
    blixard_serviced: true

- name: Ask the cluster before the upgrade
  ansible.builtin.include_tasks: before_disruption.yml
  vars:
    blixard_step: upgrade
  when: blixard_upgrade == 'drained' and blixard_to_upgrade or blixard_changes_release

- name: Upgrade packages while the host is drained
  ansible.builtin.include_tasks: upgrade_drained.yml
  when: blixard_upgrade == 'drained' and blixard_to_upgrade

- name: Upgrade the host to Debian 13
  ansible.builtin.include_tasks: release.yml
  when: blixard_changes_release

- name: Ask the cluster before the custom tasks
  ansible.builtin.include_tasks: before_disruption.yml
  vars:
    blixard_step: tasks
  when: blixard_drained_tasks | length > 0

- name: Run the custom tasks while the host is drained
  ansible.builtin.include_tasks: tracked.yml
  vars:
    blixard_tracked_name: blixard_drained_tasks
    blixard_tracked_file: "{{ blixard_drained_tasks | realpath }}"
  when: blixard_drained_tasks | length > 0

- name: Reboot the host if necessary
  ansible.builtin.include_tasks: reboot.yml
  when: blixard_why | length > 0

- name: Record that the release upgrade is complete
  ansible.builtin.file:
    path: "{{ item }}"
    state: absent
  loop: ["{{ blixard_release_marker }}", /usr/local/sbin/blixard-release-upgrade]
  when: blixard_changes_release
