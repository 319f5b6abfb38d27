# Zabbix 6.0 templates for Tepui. See docs/operate/zabbix.md.
# Zabbix matches objects by UUID when it imports a newer file: never change one.
zabbix_export:
  version: '6.0'
  groups:
    - {uuid: a571c0d144b14fd4a87a9d9b2aa9fcd6, name: Templates/Applications}
  templates:
    - uuid: bd0e52b3466f4c74bcab6aecc0886871
      template: Tepui by HTTP
      name: Tepui by HTTP
      description: Polls a Tepui cluster through its masters and schedulers. Link it to one host for each cluster.
      groups: [{name: Templates/Applications}]
      macros:
        - {macro: '{$TEPUI.MASTERS}', value: 'http://127.0.0.1:5050', description: 'URLs of all masters, separated by commas.'}
        - {macro: '{$TEPUI.MARATHON}', description: 'URLs of all tepui-marathon instances. If empty, they are not polled.'}
        - {macro: '{$TEPUI.CHRONOS}', description: 'URLs of all tepui-chronos instances. If empty, they are not polled.'}
        - {macro: '{$TEPUI.USER}', description: 'The account. Add the context "marathon" or "chronos" for a scheduler with its own.'}
        - {macro: '{$TEPUI.PASSWORD}', type: SECRET_TEXT, description: 'The password. It takes the same contexts.'}
        - {macro: '{$TEPUI.INTERVAL}', value: 30s, description: 'Time between polls.'}
        - {macro: '{$TEPUI.TIMEOUT}', value: 10s, description: 'Time limit of one poll, at most 60s.'}
        - {macro: '{$TEPUI.ALLOCATED.MAX}', value: '95', description: 'Percentage of CPU or memory above which the cluster is full.'}
      items:
        - &poll
          uuid: f9d9667bac244b9a9f44365b39f31f96
          name: 'Cluster: Poll'
          key: tepui.poll
          type: SCRIPT
          delay: '{$TEPUI.INTERVAL}'
          timeout: '{$TEPUI.TIMEOUT}'
          value_type: TEXT
          history: '0'
          trends: '0'
          tags: [{tag: component, value: raw}]
          preprocessing: [{type: CHECK_NOT_SUPPORTED, parameters: [''], error_handler: DISCARD_VALUE}]
          parameters:
            - {name: kind, value: masters}
            - {name: urls, value: '{$TEPUI.MASTERS}'}
            - {name: user, value: '{$TEPUI.USER}'}
            - {name: password, value: '{$TEPUI.PASSWORD}'}
          params: |
            var input = JSON.parse(value), request = new HttpRequest();
            if (input.user) request.setHttpAuth(HTTPAUTH_BASIC, input.user, input.password);

            function get(url) {
                var body = request.get(url);
                if (request.getStatus() !== 200) throw 'HTTP status ' + request.getStatus();
                return JSON.parse(body);
            }
            function sum(rows, read) {
                return rows.reduce(function (total, row) { return total + Number(read(row) || 0); }, 0);
            }
            function getFromLeader(url) {
                var summary = get(url);
                if (summary.past) throw 'no leader';
                return summary;
            }
            function isDown(agent) {
                return /^(disconnected|unreachable|recovering)$/.test(agent.state);
            }
            // Agents are keyed by address: a reinstalled agent has a new ID, and its old one stays unreachable.
            function getAgents(leader) {
                var agents = {}, page = {};
                do {
                    page = get(leader + '/tepui/v1/list/agents?limit=1000&sort=registered&columns=id,host,address,state' +
                        (page.next ? '&after=' + encodeURIComponent(page.next) : ''));
                    page.rows.forEach(function (row) {
                        var address = row.address || row.host, known = agents[address];
                        row.up = Number(!isDown(row));
                        if (row.state !== 'gone' && (!known || row.up >= known.up)) agents[address] = row;
                    });
                } while (page.next);
                return agents;
            }
            var read = {
                masters: function (url) {
                    var scheme = url.split('//')[0] + '//', members = get(url + '/tepui/v1/masters');
                    var leader = members.masters.filter(function (it) { return it.id === members.leader; })[0];
                    if (!leader) throw 'no leader';
                    leader = scheme + leader.address;
                    var metrics = get(leader + '/metrics/snapshot');
                    if (!metrics['master/elected']) throw 'the leader is changing';
                    var ended = function (state) { return metrics['master/tasks_' + state]; };
                    metrics.failed = sum(['failed', 'lost', 'error'], ended);
                    metrics.ended = metrics.failed + sum(['finished', 'killed', 'dropped', 'gone', 'gone_by_operator'], ended);
                    var agents = getAgents(leader), masters = {};
                    get(leader + '/tepui/v1/masters').masters.forEach(function (it) {
                        masters[it.id] = {address: it.address || it.raft_address, connected: Number(it.connected)};
                    });
                    return {metrics: metrics, masters: masters, agents: agents, discovery: {
                        masters: Object.keys(masters).map(function (id) {
                            return {'{#ID}': id, '{#ADDRESS}': masters[id].address, '{#URL}': scheme + masters[id].address};
                        }),
                        agents: Object.keys(agents).sort().map(function (address) {
                            var agent = agents[address];
                            return {'{#ADDRESS}': address, '{#HOST}': agent.host,
                                '{#URL}': leader + '/tepui/v1/agents/' + encodeURIComponent(agent.id)};
                        })
                    }};
                },
                marathon: function (url) {
                    var summary = getFromLeader(url + '/tepui/v1/services'), apps = summary.apps || [];
                    var total = function (field) { return sum(apps, function (it) { return it[field]; }); };
                    return {services: apps.length, running: total('running'), waiting: total('waiting'),
                        unhealthy: total('unhealthy'), deployments: (summary.deployments || []).length};
                },
                chronos: function (url) {
                    var jobs = getFromLeader(url + '/tepui/v1/jobs').jobs || [];
                    var total = function (field) { return sum(jobs, function (it) { return it[field]; }); };
                    return {jobs: jobs.length, running: total('running'), waiting: total('queued'),
                        failed: sum(jobs, function (it) { return it.last === 'failed'; })};
                }
            }[input.kind];

            var urls = input.urls.split(/[\s,]+/).filter(Boolean).map(function (url) {
                return (/^https?:\/\//.test(url) ? url : 'http://' + url).replace(/\/+$/, '');
            });
            if (!urls.length) return '{}';
            // A request has no time limit of its own, so a server that hangs uses up the whole poll. Starting at
            // a random one lets the other polls succeed.
            var first = Math.floor(Math.random() * urls.length), errors = [];
            for (var i = 0; i < urls.length; i++) {
                var index = (first + i) % urls.length;
                try {
                    var result = read(urls[index]);
                    result.up = 1;
                    result.status = 'OK';
                    return JSON.stringify(result);
                } catch (error) {
                    // The other servers were not tried, so the item's preprocessing discards this poll.
                    if (/timeout/i.test(error)) throw error;
                    errors[index] = urls[index] + ': ' + error;
                }
            }
            return JSON.stringify({up: 0, status: errors.join('; ')});
        - &part
          uuid: dba5d774d36e43c5bd98aca0caa93f1b
          name: 'Cluster: Metrics'
          key: tepui.metrics
          type: DEPENDENT
          delay: '0'
          master_item: {key: tepui.poll}
          value_type: TEXT
          history: '0'
          trends: '0'
          tags: [{tag: component, value: raw}]
          preprocessing: [{type: JSONPATH, parameters: ['$.metrics'], error_handler: DISCARD_VALUE}]
        - <<: *part
          uuid: 698d44ba1e1a46aabfc9bfd81df120a9
          name: 'Cluster: Masters'
          key: tepui.masters
          preprocessing: [{type: JSONPATH, parameters: ['$.masters'], error_handler: DISCARD_VALUE}]
        - <<: *part
          uuid: 2ee309c75c9f4af7be1962dff35a58fb
          name: 'Cluster: Agents'
          key: tepui.agents
          preprocessing: [{type: JSONPATH, parameters: ['$.agents'], error_handler: DISCARD_VALUE}]
        - &metric
          uuid: b992e995b28143a3946dc8a6bdd04c5a
          name: Agents active
          key: tepui.agents.active
          type: DEPENDENT
          delay: '0'
          master_item: {key: tepui.metrics}
          value_type: FLOAT
          history: 7d
          tags: [{tag: component, value: cluster}]
          preprocessing: [{type: JSONPATH, parameters: ['$["master/slaves_active"]']}]
        - <<: *metric
          uuid: 8aa339a346e84c1fb1c029c1c340af04
          name: 'Cluster: Status'
          key: tepui.status
          master_item: {key: tepui.poll}
          value_type: TEXT
          trends: '0'
          preprocessing:
            - {type: JSONPATH, parameters: ['$.status'], error_handler: DISCARD_VALUE}
            - {type: DISCARD_UNCHANGED_HEARTBEAT, parameters: [1h]}
        - <<: *metric
          uuid: e202617dc8014f94b52c403db2ad941c
          name: 'Cluster: Available'
          key: tepui.up
          master_item: {key: tepui.poll}
          valuemap: {name: Availability}
          preprocessing: [{type: JSONPATH, parameters: ['$.up'], error_handler: DISCARD_VALUE}]
          triggers:
            - uuid: 2763dad98adc4bb19069d26b9f0466c3
              name: Cluster has no leader or cannot be polled
              expression: 'max(/Tepui by HTTP/tepui.up,#2)=0 and last(/Tepui by HTTP/tepui.status)<>"OK"'
              priority: DISASTER
              opdata: '{ITEM.LASTVALUE2}'
            - uuid: 76262bbc9fce4192820d5760ed61b5dd
              name: Cluster has not responded for 5 minutes
              expression: nodata(/Tepui by HTTP/tepui.up,5m)=1
              priority: HIGH
        - <<: *metric
          uuid: c1719ff7bb014d1e956c021f1c38138d
          name: Agents unreachable
          key: tepui.agents.unreachable
          preprocessing: [{type: JSONPATH, parameters: ['$["master/slaves_unreachable"]']}]
        - <<: *metric
          uuid: 612925d37d764af39551b72936ad3551
          name: Frameworks active
          key: tepui.frameworks.active
          preprocessing: [{type: JSONPATH, parameters: ['$["master/frameworks_active"]']}]
        - <<: *metric
          uuid: f57f782cb75a43ea961a28175b9507f4
          name: Frameworks disconnected
          key: tepui.frameworks.disconnected
          preprocessing: [{type: JSONPATH, parameters: ['$["master/frameworks_disconnected"]']}]
          triggers:
            - uuid: 7ed3037197094ba6ad845656130ee703
              name: Frameworks have been disconnected for 5 minutes
              expression: min(/Tepui by HTTP/tepui.frameworks.disconnected,5m)>0
              priority: WARNING
        - <<: *metric
          uuid: b18278e727304c1f94b028a01a83110a
          name: Tasks running
          key: tepui.tasks.running
          preprocessing: [{type: JSONPATH, parameters: ['$["master/tasks_running"]']}]
        - <<: *metric
          uuid: 2d827b89b7b046bcb064d75c801d96fc
          name: Tasks ended since the last poll
          key: tepui.tasks.ended
          preprocessing:
            - {type: JSONPATH, parameters: ['$["ended"]']}
            - {type: SIMPLE_CHANGE, parameters: ['']}
        - <<: *metric
          uuid: e138e1f2a7c84ce4a78eba4c184b9625
          name: Tasks failed since the last poll
          key: tepui.tasks.failed
          preprocessing:
            - {type: JSONPATH, parameters: ['$["failed"]']}
            - {type: SIMPLE_CHANGE, parameters: ['']}
          triggers:
            - uuid: fd3180a8a4c7466388f542d49d07c053
              name: More than 20% of the ended tasks failed in 10 minutes
              expression: sum(/Tepui by HTTP/tepui.tasks.failed,10m)>10 and sum(/Tepui by HTTP/tepui.tasks.failed,10m)>0.2*sum(/Tepui by HTTP/tepui.tasks.ended,10m)
              priority: WARNING
        - <<: *metric
          uuid: 0dd7ae6cf65c4d159d82d6a43e01b69c
          name: CPUs
          key: tepui.cpus.total
          preprocessing: [{type: JSONPATH, parameters: ['$["master/cpus_total"]']}]
        - <<: *metric
          uuid: a6b69db9ea934bfbb31085c84ae66457
          name: Memory
          key: tepui.mem.total
          units: B
          preprocessing:
            - {type: JSONPATH, parameters: ['$["master/mem_total"]']}
            - {type: MULTIPLIER, parameters: ['1048576']}
        - <<: *metric
          uuid: 959c74777dae458c92c9a49fd0d04fa8
          name: CPU allocated
          key: tepui.cpus.allocated
          units: '%'
          preprocessing:
            - {type: JSONPATH, parameters: ['$["master/cpus_percent"]']}
            - {type: MULTIPLIER, parameters: ['100']}
          triggers:
            - uuid: fb89bc76b909427aa3fdb325ac9cfc56
              name: CPU has been almost fully allocated for 30 minutes
              expression: 'min(/Tepui by HTTP/tepui.cpus.allocated,30m)>{$TEPUI.ALLOCATED.MAX}'
              priority: INFO
        - <<: *metric
          uuid: 75180709c2544f7489e52519e4657d6d
          name: Memory allocated
          key: tepui.mem.allocated
          units: '%'
          preprocessing:
            - {type: JSONPATH, parameters: ['$["master/mem_percent"]']}
            - {type: MULTIPLIER, parameters: ['100']}
          triggers:
            - uuid: 34f342c5384a4eb396a15044a9cf8181
              name: Memory has been almost fully allocated for 30 minutes
              expression: 'min(/Tepui by HTTP/tepui.mem.allocated,30m)>{$TEPUI.ALLOCATED.MAX}'
              priority: INFO
        - <<: *metric
          uuid: 3a91734e945a4fd5a26fa1becdf0733b
          name: Disk allocated
          key: tepui.disk.allocated
          units: '%'
          preprocessing:
            - {type: JSONPATH, parameters: ['$["master/disk_percent"]']}
            - {type: MULTIPLIER, parameters: ['100']}
        - <<: *metric
          uuid: b90559284c4d4cf8a5d23111e7b43452
          name: GPU allocated
          key: tepui.gpus.allocated
          units: '%'
          preprocessing:
            - {type: JSONPATH, parameters: ['$["master/gpus_percent"]']}
            - {type: MULTIPLIER, parameters: ['100']}
        - <<: *metric
          uuid: cb34495028c94d62b78a073c5b08337d
          name: Raft term
          key: tepui.raft.term
          preprocessing: [{type: JSONPATH, parameters: ['$["tepui/raft/term"]']}]
          triggers:
            - uuid: 219e23015c6b46b6b3f4505f313336c2
              name: More than 3 elections in 10 minutes
              expression: last(/Tepui by HTTP/tepui.raft.term)-min(/Tepui by HTTP/tepui.raft.term,10m)>3
              priority: WARNING
        - <<: *metric
          uuid: f494fb14fa9a4937aea59ee13af8ea19
          name: Commit latency (p99)
          key: tepui.commit.p99
          units: s
          preprocessing:
            - {type: JSONPATH, parameters: ['$["registrar/state_store_ms/p99"]'], error_handler: DISCARD_VALUE}
            - {type: MULTIPLIER, parameters: ['0.001']}
          triggers:
            - uuid: e811fedf4562419e8504443251673136
              name: Commits have been slow for 10 minutes
              expression: min(/Tepui by HTTP/tepui.commit.p99,10m)>0.5
              priority: WARNING
        - <<: *metric
          uuid: a84c78831276484badde54f753ad6432
          name: Allocation run duration (p99)
          key: tepui.allocation.p99
          units: s
          preprocessing:
            - {type: JSONPATH, parameters: ['$["allocator/mesos/allocation_run_ms/p99"]'], error_handler: DISCARD_VALUE}
            - {type: MULTIPLIER, parameters: ['0.001']}
          triggers:
            - uuid: ba558c293b2c4433a30a609e9e62aa7c
              name: Allocation runs have been slow for 10 minutes
              expression: min(/Tepui by HTTP/tepui.allocation.p99,10m)>1
              priority: WARNING
        - <<: *poll
          uuid: 51d46282c4f04939b592d92e61211a20
          name: 'Marathon: Poll'
          key: tepui.marathon.poll
          parameters:
            - {name: kind, value: marathon}
            - {name: urls, value: '{$TEPUI.MARATHON}'}
            # Zabbix does not match a quoted context in a script's parameter.
            - {name: user, value: '{$TEPUI.USER:marathon}'}
            - {name: password, value: '{$TEPUI.PASSWORD:marathon}'}
        - &marathon
          uuid: b797361c45a5466cb47d555ad5de54be
          name: 'Marathon: Services'
          key: tepui.marathon.services
          type: DEPENDENT
          delay: '0'
          master_item: {key: tepui.marathon.poll}
          value_type: FLOAT
          history: 7d
          tags: [{tag: component, value: marathon}]
          preprocessing: [{type: JSONPATH, parameters: ['$.services'], error_handler: DISCARD_VALUE}]
        - <<: *marathon
          uuid: 341dbe4ea78b4acfa94d1fa07ec2e0ae
          name: 'Marathon: Instances running'
          key: tepui.marathon.running
          preprocessing: [{type: JSONPATH, parameters: ['$.running'], error_handler: DISCARD_VALUE}]
        - <<: *marathon
          uuid: 1d58f1ff827c4f66b903a9e53f15d63e
          name: 'Marathon: Instances waiting'
          key: tepui.marathon.waiting
          preprocessing: [{type: JSONPATH, parameters: ['$.waiting'], error_handler: DISCARD_VALUE}]
          triggers:
            - uuid: 82674312892f4143ba86aa52c19e0097
              name: Marathon has had waiting instances for 10 minutes
              expression: min(/Tepui by HTTP/tepui.marathon.waiting,10m)>0
              priority: WARNING
        - <<: *marathon
          uuid: d41e5196005c454dba495e2f25715331
          name: 'Marathon: Instances unhealthy'
          key: tepui.marathon.unhealthy
          preprocessing: [{type: JSONPATH, parameters: ['$.unhealthy'], error_handler: DISCARD_VALUE}]
          triggers:
            - uuid: d42ca18ca119420bbba11a3c499a17a8
              name: Marathon has had unhealthy instances for 10 minutes
              expression: min(/Tepui by HTTP/tepui.marathon.unhealthy,10m)>0
              priority: WARNING
        - <<: *marathon
          uuid: 6d8806a5ceb84babb195200703b16fe5
          name: 'Marathon: Deployments'
          key: tepui.marathon.deployments
          preprocessing: [{type: JSONPATH, parameters: ['$.deployments'], error_handler: DISCARD_VALUE}]
        - <<: *marathon
          uuid: 8de6b23599e4420594517ed52f802478
          name: 'Marathon: Status'
          key: tepui.marathon.status
          value_type: TEXT
          trends: '0'
          preprocessing:
            - {type: JSONPATH, parameters: ['$.status'], error_handler: DISCARD_VALUE}
            - {type: DISCARD_UNCHANGED_HEARTBEAT, parameters: [1h]}
        - <<: *marathon
          uuid: 6245eca6dd1848769107759699ed8fbe
          name: 'Marathon: Available'
          key: tepui.marathon.up
          valuemap: {name: Availability}
          preprocessing: [{type: JSONPATH, parameters: ['$.up'], error_handler: DISCARD_VALUE}]
          triggers:
            - uuid: 590e5d6413a745839ecde0c2ed6124ee
              name: Marathon has no leader or cannot be polled
              expression: 'max(/Tepui by HTTP/tepui.marathon.up,#2)=0 and last(/Tepui by HTTP/tepui.marathon.status)<>"OK"'
              priority: HIGH
              opdata: '{ITEM.LASTVALUE2}'
            - uuid: f8882005944840b9afbbaea0f2aa277c
              name: Marathon has not responded for 5 minutes
              expression: 'nodata(/Tepui by HTTP/tepui.marathon.up,5m)=1 and "{$TEPUI.MARATHON}"<>""'
              priority: HIGH
        - <<: *poll
          uuid: cf696dd3da3b45cdb38efa3fcda9a5d8
          name: 'Chronos: Poll'
          key: tepui.chronos.poll
          parameters:
            - {name: kind, value: chronos}
            - {name: urls, value: '{$TEPUI.CHRONOS}'}
            - {name: user, value: '{$TEPUI.USER:chronos}'}
            - {name: password, value: '{$TEPUI.PASSWORD:chronos}'}
        - &chronos
          uuid: ce8cb32ecf0f4eb1bc8acbbf50be3550
          name: 'Chronos: Jobs'
          key: tepui.chronos.jobs
          type: DEPENDENT
          delay: '0'
          master_item: {key: tepui.chronos.poll}
          value_type: FLOAT
          history: 7d
          tags: [{tag: component, value: chronos}]
          preprocessing: [{type: JSONPATH, parameters: ['$.jobs'], error_handler: DISCARD_VALUE}]
        - <<: *chronos
          uuid: 6f72fd568395459aa4134f7297076c6b
          name: 'Chronos: Runs in progress'
          key: tepui.chronos.running
          preprocessing: [{type: JSONPATH, parameters: ['$.running'], error_handler: DISCARD_VALUE}]
        - <<: *chronos
          uuid: b262c903f1aa4be3b97876ef93ab8523
          name: 'Chronos: Runs waiting'
          key: tepui.chronos.waiting
          preprocessing: [{type: JSONPATH, parameters: ['$.waiting'], error_handler: DISCARD_VALUE}]
          triggers:
            - uuid: f1c23e46641d4239aa2330f17002ea3c
              name: Chronos has had waiting runs for 30 minutes
              expression: min(/Tepui by HTTP/tepui.chronos.waiting,30m)>0
              priority: WARNING
        - <<: *chronos
          uuid: f644cafa7357488c8f5b7bbb65351a9b
          name: 'Chronos: Jobs whose last run failed'
          key: tepui.chronos.failed
          preprocessing: [{type: JSONPATH, parameters: ['$.failed'], error_handler: DISCARD_VALUE}]
          triggers:
            - uuid: 417c90d1f0c14aa981197311f962b4e0
              name: The last run of a Chronos job failed
              expression: last(/Tepui by HTTP/tepui.chronos.failed)>0
              priority: WARNING
        - <<: *chronos
          uuid: 4ed6b0f65a3e45dbb3b871e16924ffe4
          name: 'Chronos: Status'
          key: tepui.chronos.status
          value_type: TEXT
          trends: '0'
          preprocessing:
            - {type: JSONPATH, parameters: ['$.status'], error_handler: DISCARD_VALUE}
            - {type: DISCARD_UNCHANGED_HEARTBEAT, parameters: [1h]}
        - <<: *chronos
          uuid: b8b6dc9664864100865089dcd2860179
          name: 'Chronos: Available'
          key: tepui.chronos.up
          valuemap: {name: Availability}
          preprocessing: [{type: JSONPATH, parameters: ['$.up'], error_handler: DISCARD_VALUE}]
          triggers:
            - uuid: 1df47adfd93e44daacfd85c6c2fa048c
              name: Chronos has no leader or cannot be polled
              expression: 'max(/Tepui by HTTP/tepui.chronos.up,#2)=0 and last(/Tepui by HTTP/tepui.chronos.status)<>"OK"'
              priority: HIGH
              opdata: '{ITEM.LASTVALUE2}'
            - uuid: aeed8b00fe894cbca51207b45aefadbd
              name: Chronos has not responded for 5 minutes
              expression: 'nodata(/Tepui by HTTP/tepui.chronos.up,5m)=1 and "{$TEPUI.CHRONOS}"<>""'
              priority: HIGH
      discovery_rules:
        - uuid: 69ce13cdfa6d4b0a8ec0926a89d182b6
          name: Master discovery
          key: tepui.masters.discovery
          type: DEPENDENT
          delay: '0'
          master_item: {key: tepui.poll}
          lifetime: 1d
          preprocessing:
            - {type: JSONPATH, parameters: ['$.discovery.masters'], error_handler: DISCARD_VALUE}
            - {type: DISCARD_UNCHANGED_HEARTBEAT, parameters: [1h]}
          item_prototypes:
            - &snapshot
              uuid: 7619355087d34a0b82a8f8dfc8b57c47
              name: 'Master {#ID}: Poll'
              key: 'tepui.master.poll[{#ID}]'
              type: HTTP_AGENT
              url: '{#URL}/metrics/snapshot'
              authtype: BASIC
              username: '{$TEPUI.USER}'
              password: '{$TEPUI.PASSWORD}'
              delay: '{$TEPUI.INTERVAL}'
              timeout: '{$TEPUI.TIMEOUT}'
              value_type: TEXT
              history: '0'
              trends: '0'
              tags: [{tag: component, value: raw}]
              preprocessing: [{type: CHECK_NOT_SUPPORTED, parameters: [''], error_handler: CUSTOM_VALUE, error_handler_params: '{}'}]
            - &master
              uuid: 1a8cfc072c114327874232b27a147bc0
              name: 'Master {#ID}: Leader'
              key: 'tepui.master.leader[{#ID}]'
              type: DEPENDENT
              delay: '0'
              master_item: {key: 'tepui.master.poll[{#ID}]'}
              value_type: FLOAT
              history: 7d
              tags: [{tag: component, value: master}]
              preprocessing: [{type: JSONPATH, parameters: ['$["master/elected"]'], error_handler: CUSTOM_VALUE, error_handler_params: '0'}]
            - <<: *master
              uuid: 2fe6707317574243b4325da1119465d4
              name: 'Master {#ID}: Uptime'
              key: 'tepui.master.uptime[{#ID}]'
              units: uptime
              description: Zero while the master does not respond.
              preprocessing: [{type: JSONPATH, parameters: ['$["master/uptime_secs"]'], error_handler: CUSTOM_VALUE, error_handler_params: '0'}]
            - <<: *master
              uuid: 790f9fbd67224f82bba71303a004c707
              name: 'Master {#ID}: Connected to the leader'
              key: 'tepui.master.connected[{#ID}]'
              master_item: {key: tepui.masters}
              valuemap: {name: Availability}
              preprocessing: [{type: JSONPATH, parameters: ['$["{#ID}"].connected'], error_handler: CUSTOM_VALUE, error_handler_params: '2'}]
              trigger_prototypes:
                - uuid: a43932feb90b461882eaed5eef2d2850
                  name: 'Master {#ID} ({#ADDRESS}) is down'
                  expression: 'last(/Tepui by HTTP/tepui.master.connected[{#ID}])<>2 and (max(/Tepui by HTTP/tepui.master.connected[{#ID}],#2)=0 or max(/Tepui by HTTP/tepui.master.uptime[{#ID}],#2)=0)'
                  priority: AVERAGE
            - <<: *master
              uuid: da5920d8c97d49adb3d936f68a07819c
              name: 'Master {#ID}: State replacements since the last poll'
              key: 'tepui.master.replacements[{#ID}]'
              preprocessing:
                - {type: JSONPATH, parameters: ['$["tepui/raft/state_replacements"]'], error_handler: DISCARD_VALUE}
                - {type: SIMPLE_CHANGE, parameters: ['']}
            - <<: *master
              uuid: bc2e60977ba24d8cbd17bbe9f2d48cf0
              name: 'Master {#ID}: State diverged'
              key: 'tepui.master.diverged[{#ID}]'
              preprocessing: [{type: JSONPATH, parameters: ['$["tepui/raft/diverged"]'], error_handler: DISCARD_VALUE}]
              trigger_prototypes:
                - uuid: c2a5f31fc403408aa5abdf6b738fcc02
                  name: 'The state of master {#ID} diverged'
                  expression: 'last(/Tepui by HTTP/tepui.master.diverged[{#ID}])=1 or sum(/Tepui by HTTP/tepui.master.replacements[{#ID}],1h)>0'
                  priority: WARNING
            - <<: *master
              uuid: 81f994d8ff944e71ae047451daf42fa5
              name: 'Master {#ID}: Panics since the last poll'
              key: 'tepui.master.panics[{#ID}]'
              preprocessing:
                - {type: JSONPATH, parameters: ['$["master/panics_survived"]'], error_handler: DISCARD_VALUE}
                - {type: SIMPLE_CHANGE, parameters: ['']}
            - <<: *master
              uuid: 3ffdc36229614fd98766ade7afdcb7f4
              name: 'Master {#ID}: Invariant violations since the last poll'
              key: 'tepui.master.violations[{#ID}]'
              preprocessing:
                - {type: JSONPATH, parameters: ['$["master/contradictions"]'], error_handler: DISCARD_VALUE}
                - {type: SIMPLE_CHANGE, parameters: ['']}
              trigger_prototypes:
                - uuid: 174035c615d64b658753b1b99594ed26
                  name: 'Master {#ID} had an internal error in the last hour'
                  expression: 'sum(/Tepui by HTTP/tepui.master.violations[{#ID}],1h)+sum(/Tepui by HTTP/tepui.master.panics[{#ID}],1h)>0'
                  priority: WARNING
        - uuid: 14eb4baa89a640eaba266e9cf42546cb
          name: Agent discovery
          key: tepui.agents.discovery
          type: DEPENDENT
          delay: '0'
          master_item: {key: tepui.poll}
          lifetime: 1d
          preprocessing:
            - {type: JSONPATH, parameters: ['$.discovery.agents'], error_handler: DISCARD_VALUE}
            - {type: DISCARD_UNCHANGED_HEARTBEAT, parameters: [1h]}
          item_prototypes:
            - <<: *snapshot
              uuid: a4a111de8a444731b10e48a62600501e
              name: 'Agent {#HOST} ({#ADDRESS}): Poll'
              key: 'tepui.agent.poll["{#ADDRESS}"]'
              preprocessing: [{type: CHECK_NOT_SUPPORTED, parameters: [''], error_handler: DISCARD_VALUE}]
            - &agent
              uuid: fcf9281939344956b21436aa2c2fdbdf
              name: 'Agent {#HOST} ({#ADDRESS}): Tasks running'
              key: 'tepui.agent.tasks["{#ADDRESS}"]'
              type: DEPENDENT
              delay: '0'
              master_item: {key: 'tepui.agent.poll["{#ADDRESS}"]'}
              value_type: FLOAT
              history: 7d
              tags: [{tag: component, value: agent}]
              preprocessing: [{type: JSONPATH, parameters: ['$["slave/tasks_running"]']}]
            - <<: *agent
              uuid: f9544bbb7f344c69baa228354edc1c1d
              name: 'Agent {#HOST} ({#ADDRESS}): State'
              key: 'tepui.agent.state["{#ADDRESS}"]'
              master_item: {key: tepui.agents}
              value_type: CHAR
              trends: '0'
              preprocessing:
                - {type: JSONPATH, parameters: ['$["{#ADDRESS}"].state'], error_handler: CUSTOM_VALUE, error_handler_params: 'removed'}
                - {type: DISCARD_UNCHANGED_HEARTBEAT, parameters: [1h]}
            - <<: *agent
              uuid: 7751c3436d6a414884d7d15bdc6cb6f9
              name: 'Agent {#HOST} ({#ADDRESS}): Available'
              key: 'tepui.agent.up["{#ADDRESS}"]'
              master_item: {key: tepui.agents}
              valuemap: {name: Availability}
              preprocessing: [{type: JSONPATH, parameters: ['$["{#ADDRESS}"].up'], error_handler: CUSTOM_VALUE, error_handler_params: '2'}]
              trigger_prototypes:
                - uuid: c73dc443a4a940f2b4736d9c5dc2f0e5
                  name: 'Agent {#HOST} ({#ADDRESS}) is down'
                  expression: 'max(/Tepui by HTTP/tepui.agent.up["{#ADDRESS}"],#2)=0'
                  priority: AVERAGE
            - <<: *agent
              uuid: 4022314bca304d77880c6ab590c86580
              name: 'Agent {#HOST} ({#ADDRESS}): CPU allocated'
              key: 'tepui.agent.cpus["{#ADDRESS}"]'
              units: '%'
              preprocessing:
                - {type: JSONPATH, parameters: ['$["slave/cpus_percent"]']}
                - {type: MULTIPLIER, parameters: ['100']}
            - <<: *agent
              uuid: 891d4f0fb9e74aadb90a08d3ed97c7b0
              name: 'Agent {#HOST} ({#ADDRESS}): Memory allocated'
              key: 'tepui.agent.mem["{#ADDRESS}"]'
              units: '%'
              preprocessing:
                - {type: JSONPATH, parameters: ['$["slave/mem_percent"]']}
                - {type: MULTIPLIER, parameters: ['100']}
            - <<: *agent
              uuid: 182cfa45ad7b40cdb2af29e01b94387b
              name: 'Agent {#HOST} ({#ADDRESS}): Launch errors since the last poll'
              key: 'tepui.agent.launch_errors["{#ADDRESS}"]'
              preprocessing:
                - {type: JSONPATH, parameters: ['$["slave/container_launch_errors"]']}
                - {type: SIMPLE_CHANGE, parameters: ['']}
              trigger_prototypes:
                - uuid: 0a3d4e8576d040d38373ed9e7b01fc23
                  name: 'Agent {#HOST} ({#ADDRESS}) fails to launch containers'
                  expression: 'sum(/Tepui by HTTP/tepui.agent.launch_errors["{#ADDRESS}"],10m)>5'
                  priority: WARNING
            - <<: *agent
              uuid: f57cf65344a54fcaac6762abf5d0e61c
              name: 'Agent {#HOST} ({#ADDRESS}): Sandbox retention'
              key: 'tepui.agent.retention["{#ADDRESS}"]'
              units: s
              preprocessing: [{type: JSONPATH, parameters: ['$["slave/executor_directory_max_allowed_age_secs"]']}]
              trigger_prototypes:
                - uuid: bbcdf049b9064b868655a608ed0be1f2
                  name: 'Agent {#HOST} ({#ADDRESS}) is low on disk space'
                  expression: 'max(/Tepui by HTTP/tepui.agent.retention["{#ADDRESS}"],10m)<1h'
                  priority: WARNING
          graph_prototypes:
            - uuid: 3eae900d57f04ea09994d979d68cdb75
              name: 'Agent {#HOST} ({#ADDRESS}): Allocation'
              ymin_type_1: FIXED
              graph_items:
                - {sortorder: '0', color: '1A7C11', item: {host: Tepui by HTTP, key: 'tepui.agent.cpus["{#ADDRESS}"]'}}
                - {sortorder: '1', color: '2774A4', item: {host: Tepui by HTTP, key: 'tepui.agent.mem["{#ADDRESS}"]'}}
      valuemaps:
        - uuid: 7a46e495a3b0410ab38734b5df4c8f48
          name: Availability
          mappings: [{value: '0', newvalue: Down}, {value: '1', newvalue: Up}, {value: '2', newvalue: Removed}]
      dashboards:
        - uuid: bb017bf3afcc40d492296d7fbe595e21
          name: Tepui
          pages:
            - name: Cluster
              widgets:
                - {type: ITEM, x: '0', 'y': '0', width: '6', height: '2', fields: [{type: ITEM, name: itemid, value: {host: Tepui by HTTP, key: tepui.up}}]}
                - {type: ITEM, x: '6', 'y': '0', width: '6', height: '2', fields: [{type: ITEM, name: itemid, value: {host: Tepui by HTTP, key: tepui.marathon.up}}]}
                - {type: ITEM, x: '12', 'y': '0', width: '6', height: '2', fields: [{type: ITEM, name: itemid, value: {host: Tepui by HTTP, key: tepui.chronos.up}}]}
                - {type: ITEM, x: '18', 'y': '0', width: '6', height: '2', fields: [{type: ITEM, name: itemid, value: {host: Tepui by HTTP, key: tepui.agents.active}}]}
                - {type: GRAPH_CLASSIC, x: '0', 'y': '2', width: '12', height: '5', fields: [{type: GRAPH, name: graphid, value: {host: Tepui by HTTP, name: Allocation}}]}
                - {type: GRAPH_CLASSIC, x: '12', 'y': '2', width: '12', height: '5', fields: [{type: GRAPH, name: graphid, value: {host: Tepui by HTTP, name: Tasks}}]}
                - {type: GRAPH_CLASSIC, x: '0', 'y': '7', width: '12', height: '5', fields: [{type: GRAPH, name: graphid, value: {host: Tepui by HTTP, name: Agents}}]}
                - {type: GRAPH_CLASSIC, x: '12', 'y': '7', width: '12', height: '5', fields: [{type: GRAPH, name: graphid, value: {host: Tepui by HTTP, name: Master latency}}]}
                - {type: GRAPH_CLASSIC, x: '0', 'y': '12', width: '12', height: '5', fields: [{type: GRAPH, name: graphid, value: {host: Tepui by HTTP, name: Service instances}}]}
                - {type: GRAPH_CLASSIC, x: '12', 'y': '12', width: '12', height: '5', fields: [{type: GRAPH, name: graphid, value: {host: Tepui by HTTP, name: Jobs}}]}
            - name: Agents
              widgets:
                - type: GRAPH_PROTOTYPE
                  x: '0'
                  'y': '0'
                  width: '24'
                  height: '15'
                  fields:
                    - {type: GRAPH_PROTOTYPE, name: graphid, value: {host: Tepui by HTTP, name: 'Agent {#HOST} ({#ADDRESS}): Allocation'}}
                    - {type: INTEGER, name: rows, value: '3'}
    - uuid: 13974ada4183486d92f8124c15ac8887
      template: Tepui scheduler probe
      name: Tepui scheduler probe
      description: Receives the values of `tepui probe marathon` or `tepui probe chronos`. Link it to one host for each scheduler.
      groups: [{name: Templates/Applications}]
      macros: [{macro: '{$TEPUI.PROBE.MAX_AGE}', value: 15m, description: 'Time without values after which the probe is missing.'}]
      items:
        - uuid: 4d682b04c98946af91616695b2d5c1a3
          name: Step clear succeeded
          key: clear.result
          type: TRAP
          delay: '0'
          preprocessing: [{type: BOOL_TO_DECIMAL, parameters: ['']}]
          triggers:
            - uuid: 52512d3737e740d3916dfab6e463abf2
              name: 'The probe of {HOST.NAME} failed at step clear'
              expression: last(/Tepui scheduler probe/clear.result)=0 and last(/Tepui scheduler probe/clear.status)>0
              priority: HIGH
              opdata: 'Status {ITEM.LASTVALUE2}'
            - uuid: dd87ab97d521440099efe1223748a3c5
              name: 'The probe of {HOST.NAME} sends no values'
              expression: 'nodata(/Tepui scheduler probe/clear.result,{$TEPUI.PROBE.MAX_AGE})=1'
              priority: WARNING
        - {uuid: f4dbf1d50d514e7cb52a0a7c5767c666, type: TRAP, delay: '0', key: clear.status, name: Step clear status}
        - {uuid: 94665b68722b4d17ac9f8705ce43eba2, type: TRAP, delay: '0', key: clear.responseTime, name: Step clear duration, units: '!ms'}
        - uuid: 14ed71303aed45f2943aa36fed723b74
          name: Step create succeeded
          key: create.result
          type: TRAP
          delay: '0'
          preprocessing: [{type: BOOL_TO_DECIMAL, parameters: ['']}]
          triggers:
            - uuid: a0a436656fb84c9ea37732dd77c58c95
              name: 'The probe of {HOST.NAME} failed at step create'
              expression: last(/Tepui scheduler probe/create.result)=0 and last(/Tepui scheduler probe/create.status)>0 and last(/Tepui scheduler probe/clear.result)=1
              priority: HIGH
              opdata: 'Status {ITEM.LASTVALUE2}'
        - {uuid: 030d52b53f8d4a6ab03d9e273bf576f5, type: TRAP, delay: '0', key: create.status, name: Step create status}
        - {uuid: e34e339b27c24bb4bbdbeacede3bf452, type: TRAP, delay: '0', key: create.responseTime, name: Step create duration, units: '!ms'}
        - uuid: dde5207d0c6f4d8990f463ba7d58491d
          name: Step run succeeded
          key: run.result
          type: TRAP
          delay: '0'
          preprocessing: [{type: BOOL_TO_DECIMAL, parameters: ['']}]
          triggers:
            - uuid: 1168427e565744ab959d00f375b18c7a
              name: 'The probe of {HOST.NAME} failed at step run'
              expression: last(/Tepui scheduler probe/run.result)=0 and last(/Tepui scheduler probe/run.status)>0 and last(/Tepui scheduler probe/create.result)=1
              priority: HIGH
              opdata: 'Status {ITEM.LASTVALUE2}'
        - {uuid: 74a6e15ab6154bef91fa4daa2c686813, type: TRAP, delay: '0', key: run.status, name: Step run status}
        - {uuid: 9d53da38960d4f39bdd2d10be5a750d0, type: TRAP, delay: '0', key: run.responseTime, name: Step run duration, units: '!ms'}
        - uuid: ae5a5b988f73455592590c12283ee020
          name: Step delete succeeded
          key: delete.result
          type: TRAP
          delay: '0'
          preprocessing: [{type: BOOL_TO_DECIMAL, parameters: ['']}]
          triggers:
            - uuid: f3daac4862584435b344a8a29bcbf28f
              name: 'The probe of {HOST.NAME} failed at step delete'
              expression: last(/Tepui scheduler probe/delete.result)=0 and last(/Tepui scheduler probe/delete.status)>0 and last(/Tepui scheduler probe/run.result)=1
              priority: HIGH
              opdata: 'Status {ITEM.LASTVALUE2}'
        - {uuid: 9969d8f68582438a95741b46e1af9527, type: TRAP, delay: '0', key: delete.status, name: Step delete status}
        - {uuid: 6a9c5a0937864791a527eb541decafd9, type: TRAP, delay: '0', key: delete.responseTime, name: Step delete duration, units: '!ms'}
    - uuid: 0b062f6bc3a34eb1989339e8e1ab2bf4
      template: Tepui master probe
      name: Tepui master probe
      description: Receives the values of `tepui probe mesos`.
      groups: [{name: Templates/Applications}]
      macros: [{macro: '{$TEPUI.PROBE.MAX_AGE}', value: 15m, description: 'Time without values after which the probe is missing.'}]
      items:
        - uuid: 04bf5324735c4728adeb436a1be39514
          name: Leader elected
          key: master.elected
          type: TRAP
          delay: '0'
          value_type: FLOAT
          triggers:
            - uuid: e0f023bc9d7b41c39595331dec802020
              name: 'The probe of {HOST.NAME} sends no values'
              expression: 'nodata(/Tepui master probe/master.elected,{$TEPUI.PROBE.MAX_AGE})=1'
              priority: HIGH
              description: The probe does not run, or it finds no leader.
        - uuid: a6fb84a115a64717aa597f4e51af25bc
          name: Agents active
          key: master.slaves_active
          type: TRAP
          delay: '0'
          value_type: FLOAT
          triggers:
            - uuid: 53ec35f1caa04dcca2521b0cc2d54d6e
              name: 'The probe of {HOST.NAME} finds no active agent'
              expression: last(/Tepui master probe/master.slaves_active)=0
              priority: HIGH
        - {uuid: 04f1ca89206f4538aabb5003c091fa09, type: TRAP, delay: '0', key: master.uptime_secs, name: Leader uptime, value_type: FLOAT, units: uptime}
        - {uuid: 50ec1ff4658a4457b446e804a74b619b, type: TRAP, delay: '0', key: master.frameworks_inactive, name: Frameworks inactive, value_type: FLOAT}
        - {uuid: 01b9644adcc34982b0b9f41a61f75a0b, type: TRAP, delay: '0', key: master.frameworks_disconnected, name: Frameworks disconnected, value_type: FLOAT}
        - {uuid: 43ed7fe21ede47c58a3fba18f0328c16, type: TRAP, delay: '0', key: master.dropped_messages, name: Dropped messages, value_type: FLOAT}
        - {uuid: 53498e394dca41459b53eedea55072c4, type: TRAP, delay: '0', key: master.tasks_failed, name: Tasks failed, value_type: FLOAT}
        - {uuid: 85389f77f0264e708d50aae75931f0ca, type: TRAP, delay: '0', key: master.tasks_lost, name: Tasks lost, value_type: FLOAT}
        - {uuid: 1f4c548625e64f208ae23ff00f93425a, type: TRAP, delay: '0', key: master.cpus_total, name: CPUs in total, value_type: FLOAT}
        - {uuid: d9f3d12ceded4cd0823b41f7bc8feee9, type: TRAP, delay: '0', key: master.cpus_used, name: CPUs allocated, value_type: FLOAT}
        - {uuid: 5358b6b2a520447f8c77a0e398615174, type: TRAP, delay: '0', key: master.cpus_percent, name: CPUs allocated (0 to 1), value_type: FLOAT}
        - {uuid: 66b57e3817254038906fe3bf84abe261, type: TRAP, delay: '0', key: master.mem_total, name: Memory in total, value_type: FLOAT, units: '!MB'}
        - {uuid: 254191106968429bb23143c5322bb4d3, type: TRAP, delay: '0', key: master.mem_used, name: Memory allocated, value_type: FLOAT, units: '!MB'}
        - {uuid: f9943f53a9bc46ec98b0e8c72dcce073, type: TRAP, delay: '0', key: master.mem_percent, name: Memory allocated (0 to 1), value_type: FLOAT}
        - {uuid: 0be6b5edd1924d28905ed470098677bd, type: TRAP, delay: '0', key: master.disk_total, name: Disk in total, value_type: FLOAT, units: '!MB'}
        - {uuid: a432ac254810468483bb4f6f9cb4930e, type: TRAP, delay: '0', key: master.disk_used, name: Disk allocated, value_type: FLOAT, units: '!MB'}
        - {uuid: 379ee6bc5a43446a8b452c4608f060ba, type: TRAP, delay: '0', key: master.disk_percent, name: Disk allocated (0 to 1), value_type: FLOAT}
        - {uuid: 14cb6b3d450944308a74b7af30e3a31c, type: TRAP, delay: '0', key: master.gpus_total, name: GPUs in total, value_type: FLOAT}
        - {uuid: a1730a4713564375bb76d45c57b7fdd1, type: TRAP, delay: '0', key: master.gpus_used, name: GPUs allocated, value_type: FLOAT}
        - {uuid: bcd9eaa4e2414a1facc0d721fbf9738d, type: TRAP, delay: '0', key: master.gpus_percent, name: GPUs allocated (0 to 1), value_type: FLOAT}
  graphs:
    - uuid: e73e356be2f144a899de0510ffba0736
      name: Allocation
      ymin_type_1: FIXED
      graph_items:
        - {sortorder: '0', color: '1A7C11', item: {host: Tepui by HTTP, key: tepui.cpus.allocated}}
        - {sortorder: '1', color: '2774A4', item: {host: Tepui by HTTP, key: tepui.mem.allocated}}
        - {sortorder: '2', color: 'F63100', item: {host: Tepui by HTTP, key: tepui.disk.allocated}}
        - {sortorder: '3', color: 'A54F10', item: {host: Tepui by HTTP, key: tepui.gpus.allocated}}
    - uuid: 20af903747ce48a7906bca3046fdf55d
      name: Tasks
      ymin_type_1: FIXED
      graph_items:
        - {sortorder: '0', color: '1A7C11', item: {host: Tepui by HTTP, key: tepui.tasks.running}}
        - {sortorder: '1', color: '2774A4', item: {host: Tepui by HTTP, key: tepui.tasks.ended}}
        - {sortorder: '2', color: 'F63100', item: {host: Tepui by HTTP, key: tepui.tasks.failed}}
    - uuid: ee2c080e1d1f4770a5ae46258f5afdc3
      name: Agents
      ymin_type_1: FIXED
      graph_items:
        - {sortorder: '0', color: '1A7C11', item: {host: Tepui by HTTP, key: tepui.agents.active}}
        - {sortorder: '1', color: '2774A4', item: {host: Tepui by HTTP, key: tepui.agents.unreachable}}
    - uuid: 326ba4f2213246688bf7d215e48ebc08
      name: Master latency
      ymin_type_1: FIXED
      graph_items:
        - {sortorder: '0', color: '1A7C11', item: {host: Tepui by HTTP, key: tepui.commit.p99}}
        - {sortorder: '1', color: '2774A4', item: {host: Tepui by HTTP, key: tepui.allocation.p99}}
    - uuid: 3efbbd8de3c44da485077883114e1888
      name: Service instances
      ymin_type_1: FIXED
      graph_items:
        - {sortorder: '0', color: '1A7C11', item: {host: Tepui by HTTP, key: tepui.marathon.running}}
        - {sortorder: '1', color: '2774A4', item: {host: Tepui by HTTP, key: tepui.marathon.waiting}}
        - {sortorder: '2', color: 'F63100', item: {host: Tepui by HTTP, key: tepui.marathon.unhealthy}}
    - uuid: 5aef93df1d7c4a558b854d441af9641d
      name: Jobs
      ymin_type_1: FIXED
      graph_items:
        - {sortorder: '0', color: '1A7C11', item: {host: Tepui by HTTP, key: tepui.chronos.running}}
        - {sortorder: '1', color: '2774A4', item: {host: Tepui by HTTP, key: tepui.chronos.waiting}}
        - {sortorder: '2', color: 'F63100', item: {host: Tepui by HTTP, key: tepui.chronos.failed}}
    - uuid: f219a58023574e34b3905ad564870aee
      name: Probe duration
      ymin_type_1: FIXED
      graph_items:
        - {sortorder: '0', color: '1A7C11', item: {host: Tepui scheduler probe, key: clear.responseTime}}
        - {sortorder: '1', color: '2774A4', item: {host: Tepui scheduler probe, key: create.responseTime}}
        - {sortorder: '2', color: 'F63100', item: {host: Tepui scheduler probe, key: run.responseTime}}
        - {sortorder: '3', color: 'A54F10', item: {host: Tepui scheduler probe, key: delete.responseTime}}
