---
# Runs just before each step that can take the host down, because the previous step may have taken
# hours. blixard_step is start, drain, upgrade, tasks or reboot. The lock comes last, so that no
# other wait can outdate the cluster's answer.
- name: Ask Ceph
  ansible.builtin.include_tasks: ceph.yml
  when: blixard_step != 'drain' and blixard_checks_ceph

- name: Check the hosts that have had their turn
  ansible.builtin.include_tasks: compare_passed.yml
  when: blixard_passed_hosts | length > 0

- name: Wait until etcd has quorum without this host
  ansible.builtin.command:
    argv: "{{ blixard_etcd_spare_command }}"
  changed_when: false
  when: blixard_checks_etcd

# Custom tasks may have stopped the daemon. The quorum then does not depend on this host.
- name: Wait until the cluster has quorum without this host
  blixard.core.blixard_maintenance_lock:
    state: renewed
    nodes: "{{ blixard_nodes_of_turn }}"
    owner: "{{ blixard_lock_owner or omit }}"
    reason: "{{ omit if blixard_lock_owner else blixard_mark }}"
    ttl: "{{ omit if blixard_lock_owner else blixard_lock_ttl }}"
    quorum: "{{ 'ignore' if blixard_without_majority | bool else 'keep' }}"
    skip_if: "{{ ['no_daemon'] if blixard_serviced else [] }}"
    wait_timeout: "{{ blixard_health_timeout }}"
  environment: "{{ blixard_host_environment }}"
  register: blixard_step_lock
  changed_when: false
