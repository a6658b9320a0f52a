---
- name: Install the guard's systemd unit
  ansible.builtin.copy:
    src: "{{ blixard_home }}/share/blixard/systemd/blixard-guard.service"
    dest: "{{ blixard_guard_unit }}"
    remote_src: true
    mode: "0644"
  register: blixard_guard_copied
  when: not blixard_deb

- name: Configure the watchdog driver
  ansible.builtin.template:
    src: watchdog.conf.j2
    dest: "{{ blixard_guard_unit }}.d/watchdog.conf"
    mode: "0644"
  register: blixard_guard_configured
