---
# The systemd unit makes some directories read-only. Stores in other directories are not listed in
# the unit, because systemd would access their mounts at every start and block on a mount that
# hangs.
- name: Create the backup stores in directories that the unit makes read-only
  ansible.builtin.file:
    path: "{{ item }}"
    state: directory
    mode: "0700"
  loop: "{{ blixard_closed_stores }}"

- name: Create the directory for scratch space
  ansible.builtin.command:
    # Unlike the module file, this leaves the mode of an existing directory, such as /var/tmp, unchanged.
    argv: [mkdir, --parents, --mode=0700, "{{ blixard_host_scratch_dir }}"]
    creates: "{{ blixard_host_scratch_dir }}"
  when: blixard_host_scratch_dir | length > 0

- name: Create the drop-in directory of the unit
  ansible.builtin.file:
    path: "{{ blixard_stores_unit | dirname }}"
    state: directory
    mode: "0755"
  when: blixard_closed_stores | length > 0

- name: Allow the daemon to write to these stores
  ansible.builtin.template:
    src: backups.conf.j2
    dest: "{{ blixard_stores_unit }}"
    mode: "0644"
  when: blixard_closed_stores | length > 0

- name: Remove the drop-in if no store needs it
  ansible.builtin.file:
    path: "{{ blixard_stores_unit }}"
    state: absent
  when: blixard_closed_stores | length == 0
