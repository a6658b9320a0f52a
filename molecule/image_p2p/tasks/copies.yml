---
- name: Hash the original
  ansible.builtin.command:
    argv: [sha256sum, "{{ original }}"]
  delegate_to: localhost
  run_once: true
  register: hashed
  changed_when: false

- name: Hash the host's images
  ansible.builtin.command:
    argv: [find, /var/lib/blixard/images, -path, "*/sha256/*", -type, f, -exec, sha256sum, "{}", +]
  register: stored
  changed_when: false

- name: Check which hosts have a replica of the image
  ansible.builtin.assert:
    that: (hashed.stdout.split()[0] in stored.stdout.split()) == (inventory_hostname in holders)
    quiet: true
