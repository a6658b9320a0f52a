---
- name: Create the drop-in directory of the etcd unit
  ansible.builtin.file:
    path: /etc/systemd/system/etcd.service.d
    state: directory
    mode: "0755"

# This must precede the package installation, which would otherwise start etcd without TLS.
- name: Write the units
  ansible.builtin.template:
    src: "{{ item | basename }}.j2"
    dest: /etc/systemd/system/{{ item }}
    mode: "0644"
    validate: "{{ blixard_etcd_check_calendar if item.endswith('.timer') else omit }}"
  vars:
    blixard_etcd_check_calendar: sh -c 'systemd-analyze calendar "$(sed -n s/^OnCalendar=//p "$0")"' %s
  loop: [etcd.service.d/blixard.conf, blixard-etcd-backup.service, blixard-etcd-backup.timer]
  register: blixard_etcd_units

- name: Install etcd
  ansible.builtin.apt:
    name: etcd-server
    install_recommends: false

- name: Get a member certificate
  ansible.builtin.include_tasks: certificate.yml
  vars:
    blixard_etcd_kind: member
  when: not blixard_etcd_own.member_fresh

- name: Copy the CA key, so that it survives the loss of any member
  ansible.builtin.include_tasks: authority_key.yml
  when: not blixard_etcd_own.signs and inventory_hostname != blixard_etcd_keeper.host and not ansible_check_mode

- name: Write the member's settings
  ansible.builtin.template:
    src: member.env.j2
    dest: "{{ blixard_etcd_files }}/member.env"
    mode: "0644"

# In check mode a new member has no such unit yet.
- name: Start the backup timer
  ansible.builtin.systemd_service:
    name: blixard-etcd-backup.timer
    enabled: true
    state: started
    daemon_reload: true
  when: not (ansible_check_mode and blixard_etcd_units is changed)
