# Alert rules for Prometheus: name this file in rule_files. The job is called "weir", as in docs/guide/operations.md.
# Give each further cluster a job of its own.
groups:
  - name: weir
    rules:
      - alert: WeirDown
        expr: up{job="weir"} == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} is unreachable"
          description: "While a target is offline, its objects in local buckets return 503 unless they are replicated or erasure-coded. Start its process: systemctl status weir on its host."
      - alert: WeirNoLeader
        expr: sum by (job) (weir_raft_leads) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The cluster has no leader"
          description: "The cluster is read-only until the gateways have a quorum, and reads stop after stale_seconds. Start those that are offline."
      - alert: WeirNodeFaulty
        expr: max by (job, host, fault) (weir_node_fault) == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.host }} runs, but is marked as faulty: {{ $labels.fault }}"
          description: "For lagging, check the disk of its state directory and its control port. For unreachable, check its network and its data port. For a disk, weir top names it. The node returns by itself."
      - alert: WeirNoLease
        expr: weir_has_lease == 0 and on (job) max by (job) (weir_raft_leads) == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} gets no lease from the leader"
          description: "It refuses writes, and soon reads too. Check the disk of its state directory, and the network between its control port and the leader's."
      - alert: WeirLinkBroken
        expr: weir_peer_unreachable == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} cannot reach the {{ $labels.port }} port of {{ $labels.host }}"
          description: "Check the firewall and the network path between the two hosts. weir top names the address."
      - alert: WeirQuorumAtRisk
        expr: max by (job, domain) (weir_quorum_at_risk) == 1
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "The loss of the failure domain {{ $labels.domain }} would take the quorum"
          description: "Run gateways in at least three failure domains. The votes move by themselves."
      - alert: WeirDiskStalled
        expr: weir_disk_stalled == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.mountpath }} of {{ $labels.instance }} hangs"
          description: "Check the device and dmesg on its host. The disk returns by itself. Otherwise run weir mountpath disable, and replace it."
      - alert: WeirDiskOut
        expr: weir_disk_in_service == 0 unless weir_disk_stalled == 1
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.mountpath }} of {{ $labels.instance }} is out of service"
          description: "weir mountpath list has the reason. docs/guide/operations.md, \"Disk failures\", has the steps."
      - alert: WeirDiskEmptied
        expr: weir_disks_emptied_total > 0 and (weir_uptime_seconds < 3600 or increase(weir_disks_emptied_total[1h]) > 0)
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has found a disk empty, and uses it again"
          description: "Replicated, erasure-coded and remote objects are restored automatically. weir top names the buckets that have lost objects."
      - alert: WeirDiskRefusesWrites
        expr: weir_disk_fill == 2
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.mountpath }} of {{ $labels.instance }} is full"
          description: "Writes to this disk return 507. Delete objects, evict remote ones, or add a disk."
      - alert: WeirDiskNearlyFull
        expr: weir_disk_fill == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.mountpath }} of {{ $labels.instance }} is above space.highwm"
          description: "Nothing more can be evicted. Set lru.enabled for remote buckets, remove pins, delete objects or add a disk."
      - alert: WeirDamage
        expr: increase(weir_disk_corrupt_blocks_total[1h]) > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.mountpath }} of {{ $labels.instance }} returned damaged blocks"
          description: "No wrong byte was sent. weir scrub finds and repairs the objects; check the disk."
      - alert: WeirUnderprotected
        expr: weir_underprotected_objects > 0
        for: 30m
        labels: { severity: critical }
        annotations:
          summary: "Objects of {{ $labels.instance }} have less redundancy than their bucket requires"
          description: "Another loss may destroy them. Start the targets that are offline, or add one. weir job ls ec-encode shows the repair."
      - alert: WeirCertificateEnds
        expr: weir_certificate_end_timestamp_seconds - time() < 14 * 86400
        labels: { severity: warning }
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires within two weeks"
          description: "Run weir certificate renew on its host, or replace the files that [tls] names. The node needs no restart."
      - alert: WeirCertificateRefused
        expr: weir_certificate_refused == 1
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} refuses the new files of its certificate"
          description: "The old certificate stays in use, but the node would not start again. weir logs --errors has the reason."
      - alert: WeirDiskBusy
        expr: rate(weir_device_busy_seconds_total[10m]) > 0.95
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.device }} of {{ $labels.instance }} has been busy for half an hour"
          description: "Clients wait for this disk. More disks or targets share the load."
      - alert: WeirErrors
        expr: >-
          sum by (instance) (rate(weir_request_errors_total{op=~"get|cold_get|put"}[5m]))
          > 0.05 * sum by (instance) (rate(weir_requests_total{op=~"get|cold_get|put"}[5m])) > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "More than 5 % of the requests to {{ $labels.instance }} fail"
          description: "weir logs --errors names the causes. Requests for absent objects count, too."
      - alert: WeirSlowReads
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(weir_request_duration_seconds_bucket{op="get"}[10m]))) > 5
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The p99 read latency is above 5 s at {{ $labels.instance }}"
          description: "Large objects or slow clients may be the cause. Otherwise look at the utilisation of the disks."
      - alert: WeirFewVoters
        expr: max by (job) (weir_raft_voters) < 3 and count by (job) (ais_proxy_uptime) >= 2
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Fewer than 3 gateways vote"
          description: "The loss of one more gateway may cost the quorum, which stops all writes. Start the missing ones, or add one."
      - alert: WeirOverloaded
        expr: rate(weir_overloaded_total[5m]) > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is throttling requests"
          description: "Clients see 429 or 503 and retry. Spread them over more nodes, or add some."
      - alert: WeirNotSettled
        expr: weir_disks_settled == 0
        for: 6h
        labels: { severity: warning }
        annotations:
          summary: "The resilver of {{ $labels.instance }} does not finish"
          description: "weir job ls resilver names the objects that are left, and why."
      - alert: WeirMountUnsaved
        expr: weir_mount_unsaved_files > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "A mount that reports to {{ $labels.instance }} has files that it cannot save"
          description: "weir top names the host, the directory, the file and the cause. Fix the cause, and the mount retries. Or mv the file to another name, or rm it to drop the unsaved changes."
      - alert: WeirWriteBackBlocked
        expr: max by (job, bucket, prefix) (weir_pending_blocked) == 1
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "The pending changes of {{ $labels.bucket }}/{{ $labels.prefix }} do not reach their origin"
          description: "weir flush names the object, the cause and the remedy. Writers get SlowDown once the rule's limit is reached."
      - alert: WeirWriteBackBehind
        expr: max by (job, bucket, prefix) (weir_pending_oldest_seconds) > 3600
        labels: { severity: warning }
        annotations:
          summary: "A change of {{ $labels.bucket }}/{{ $labels.prefix }} has been pending for more than an hour"
          description: "The origin is down, or slower than the writers. weir cache shows the pending bytes."
      - alert: WeirPanic
        expr: increase(weir_panics_total[1h]) > 0
        labels: { severity: warning }
        annotations:
          summary: "A request panicked at {{ $labels.instance }}"
          description: "This is a bug. Report it with the log: weir logs --save DIR."
