# The service scheduler.
{%- from 'tepui/daemon.jinja' import scheduler with context %}

{{ scheduler('marathon', 8080) }}
