---
# The daemon reads a bucket file for each job, so new credentials cause no restart.
- name: Create the directory for the bucket files
  ansible.builtin.file:
    path: "{{ blixard_backup_bucket_dir }}"
    state: directory
    mode: "0700"

- name: Write the bucket files
  ansible.builtin.copy:
    dest: "{{ blixard_backup_bucket_files[item] }}"
    content: |
      {% for key, value in blixard_backup_buckets[item] | dictsort %}
      {{ key }} = {{ value | string | to_json }}
      {% endfor %}
    mode: "0600"
  loop: "{{ blixard_backup_buckets | list }}"
  diff: false
  no_log: true
