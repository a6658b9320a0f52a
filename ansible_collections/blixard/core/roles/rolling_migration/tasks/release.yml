---
- name: Create the directory for local facts
  ansible.builtin.file:
    path: "{{ blixard_release_marker | dirname }}"
    state: directory
    mode: "0755"

# The host calls itself Debian 13 long before the upgrade is complete.
- name: Record that the release upgrade is unfinished
  ansible.builtin.copy:
    content: "true\n"
    dest: "{{ blixard_release_marker }}"
    mode: "0644"

- name: Stop using the Python version that the upgrade replaces
  ansible.builtin.set_fact:
    ansible_python_interpreter: /usr/bin/python3 # noqa: var-naming[no-role-prefix]

- name: Upgrade to Debian 13
  ansible.builtin.script:
    cmd: release_upgrade.sh start
  register: blixard_upgraded
  changed_when: true
  failed_when: false # with a terminal, the script's error is in stdout, which the report would omit
  timeout: "{{ blixard_task_timeout }}"

- name: Check the result of the upgrade to Debian 13
  ansible.builtin.fail:
    msg: "{{ blixard_upgraded.stdout | default('') ~ blixard_upgraded.stderr | default('') }}"
  when: blixard_upgraded.rc | default(1) != 0
