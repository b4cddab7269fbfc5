# Alert rules for Prometheus: name this file in rule_files. The job is called "weir", as in docs/guide/monitoring.md.
# Give each further cluster a job of its own.
#
# Weir decides what a problem is, and how severe: each alert has the labels kind, severity and host of weir_problems.
# These rules only decide how long a problem may last before it alerts.
groups:
  - name: weir
    rules:
      # Every voting gateway exports the list. One that is cut off from the others would blame them, so it does not count.
      - record: weir:problems
        expr: >-
          max by (job, kind, severity, host) (weir_problems unless on (job, instance)
          (weir_has_lease == 0 and on (job) max by (job) (weir_raft_leads * weir_has_lease) == 1))
      - alert: WeirScrapeFails
        expr: count by (job) (up{job="weir"} == 0) unless on (job) weir:problems{kind=~"host_offline|no_quorum"}
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "Prometheus cannot scrape {{ $value }} of the cluster's hosts"
          description: "Its page of targets has the error. For 401 or 403, renew its token. Otherwise check the network, and systemctl status weir on those hosts."
      - alert: WeirUnwatched
        expr: count by (job) (weir_uptime_seconds) unless on (job) weir_problems_age_seconds
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "No scraped node exports the list of problems, so the other alerts cannot fire"
          description: "Scrape all gateways, and upgrade them to release 0.6.0 or later."
      - alert: WeirNoLeader
        expr: weir:problems{kind="no_quorum"}
        for: 1m
        annotations: { summary: "The gateways have no quorum, so the cluster is read-only", description: &see "weir top and the console have the cause and the remedy." }
      - alert: WeirNoLease
        expr: weir:problems{kind="no_lease"}
        for: 1m
        annotations: { summary: "A host gets no lease from the leader, and refuses writes", description: *see }
      - alert: WeirDown
        expr: weir:problems{kind="host_offline"}
        for: 2m
        annotations: { summary: "{{ $labels.host }} is offline, or does not respond", description: *see }
      - alert: WeirNodeFaulty
        expr: weir:problems{kind="host_faulty"}
        for: 1m
        annotations: { summary: "{{ $labels.host }} runs, but is faulty", description: *see }
      - alert: WeirLinkBroken
        expr: weir:problems{kind="link_broken"}
        for: 1m
        annotations: { summary: "Other hosts cannot reach a port of {{ $labels.host }}", description: *see }
      - alert: WeirQuorumAtRisk
        expr: weir:problems{kind="quorum_at_risk"}
        for: 30m
        annotations: { summary: "The loss of one failure domain would take the quorum", description: *see }
      - alert: WeirFewVoters
        expr: weir:problems{kind="few_voters"}
        for: 5m
        annotations: { summary: "The loss of one gateway would take the quorum", description: *see }
      - alert: WeirClockSkew
        expr: weir:problems{kind="clock_skew"}
        for: 1m
        annotations: { summary: "The clock of {{ $labels.host }} is wrong", description: *see }
      - alert: WeirClockStep
        expr: weir:problems{kind="clock_step"}
        annotations: { summary: "The clock of {{ $labels.host }} has stepped, so expiry is delayed", description: *see }
      - alert: WeirDiskOut
        expr: weir:problems{kind="disk_out"}
        annotations: { summary: "A disk of {{ $labels.host }} is out of service", description: *see }
      - alert: WeirDiskStalled
        expr: weir:problems{kind="disk_stalled"}
        for: 1m
        annotations: { summary: "A disk of {{ $labels.host }} hangs", description: *see }
      - alert: WeirDiskRefusesWrites
        expr: weir:problems{kind="disk_full"}
        annotations: { summary: "A disk of {{ $labels.host }} is full", description: *see }
      - alert: WeirDiskNearlyFull
        expr: weir:problems{kind="disk_nearly_full"}
        for: 10m
        annotations: { summary: "A disk of {{ $labels.host }} is nearly full, and nothing more can be evicted", description: *see }
      - alert: WeirDiskBusy
        expr: weir:problems{kind="disk_slow"}
        for: 30m
        annotations: { summary: "Clients wait for a slow disk", description: *see }
      - alert: WeirDiskEmptied
        expr: weir:problems{kind="disk_emptied"}
        annotations: { summary: "A disk was found empty, and objects may be gone", description: *see }
      - alert: WeirDamage
        expr: weir:problems{kind="disk_damaged"}
        annotations: { summary: "A disk of {{ $labels.host }} has returned damaged blocks", description: *see }
      - alert: WeirUnderprotected
        expr: weir:problems{kind="underprotected"}
        for: 30m
        annotations: { summary: "Objects have less redundancy than their buckets require", description: *see }
      - alert: WeirRedundancyAtRisk
        expr: weir:problems{kind="redundancy_at_risk"}
        for: 30m
        annotations: { summary: "Protected objects may not survive the loss of one host", description: *see }
      - alert: WeirOriginDown
        expr: weir:problems{kind="origin_down"}
        for: 1m
        annotations: { summary: "An origin is unreachable, or fails requests", description: *see }
      - alert: WeirOriginCredentials
        expr: weir:problems{kind="origin_credentials"}
        for: 1m
        annotations: { summary: "An origin rejects the credentials of the nodes", description: *see }
      - alert: WeirOriginSlow
        expr: weir:problems{kind="origin_slow"}
        for: 15m
        annotations: { summary: "Clients wait for a slow origin", description: *see }
      - alert: WeirWriteBackBlocked
        expr: weir:problems{kind="write_back_blocked"}
        for: 5m
        annotations: { summary: "Pending changes do not reach their origin", description: *see }
      - alert: WeirWriteBackBehind
        expr: weir:problems{kind="write_back_behind"}
        for: 10m
        annotations: { summary: "Write-back does not keep up with the writers", description: *see }
      - alert: WeirErrors
        expr: weir:problems{kind="request_errors"}
        for: 5m
        annotations: { summary: "More than 1 % of the requests fail", description: *see }
      - alert: WeirSlowReads
        expr: weir:problems{kind="slow_requests"}
        for: 15m
        annotations: { summary: "More than 1 % of the requests are slow", description: *see }
      - alert: WeirOverloaded
        expr: weir:problems{kind="throttled"}
        for: 10m
        annotations: { summary: "A rate limit throttles a user", description: *see }
      - alert: WeirCertificateEnds
        expr: weir:problems{kind="certificate_expiry"}
        annotations: { summary: "The certificate of {{ $labels.host }} expires within two weeks, or has expired", description: *see }
      - alert: WeirCertificateRefused
        expr: weir:problems{kind="certificate_refused"}
        annotations: { summary: "{{ $labels.host }} refuses the new files of its certificate", description: *see }
      - alert: WeirIssuerDown
        expr: weir:problems{kind="issuer_down"}
        for: 5m
        annotations: { summary: "The signing keys of an identity provider cannot be fetched", description: *see }
      - alert: WeirMountUnsaved
        expr: weir:problems{kind="mount_unsaved"}
        for: 1m
        annotations: { summary: "A mount could not save a file", description: *see }
      - alert: WeirJobFailed
        expr: weir:problems{kind="job_failed"}
        annotations: { summary: "A job has failed", description: *see }
      - alert: WeirNotSettled
        expr: weir:problems{kind="job_stuck"}
        for: 1h
        annotations: { summary: "A job cannot finish", description: *see }
      - alert: WeirConfiguration
        expr: weir:problems{kind="configuration"}
        for: 30m
        annotations: { summary: "The configuration of a host or a bucket needs a correction", description: *see }
      - alert: WeirTotalsIncomplete
        expr: weir:problems{kind="totals_incomplete"}
        for: 30m
        annotations: { summary: "The totals of requests lack a host", description: *see }
      - alert: WeirPanic
        expr: weir:problems{kind="panic"}
        annotations: { summary: "A request has panicked on {{ $labels.host }}", description: *see }
