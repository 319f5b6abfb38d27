# The job scheduler.
{%- from 'tepui/daemon.jinja' import scheduler with context %}

{{ scheduler('chronos', 4400) }}
