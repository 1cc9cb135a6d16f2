# Prometheus alert rules, generated from server/health/src/rules.toml by `make reference`. `runbook`
# names the section of docs/operating.md with the remedy.
groups:
  - name: platbook
    rules:
      - alert: PlatbookReplicaFenced
        expr: platbook_node_replicas_fenced > 0
        labels: {severity: critical}
        annotations: {summary: "A fault stopped a replica", runbook: a-replica-is-fenced}
      - alert: PlatbookReplicaBehind
        expr: platbook_node_replicas_behind > 0 or platbook_node_peers_unreachable > 0
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "A replica is behind or cut off: stop no other node", runbook: a-replica-is-behind}
      - alert: PlatbookRepairBlocked
        expr: platbook_node_repairs_blocked > 0
        for: 5m
        labels: {severity: critical}
        annotations: {summary: "A repair lacks disk space or a node", runbook: a-repair-is-blocked}
      - alert: PlatbookReplicaMissing
        expr: platbook_node_replicas_missing > 0
        for: 60s
        labels: {severity: critical}
        annotations: {summary: "A replica does not start", runbook: a-replica-is-fenced}
      - alert: PlatbookReplicaLost
        expr: platbook_node_replicas_lost > 0
        for: 10m
        labels: {severity: critical}
        annotations: {summary: "Replicas of a lost disk are not being rebuilt", runbook: a-node-is-lost}
      - alert: PlatbookReplicaDiverged
        expr: increase(platbook_node_replicas_diverged_total[1h]) > 0
        labels: {severity: warning}
        annotations: {summary: "A replica was found damaged", runbook: replicas-differ}
      - alert: PlatbookReplicasDisputed
        expr: platbook_node_shards_disputed > 0
        labels: {severity: critical}
        annotations: {summary: "The replicas of a shard differ, and none is provably damaged", runbook: replicas-differ}
      - alert: PlatbookReplicasNotCompared
        expr: platbook_node_comparison_stalled_seconds > 21600
        labels: {severity: warning}
        annotations: {summary: "The replicas of a shard have not been compared for six hours", runbook: replicas-differ}
      - alert: PlatbookNodeStarved
        expr: platbook_node_starved == 1 or increase(platbook_node_starvations_total[30m]) > 2
        for: 60s
        labels: {severity: warning}
        annotations: {summary: "The node gets too little CPU time and has given up its leaderships", runbook: a-node-is-starved}
      - alert: PlatbookShardLeaderless
        expr: platbook_node_shards_leaderless > 0
        for: 10s
        labels: {severity: critical}
        annotations: {summary: "A shard has lost its quorum", runbook: a-shard-has-no-leader}
      - alert: PlatbookDiskSlow
        expr: platbook_node_disk_slow > 0
        for: 60s
        labels: {severity: warning}
        annotations: {summary: "Syncs take 250 ms or more: the node has given up its leaderships"}
      - alert: PlatbookReplicaStalled
        expr: platbook_node_replicas_stalled > 0 or increase(platbook_node_stall_handovers_total[30m]) > 2
        for: 60s
        labels: {severity: warning}
        annotations: {summary: "The node cannot apply entries and declines leadership", runbook: a-disk-hangs}
      - alert: PlatbookRouterRelayed
        expr: platbook_router_nodes_relayed > 0
        for: 60s
        labels: {severity: warning}
        annotations: {summary: "A router reaches a node only through another node", runbook: a-router-cannot-reach-a-node}
      - alert: PlatbookDiskLostData
        expr: platbook_node_damaged == 1
        labels: {severity: critical}
        annotations: {summary: "A disk lost data", runbook: a-disk-lost-data}
      - alert: PlatbookDiskNotChecked
        expr: increase(platbook_node_scrub_passes_total[1h]) == 0
        for: 14d
        labels: {severity: warning}
        annotations: {summary: "The node restarts too often to check its whole disk"}
      - alert: PlatbookCompactionsPaused
        expr: platbook_node_compactions_paused > 0
        for: 1800s
        labels: {severity: warning}
        annotations: {summary: "The node has too little free disk space to compact its tables", runbook: compactions-are-paused}
      - alert: PlatbookDiskFilling
        expr: platbook_node_disk_free_bytes / platbook_node_disk_size_bytes < 0.1
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "Less than a tenth of the disk is free", runbook: a-disk-is-nearly-full}
      - alert: PlatbookDiskNearlyFull
        expr: platbook_node_read_only == 1
        labels: {severity: critical}
        annotations: {summary: "The node rejects writes because its disk is nearly full", runbook: a-disk-is-nearly-full}
      - alert: PlatbookClockWrong
        expr: abs(platbook_node_clock_offset_ms) > 1000 or abs(platbook_router_clock_offset_ms) > 1000
        for: 60s
        labels: {severity: warning}
        annotations: {summary: "The clock is wrong", runbook: a-clock-is-wrong}
      - alert: PlatbookNodeNotReady
        expr: platbook_node_ready == 0 or up{job=~".*platbook.*"} == 0
        for: 120s
        labels: {severity: critical}
        annotations: {summary: "A node is not ready, or a process does not respond"}
      - alert: PlatbookLogSyncSlow
        expr: histogram_quantile(0.99, rate(platbook_log_sync_duration_seconds_bucket[5m])) > 0.1
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "The disk is slow"}
      - alert: PlatbookLogTooLong
        expr: platbook_log_disk_bytes / platbook_log_disk_bytes_max > 1
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "Flushes do not keep up, or a follower is catching up"}
      - alert: PlatbookGroupLate
        expr: platbook_node_group_lag_seconds > 3600
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "A consumer group is lagging", runbook: a-consumer-group-is-lagging}
      - alert: PlatbookGroupOvertaken
        expr: platbook_node_groups_overtaken > 0
        labels: {severity: critical}
        annotations: {summary: "A consumer group has fallen out of the retention window", runbook: a-consumer-group-is-lagging}
      - alert: PlatbookCallersRefused
        expr: increase(platbook_node_callers_refused_total[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "A node rejects requests from another version or cluster"}
      - alert: PlatbookReleasesDiffer
        expr: count(count by (version, build) (platbook_build_info)) > 1
        for: 1d
        labels: {severity: warning}
        annotations: {summary: "The processes run different releases: complete the upgrade"}
      - alert: PlatbookCertificateEnds
        expr: platbook_tls_certificate_ends_seconds < 864000
        for: 1h
        labels: {severity: critical}
        annotations: {summary: "A certificate expires within ten days", runbook: a-certificate-expires}
      - alert: PlatbookCertificatesUnusable
        expr: increase(platbook_tls_renewal_failures_total[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "New certificates cannot be used", runbook: a-certificate-expires}
      - alert: PlatbookPublicCertificateFailing
        expr: platbook_console_certificate_failing > 0
        for: 1h
        labels: {severity: critical}
        annotations: {summary: "The certificate of the public port is missing or is not being renewed"}
      - alert: PlatbookAccessFileWrong
        expr: increase(platbook_access_file_failures_total[5m]) > 0
        labels: {severity: warning}
        annotations: {summary: "The access file is invalid; the previous version stays in use"}
      - alert: PlatbookIssuerAway
        expr: platbook_access_keys_age_seconds > 3600
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "A token issuer is unreachable"}
      - alert: PlatbookCallersWithoutAccess
        expr: sum by (instance, reason) (rate(platbook_access_refused_total[15m])) > 0.1 + 5 * sum by (instance, reason) (rate(platbook_access_refused_total[1d]))
        for: 15m
        labels: {severity: warning}
        annotations: {summary: "Many requests have invalid credentials"}
      - alert: PlatbookFeedBehind
        expr: platbook_ingest_lag_seconds > 60
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "The feed is behind", runbook: the-feed-is-behind}
      - alert: PlatbookQueueUnavailable
        expr: platbook_ingest_queue_unavailable > 0
        for: 5m
        labels: {severity: critical}
        annotations: {summary: "An ingester cannot read the queue", runbook: the-feed-is-behind}
      - alert: PlatbookQueueGap
        expr: platbook_ingest_queue_gap > 0
        labels: {severity: critical}
        annotations: {summary: "Messages may have expired unread", runbook: messages-may-have-expired}
      - alert: PlatbookQueueNearRetention
        expr: platbook_ingest_queue_unread_seconds / platbook_ingest_queue_retention_seconds > 0.75
        labels: {severity: critical}
        annotations: {summary: "Unread messages are about to expire", runbook: messages-may-have-expired}
      - alert: PlatbookQueueDeleteRefused
        expr: platbook_ingest_queue_delete_refused > 0
        for: 5m
        labels: {severity: critical}
        annotations: {summary: "An ingester may not delete messages", runbook: an-ingester-lacks-a-permission}
      - alert: PlatbookQueueVisibilityRefused
        expr: platbook_ingest_queue_visibility_refused > 0
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "An ingester may not change the visibility of messages", runbook: an-ingester-lacks-a-permission}
      - alert: PlatbookQueueDepthUnknown
        expr: platbook_ingest_queue_depth_unknown > 0
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "An ingester cannot read the backlog of the queue", runbook: an-ingester-lacks-a-permission}
      - alert: PlatbookObjectsRefused
        expr: platbook_ingest_objects_refused > 0
        for: 5m
        labels: {severity: critical}
        annotations: {summary: "A bucket refuses the bodies of messages", runbook: an-ingester-lacks-a-permission}
      - alert: PlatbookFeedHeldBack
        expr: platbook_ingest_held_back > 0
        for: 5m
        labels: {severity: critical}
        annotations: {summary: "A feed waits for the backup or the warehouse to accept a new cluster", runbook: a-service-is-held-back}
      - alert: PlatbookWarehouseHeldBack
        expr: platbook_warehouse_held_back > 0
        for: 5m
        labels: {severity: critical}
        annotations: {summary: "The warehouse has listings that a new cluster lacks", runbook: a-service-is-held-back}
      - alert: PlatbookFeedSilent
        expr: sum(increase(platbook_ingest_messages_total[6h])) == 0 and sum(platbook_ingest_messages_total) > 0
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "No message has arrived for six hours: ask the provider", runbook: the-feed-is-behind}
      - alert: PlatbookQueueNearlyFull
        expr: platbook_ingest_queue_in_flight_alarm > 0
        labels: {severity: critical}
        annotations: {summary: "The queue is close to the SQS limit on in-flight messages"}
      - alert: PlatbookDeadLetterQueueTooEager
        expr: platbook_ingest_queue_receives_max > 0 and platbook_ingest_queue_receives_max < 96
        labels: {severity: warning}
        annotations: {summary: "The dead-letter queue may receive valid messages", runbook: dead-letter-queues}
      - alert: PlatbookIngestFull
        expr: increase(platbook_ingest_messages_given_back_total[5m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations: {summary: "Ingesters are at capacity and return messages to the queue", runbook: the-feed-is-behind}
      - alert: PlatbookMessagesQuarantined
        expr: increase(platbook_ingest_messages_total{outcome="quarantined"}[5m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations: {summary: "Messages cannot be applied", runbook: messages-in-quarantine}
      - alert: PlatbookQuarantineFull
        expr: increase(platbook_ingest_quarantine_refused_total[5m]) > 0
        labels: {severity: critical}
        annotations: {summary: "The quarantine is full, and messages stay in the queue"}
      - alert: PlatbookPullFailing
        expr: platbook_pull_failing_seconds > 300
        labels: {severity: critical}
        annotations: {summary: "A provider cannot be replicated", runbook: the-feed-is-behind}
      - alert: PlatbookPullOverdue
        expr: platbook_pull_overdue_seconds > 1800
        labels: {severity: warning}
        annotations: {summary: "A poll of a provider is late", runbook: the-feed-is-behind}
      - alert: PlatbookPullDeletesWithheld
        expr: platbook_pull_deletes_withheld > 0
        labels: {severity: warning}
        annotations: {summary: "A sweep has exceeded its limit on deletes", runbook: the-feed-is-behind}
      - alert: PlatbookListingsWithoutZip
        expr: sum(rate(platbook_router_listings_doubtful_total{doubt="unknown_zip"}[15m])) > 0.1 + 5 * sum(rate(platbook_router_listings_doubtful_total{doubt="unknown_zip"}[1d]))
        for: 15m
        labels: {severity: warning}
        annotations: {summary: "Many listings arrive without a usable ZIP"}
      - alert: PlatbookFeedPricesChanged
        expr: platbook_watch_price_findings > 0
        for: 5m
        labels: {severity: critical}
        annotations: {summary: "The prices of a feed have suddenly changed", runbook: the-feed-has-changed}
      - alert: PlatbookFeedStatusesChanged
        expr: platbook_watch_status_findings > 0
        for: 5m
        labels: {severity: critical}
        annotations: {summary: "The statuses of a feed have suddenly changed", runbook: the-feed-has-changed}
      - alert: PlatbookFeedPositionsChanged
        expr: platbook_watch_position_findings > 0
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "The positions of a feed have suddenly changed", runbook: the-feed-has-changed}
      - alert: PlatbookFeedDisplayFlagsChanged
        expr: platbook_watch_display_findings > 0
        for: 5m
        labels: {severity: critical}
        annotations: {summary: "The display flags of a feed have suddenly changed", runbook: the-feed-has-changed}
      - alert: PlatbookListingsWithheld
        expr: time() - platbook_router_last_withheld_timestamp_seconds < 86400
        labels: {severity: warning}
        annotations: {summary: "Listings are withheld from the public because of an unclear display flag"}
      - alert: PlatbookErrors
        expr: sum by (instance) (increase(platbook_router_responses_total{status="5xx"}[5m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "A router returns server errors: check the nodes first"}
      - alert: PlatbookRequestsShed
        expr: increase(platbook_router_requests_shed_total[5m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "Too many concurrent requests: add routers, or slow the clients"}
      - alert: PlatbookGroupNearRetention
        expr: platbook_node_group_retention_remaining_seconds < platbook_node_group_lag_seconds
        for: 5m
        labels: {severity: critical}
        annotations: {summary: "A consumer group has used half of the retention window", runbook: a-consumer-group-is-lagging}
      - alert: PlatbookSinkStalled
        expr: platbook_sink_stalled == 1
        for: 5m
        labels: {severity: critical}
        annotations: {summary: "A sink is not committing", runbook: a-sink-is-stalled-or-lagging}
      - alert: PlatbookSinkLagging
        expr: platbook_sink_lag_seconds > 900
        for: 15m
        labels: {severity: warning}
        annotations: {summary: "A sink is more than 15 minutes behind", runbook: a-sink-is-stalled-or-lagging}
      - alert: PlatbookSinkNearRetention
        expr: platbook_sink_lag_seconds > scalar(min(platbook_log_retention_window_seconds)) / 2
        for: 5m
        labels: {severity: critical}
        annotations: {summary: "A sink has used half of the retention window", runbook: a-sink-is-stalled-or-lagging}
      - alert: PlatbookSinkGap
        expr: time() - platbook_sink_last_gap_timestamp_seconds < 3600
        labels: {severity: warning}
        annotations: {summary: "A sink has missed changes", runbook: a-sink-reports-a-gap}
      - alert: PlatbookEstimatesDrifting
        expr: platbook_comps_coverage_ratio < 0.7 and platbook_comps_scored_total > 500
        for: 1h
        labels: {severity: warning}
        annotations: {summary: "Too many sales fall outside their estimated range: check closing prices"}
      - alert: PlatbookEmailStalled
        expr: platbook_alerts_delivery_stalled_seconds > 120
        for: 8m
        labels: {severity: critical}
        annotations: {summary: "Email delivery is failing: check the SMTP relay"}
      - alert: PlatbookSearchBackupFailing
        expr: platbook_alerts_backup_failing > 0
        for: 15m
        labels: {severity: critical}
        annotations: {summary: "Saved searches are not being backed up: check --backup-dir"}
      - alert: PlatbookSearchBackupOverdue
        expr: platbook_alerts_backup_overdue > 0
        for: 15m
        labels: {severity: warning}
        annotations: {summary: "The copy of users' data is older than promised", runbook: a-backup-cannot-be-restored}
      - alert: PlatbookBackupBroken
        expr: platbook_backup_broken{part="listings"} > 0
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "The backup of the listings has lost a file", runbook: a-backup-cannot-be-restored}
      - alert: PlatbookHistoryBroken
        expr: platbook_backup_broken{part="history"} > 0
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "The history has lost a file", runbook: a-backup-cannot-be-restored}
      - alert: PlatbookBackupUnconfirmed
        expr: platbook_backup_unconfirmed > 0
        for: 1h
        labels: {severity: warning}
        annotations: {summary: "A part of the data has no complete, checked copy", runbook: a-backup-cannot-be-restored}
      - alert: PlatbookUsersUnprotected
        expr: platbook_backup_absent{part="users"} > 0
        for: 1h
        labels: {severity: warning}
        annotations: {summary: "Users' data has no copy", runbook: a-backup-cannot-be-restored}
      - alert: PlatbookHistoryUnprotected
        expr: platbook_backup_absent{part="history"} > 0
        for: 1h
        labels: {severity: warning}
        annotations: {summary: "The history has no copy off its host", runbook: a-backup-cannot-be-restored}
