---
- name: Install etcdctl and openssl
  ansible.builtin.apt:
    name: [etcd-client, openssl]
    install_recommends: false
    update_cache: true
    cache_valid_time: 3600

- name: Create the directories
  ansible.builtin.file:
    path: "{{ item }}"
    state: directory
    mode: "0755"
  loop: ["{{ blixard_etcd_files }}", /etc/ansible/facts.d]

- name: Install the blixard-etcd command
  ansible.builtin.copy:
    src: blixard-etcd.sh
    dest: "{{ blixard_etcd_tool }}"
    mode: "0755"

- name: Create a certificate authority for etcd
  ansible.builtin.command:
    argv: ["{{ blixard_etcd_tool }}", authority]
  changed_when: true
  when: blixard_etcd_signers | length == 0 and inventory_hostname == blixard_etcd_keeper.host

- name: Get a client certificate
  ansible.builtin.include_tasks: certificate.yml
  vars:
    blixard_etcd_kind: client
  when: not blixard_etcd_own.client_fresh
