---
# keepalived_virtual_ip is required: ADDRESS or ADDRESS/PREFIX.
load_balancers_group: load_balancers
# The balancers' own addresses.
load_balancers_list: "{{ groups[load_balancers_group] | default([inventory_hostname]) | map('extract', tepui_addresses) | list }}"
# With equal priorities, a balancer that returns does not take the address back, which would break connections again.
keepalived_role: slave
keepalived_priority: "{{ 101 if keepalived_role | lower == 'master' else 100 }}"
keepalived_router_id: 51
# If empty, the interface whose subnet contains the address.
keepalived_interface: ""
# For networks without multicast: advertise to load_balancers_list.
keepalived_unicast: false
