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
