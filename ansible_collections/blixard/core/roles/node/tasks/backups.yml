---
# The unit keeps some places read-only. Stores elsewhere stay out of it: systemd would look at their
# mounts at each start, and wait for one that hangs.
- name: Make the directories of stores that the unit has to open
  ansible.builtin.file:
    path: "{{ item }}"
    state: directory
    mode: "0700"
  loop: "{{ blixard_closed_stores }}"

- name: Make the directory for additions to the unit
  ansible.builtin.file:
    path: "{{ blixard_stores_unit | dirname }}"
    state: directory
    mode: "0755"
  when: blixard_closed_stores | length > 0

- name: Let the daemon write to these stores
  ansible.builtin.template:
    src: backups.conf.j2
    dest: "{{ blixard_stores_unit }}"
    mode: "0644"
  when: blixard_closed_stores | length > 0

- name: Close what is no store any more
  ansible.builtin.file:
    path: "{{ blixard_stores_unit }}"
    state: absent
  when: blixard_closed_stores | length == 0
