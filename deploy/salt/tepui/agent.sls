# An agent, with Docker if the pillar names its package.
{%- from 'tepui/map.jinja' import tepui, address, refuse, check_secret, masters_at with context %}
{%- from 'tepui/daemon.jinja' import daemon, credentials with context %}
{%- from 'tepui/join.jinja' import join with context %}

{%- set flags = {'ip': address, 'master': masters_at(tepui.master.get('port', 5050)), 'work_dir': '/var/lib/tepui/agent'} %}
{%- set files = {} %}
{%- if tepui.operators %}
  {%- do check_secret('tepui:secrets:agent', tepui.secrets.get('agent')) %}
  {#- `tepui exec` needs the operators' names here. Their passwords stay on the masters, through which clients read. #}
  {%- set port_secret = ['port', address, grains.get('machine_id'), tepui.secrets.agent] | join(':') | sha256 %}
  {%- set accounts = {} %}
  {%- for name in tepui.operators %}{% do accounts.update({name: port_secret}) %}{% endfor %}
  {%- do accounts.update(tepui.agent_accounts) %}
  {%- do files.update({
    'credential': {'principal': 'agent', 'secret': tepui.secrets.agent} | json,
    'http_credentials': credentials(accounts),
  }) %}
{%- endif %}

{%- set ports = [(tepui.agent.get('port', 5051), 'tcp')] %}
{%- for span in tepui.firewalld.get('task_ports', ['31000-32000']) %}
  {%- if tepui.firewalld.get('task_ports') is string or span | string | regex_match('(\\d+)(-\\d+)?$') is none %}
    {%- do refuse('tepui:firewalld:task_ports', 'expected a list of ports or ranges, such as [31000-32000]') %}
  {%- endif %}
  {%- do ports.extend([(span, 'tcp'), (span, 'udp')]) %}
{%- endfor %}

include:
  - tepui.package
{%- if tepui.join and address in tepui.masters %}
  - tepui.master
{%- endif %}

{%- if tepui.docker_package %}

tepui-docker:
  pkg.installed:
    - name: {{ tepui.docker_package | json }}
  service.running:
    - name: docker
    - enable: true
    - require:
      - pkg: tepui-docker
    - watch_in:
      - service: tepui-agent
{%- endif %}

{{ join('agent', {'agent': ports}) if tepui.join else daemon('agent', flags, files, ports) }}
