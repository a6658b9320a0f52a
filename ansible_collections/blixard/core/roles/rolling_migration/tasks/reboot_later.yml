---
- name: Keep the maintenance lock until the reboot
  blixard.core.blixard_maintenance_lock:
    ttl: "{{ blixard_last_words_seconds | int + blixard_lock_ttl | int }}"
    quorum: ignore
  environment: "{{ blixard_host_environment }}"
  changed_when: false
  when: blixard_step_lock.lock is truthy and not blixard_lock_owner

# An immediate reboot would end the run before it prints its report. The host therefore repeats the
# checks of before_disruption.yml itself.
- name: Reboot the host in a minute
  ansible.builtin.command:
    argv:
      - sh
      - -c
      - |
        check() { answer=$("$@" 2>&1) || { logger -t blixard "reboot cancelled: $answer"; exit 1; }; }
        sleep {{ blixard_last_words_seconds }}
        {% if blixard_checks_ceph and (blixard_ceph_admin_host or inventory_hostname) == inventory_hostname %}
        check {{ (blixard_ceph_script + ['0'] + blixard_ceph_arguments) | map('quote') | join(' ') }}
        {% endif %}
        {% if blixard_checks_etcd %}
        check {{ blixard_etcd_spare_command | map('string') | map('quote') | join(' ') }}
        {% endif %}
        {% if blixard_step_lock.lock %}
        check blixard node lock renew {{ blixard_step_lock.lock.owner | quote }}
        check blixard node lock acquire {{ blixard_step_lock.lock.owner | quote }} \
          --node {{ blixard_member | quote }} --reason {{ blixard_step_lock.lock.reason | quote }} \
          {{ '--ttl %ds' % blixard_step_lock.lock.ttl_seconds if blixard_step_lock.lock.ttl_seconds else '' }} \
          {{ '--allow-quorum-loss' if blixard_without_majority | bool else '' }}
        {% endif %}
        {{ blixard_reboot_command or 'systemctl reboot' }}
  environment: "{{ blixard_host_environment }}"
  async: 3600
  poll: 0
  changed_when: true

- name: Record that the next run must finish this host
  ansible.builtin.set_fact:
    blixard_reboots: true
