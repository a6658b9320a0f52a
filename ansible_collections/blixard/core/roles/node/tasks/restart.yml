---
# Where the lock has not checked the quorum, as with blixard_without_majority, a node that has just
# restarted still gets time to reconnect.
- name: Wait until the quorum does not depend on this node
  ansible.builtin.command:
    argv: [blixard, cluster, status, --output, json]
  environment: "{{ blixard_settings | default({}) | blixard.core.host_environment }}"
  register: blixard_quorum
  changed_when: false
  failed_when: false
  check_mode: false
  until: >-
    not blixard_quorum_needs_node | bool or ansible_check_mode
    or blixard_quorum.attempts | default(1) >= blixard_quorum_attempts | int
  retries: "{{ blixard_quorum_attempts }}"
  delay: 1

- name: Warn that the restart interrupts the quorum
  ansible.builtin.debug:
    msg: >-
      WARNING: the cluster has no quorum while {{ blixard_member }} restarts, because these voters are unreachable:
      {{ blixard_unreachable_voters | join(', ') }}.
      Guests with high availability are fenced if the interruption outlasts their node's lease.
  changed_when: true # shows the message even if Ansible hides unchanged tasks
  when: blixard_quorum_needs_node | bool

- name: Install the package, which restarts the guard and the daemon
  ansible.builtin.import_tasks: deb_install.yml
  when: blixard_restarts_by_package

- name: Restart the guard
  ansible.builtin.systemd_service:
    name: blixard-guard.service
    state: restarted
  when: not blixard_restarts_by_package and blixard_runs_guard | bool and not ansible_check_mode

- name: Restart the daemon
  ansible.builtin.systemd_service:
    name: blixardd.service
    state: restarted
  when: not blixard_restarts_by_package

# Without this wait, the next restart could cost the cluster its quorum.
- name: Wait until the node has rejoined the cluster
  ansible.builtin.command:
    argv: [blixard, cluster, status, --output, json]
  environment: "{{ blixard_settings | default({}) | blixard.core.host_environment }}"
  register: blixard_back
  changed_when: false
  until: blixard_back.rc == 0 and blixard_own_record.state | default('') in ['ready', 'unknown']
  retries: 120
  delay: 1
  vars:
    blixard_own_record: >-
      {{ (blixard_back.stdout | from_json).members | selectattr('name', 'eq', blixard_member) | first | default({}) }}
  when: not ansible_check_mode
