# A master.
{%- from 'tepui/map.jinja' import tepui, address, refuse, check_secret, masters_at with context %}
{%- from 'tepui/daemon.jinja' import daemon, credentials with context %}
{%- from 'tepui/join.jinja' import join with context %}

{%- if address not in tepui.masters %}
  {%- do refuse('tepui:masters', 'add the address of this master, ' ~ address) %}
{%- endif %}
{%- set flags = {'ip': address, 'work_dir': '/var/lib/tepui/master'} %}
{%- set files = {} %}
{%- set ports = [(tepui.master.get('port', 5050), 'tcp')] %}

{%- if tepui.operators %}
  {%- for name, secret in tepui.secrets.items() %}{% do check_secret('tepui:secrets:' ~ name, secret) %}{% endfor %}
  {%- do flags.update({'operators': tepui.operators | sort | join(',')}) %}
  {%- do files.update({'credentials': credentials(dict(tepui.operators, **tepui.secrets))}) %}
{%- endif %}

{%- for part, pem in tepui.peer_tls.items() %}{% do files.update({'peer_tls_' ~ part ~ '_file': pem}) %}{% endfor %}
{%- if tepui.cluster_key and tepui.peer_tls %}
  {%- do refuse('tepui:cluster_key', 'set either this or peer_tls') %}
{%- elif not tepui.join and not tepui.peer_tls and (tepui.cluster_key is not none or tepui.masters | length > 1) %}
  {%- do check_secret('tepui:cluster_key', tepui.cluster_key) %}
  {%- do files.update({'cluster_key_file': tepui.cluster_key}) %}
{%- endif %}
{%- if tepui.cluster_key or tepui.peer_tls %}
  {%- set raft_port = tepui.master.get('raft_port', 5052) %}
  {%- do ports.append((raft_port, 'tcp')) %}
  {%- if 'join' not in tepui.master %}{% do flags.update({'peers': masters_at(raft_port)}) %}{% endif %}
{%- endif %}

include:
  - tepui.package

{%- if tepui.join %}
{{ join('master', {
  'master': [(5050, 'tcp'), (5052, 'tcp')],
  'marathon': [(tepui.marathon.get('http_port', 8080), 'tcp')],
  'chronos': [(tepui.chronos.get('http_port', 4400), 'tcp')],
  'dns': [(53, 'tcp'), (53, 'udp'), (8123, 'tcp')],
}) }}
{%- else %}
{{ daemon('master', flags, files, ports) }}
{%- endif %}

{%- if tepui.teams and not tepui.join %}
  {%- set operator = tepui.operators | sort | first %}
  {%- set client = 'tepui --master=%s --secret_file=/etc/tepui/operator.json' % masters_at(tepui.master.get('port', 5050))
    ~ (' --tls_ca_file=/etc/tepui/master/tls_ca_file' if tepui.tls else '') %}

/etc/tepui/operator.json:
  file.managed:
    - contents: {{ {'principal': operator, 'secret': tepui.operators[operator]} | json | json }}
    - mode: '0600'
    - show_changes: false
    - require:
      - service: tepui-master

{#- Masters that are set up before a majority runs find no leader, and leave this to the later ones. #}
tepui-teams:
  cmd.run:
    - name: {{ (client ~ ' --yes auth enable --grant=agent=agent --grant=marathon=scheduler --grant=chronos=scheduler') | json }}
    - onlyif: {{ ('for i in $(seq 10); do %s auth enable --dry_run >/dev/null; [ $? = 4 ] || exit 0; sleep 2; done; exit 1' % client) | json }}
    - unless: {{ (client ~ ' auth can-i operate') | json }}
    - retry: {attempts: 3, interval: 5}
    - require:
      - file: /etc/tepui/operator.json
{%- endif %}
