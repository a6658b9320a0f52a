---
# no_log keeps the key out of the output, and pipelining keeps it out of temporary files.
- name: Read the CA key
  ansible.builtin.slurp:
    src: "{{ blixard_etcd_files }}/ca.key"
  vars:
    ansible_pipelining: true
  delegate_to: "{{ blixard_etcd_keeper.host }}"
  run_once: true
  register: blixard_etcd_key
  no_log: true

- name: Store the CA key
  ansible.builtin.command:
    argv: ["{{ blixard_etcd_tool }}", take-key]
    stdin: "{{ blixard_etcd_key.content | b64decode | trim }}"
  vars:
    ansible_pipelining: true
  changed_when: true
  no_log: true

- name: Clear the CA key from the host's variables
  ansible.builtin.set_fact:
    blixard_etcd_key: {}
  run_once: true
