# Alert rules for the scrape job `ringraft`. `promtool test rules alerts-test.yaml` tests them.
groups:
  - name: ringraft
    rules:
      - alert: RingraftNodeDown
        expr: up{job="ringraft"} == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: A node does not answer.
          remedy: "Start it, and read its log. If its machine is gone for good, run ringraft member remove."
      - alert: RingraftNoNodes
        expr: absent(up{job="ringraft"} == 1)
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: Prometheus finds no node that answers.
          remedy: "Start the nodes. If they run, mend the discovery or the login of the scrape job."
      - alert: RingraftGroupsWithoutLeader
        expr: ringraft_groups_leaderless > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: Some keys are not served at this node, because their groups have no leader.
          remedy: "Run ringraft status at this node: it names the nodes that are missing. Start them, or mend the network."
      - alert: RingraftNoSpareNode
        expr: ringraft_nodes_spare == 0 and ringraft_nodes_missing > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: The loss of one more node would stop some keys.
          remedy: "Stop no other node. Bring the missing node back, or add a node and remove the missing one."
      - alert: RingraftSickNode
        expr: ringraft_sick_node > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: A node is slow, has a broken link, or has a disk that does not answer.
          remedy: "Run ringraft status at this node: it names the node and its fault."
      - alert: RingraftTooFewCopies
        expr: ringraft_copies_missing > 0
        for: 15m
        labels: { severity: critical }
        annotations:
          summary: Nodes were removed, and some keys have fewer copies than they should.
          remedy: "Add a node with an empty directory for each missing copy."
      - alert: RingraftLeadersChangeOften
        expr: increase(ringraft_leader_changes_total[5m]) > 5
        for: 20m
        labels: { severity: warning }
        annotations:
          summary: Groups keep changing their leaders.
          remedy: "This is harmless during an update or growth. Otherwise run ringraft doctor on each node, and look for a slow disk, lost packets or a CPU quota."
      - alert: RingraftNodeLags
        expr: ringraft_groups_behind > 0 or ringraft_lag_entries > 100000
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: A node has not caught up with its leaders.
          remedy: "ringraft status at this node says what it lacks. If a snapshot is on its way, wait or raise --transfer-mib-per-second. Otherwise look at its disk and CPU."
      - alert: RingraftReplicaStopped
        expr: ringraft_groups_stopped + ringraft_groups_faulted > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: A replica cannot go on.
          remedy: "ringraft status names the entry. Start a release that knows it, or remove the node and add it with an empty directory."
      - alert: RingraftClientsGetErrors
        expr: sum without (shard) (rate(ringraft_unavailable_replies_total[5m])) > 0.1
        for: 10m
        labels: { severity: critical }
        annotations:
          summary: Clients get errors that blame the cluster.
          remedy: "INFO errorstats has the codes. CLUSTERDOWN and TIMEOUT mean a lost quorum, TRYAGAIN too much load, and NOSPACE a full disk."
      - alert: RingraftDiskFillsUp
        expr: min without (shard) (predict_linear(ringraft_disk_free_bytes[1h], 6 * 3600)) < 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: At the present rate the disk is full within six hours.
          remedy: "Enlarge the disk, delete keys, or add nodes. Writes are refused before the last byte is used."
      - alert: RingraftDiskFull
        expr: max without (shard) (ringraft_log_full) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: A node refuses writes, because its disk or its log is full.
          remedy: "Enlarge the disk, or delete keys. Writes are taken again without a restart."
      - alert: RingraftDiskDamaged
        expr: sum without (shard) (ringraft_log_damages_total + ringraft_log_damaged_reads_total) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: A disk has given back other bytes than were written.
          remedy: "The node heals from its peers. Replace the disk: remove the node, and add it with a new one."
      - alert: RingraftBackupIsOld
        expr: time() - max by (job) (ringraft_last_backup_timestamp_seconds) > 26 * 3600
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: There is no backup of the last 26 hours.
          remedy: "Read the log of ringraft-backup.service or of the CronJob, and run ringraft backup."
      - alert: RingraftCertificateEnds
        expr: (ringraft_certificate_end_timestamp_seconds > 0) - time() < 14 * 86400
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: The certificate of a node ends within 14 days.
          remedy: "Replace the files of --tls-cert and --tls-key. The node loads them without a restart."
      - alert: RingraftVersionsDiffer
        expr: count by (job) (count by (job, version) (ringraft_build_info)) > 1
        for: 45m
        labels: { severity: warning }
        annotations:
          summary: The nodes run different releases.
          remedy: "Finish the update, and then run ringraft upgrade."
      - alert: RingraftWritesAreSlowed
        expr: rate(ringraft_writes_slowed_us_total[5m]) > 250000
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: A node holds writes back for over a quarter of the time, because its flushes or compactions are behind.
          remedy: "Write less, or give the node a faster disk, a free core or more memory."
