# Installs the package from a file, or from a repository that the host already has.
{%- from 'tepui/map.jinja' import tepui with context %}

tepui:
  pkg.installed:
{%- if tepui.package %}
    - sources:
      - tepui: {{ tepui.package | json }}
{%- else %}
    - version: {{ tepui.version | json }}
{%- endif %}

{%- if tepui.join %}

tepui-host:
  service.running:
    - onlyif: systemctl is-enabled --quiet tepui-host
    - watch:
      - pkg: tepui
{%- endif %}
