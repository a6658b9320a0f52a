---
# The apt module would skip another build of the installed version.
- name: Install the package # noqa: command-instead-of-module
  ansible.builtin.command:
    argv:
      - apt-get
      - install
      - --yes
      - --reinstall
      - --allow-downgrades
      - --no-install-recommends
      - --no-remove
      - --option=DPkg::Lock::Timeout=300
      - "{{ blixard_deb_copy }}"
  environment:
    DEBIAN_FRONTEND: noninteractive
    BLIXARD_AUTOSTART: "no" # a daemon must not start before its settings are written
    # The package cannot ask a stopped daemon for the feature level, but the role has asked the other hosts.
    BLIXARD_JOINT_UPGRADE: >-
      {{ 'yes' if blixard_upgrades_jointly | default(false) or blixard_survey.verdict | default('') == 'unknown'
         else 'no' }}
  changed_when: true
  any_errors_fatal: true # the same package would also stop the next daemon

# The package deletes this file when it is replaced or removed.
- name: Mark the installation as complete
  ansible.builtin.copy:
    content: "{{ blixard_copied.checksum }}\n"
    dest: "{{ blixard_deb_marker }}"
    mode: "0644"
  when: not ansible_check_mode
