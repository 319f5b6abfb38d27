---
# Keeps certificate_prefix-{key,cert}.pem valid for certificate_names. The key stays on the host, and the CA's on the controller.
- name: Issue a certificate
  vars:
    names: "{{ certificate_names | map('lower') | unique | list }}"
    alternative_names: >-
      {{ names | select('match', tepui_ipv4_pattern) | map('regex_replace', '^', 'IP:') | sort
         + names | reject('match', tepui_ipv4_pattern) | map('regex_replace', '^', 'DNS:') | sort }}
    is_requested: "{{ 'CERTIFICATE REQUEST' in tepui_request.stdout | default('') }}"
  block:
    - name: Check the certificate {{ certificate_prefix }}
      ansible.builtin.script: >-
        request-certificate.sh {{ ([certificate_prefix, certificate_group, certificate_ca_file | default(tepui_ca_file)]
        + alternative_names) | map('quote') | join(' ') }}
      register: tepui_request
      changed_when: false

    - name: Sign it on the controller
      ansible.builtin.command:
        argv: [bash, "{{ role_path }}/files/sign-certificate.sh", "{{ tepui_certificate_days }}", "{{ alternative_names | join(',') }}"]
        stdin: |
          {{ certificate_ca | default(tepui_ca_certificate) }}
          {{ certificate_ca_key | default(tepui_ca_key) }}
          {{ tepui_request.stdout }}
      register: tepui_signed
      changed_when: true
      failed_when: false
      when: is_requested | bool
      delegate_to: localhost
      no_log: true
      vars:
        ansible_become: false

    - name: Report why it cannot be signed
      ansible.builtin.fail:
        msg: >-
          The controller needs bash, openssl, and a CA's certificate and unencrypted key in tepui_secrets_dir, or in
          tepui_ca_certificate and tepui_ca_key: {{ tepui_signed.stderr | default('') }}
      when: is_requested | bool and tepui_signed.rc | default(1) != 0

    - name: Install it
      ansible.builtin.copy:
        content: "{{ tepui_signed.stdout }}\n"
        dest: "{{ certificate_prefix }}-cert.pem"
        mode: "0644"
      when: is_requested | bool
