# Alert rules of nearcast for Prometheus. docs/OPERATING.md says what each alert means, and what to do.
#
# Scrape all directors of one deployment with one job. Its name must begin with "nearcast". Scrape every 15 seconds:
#
#   rule_files: [nearcast.rules.yml]
#   scrape_configs:
#     - job_name: nearcast
#       scrape_interval: 15s
#       static_configs: [{targets: ["192.0.2.1:8053", "192.0.2.2:8053"]}]
#
# By default, directors open this port only on loopback. docs/API.md explains listen.admin, and tokens.
#
# severity: critical   clients may notice, or the next failure would hit them. Act immediately
#           warning    clients notice nothing. Look on the next working day
groups:
  - name: nearcast
    interval: 10s
    rules:
      # 1 for each region that gets no clients of a service, because it fails there, while another region works.
      - record: nearcast:service_region_out
        expr: |
          max by (job, service, region) (
            nearcast_service_region_state{state=~"down|unknown"} == 1
            and on (job, instance, service) nearcast_service_region_state{state="up"} == 1
          )

      - alert: NearcastNoDirector
        expr: max by (job) (up{job=~"nearcast.*"}) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No director of {{ $labels.job }} answers Prometheus"
          description: "Ask a director with dig. If no director answers, no name of your zones works for users: start the directors. If they answer, repair the network between them and Prometheus."
          runbook_url: https://github.com/nearcast/nearcast/blob/main/docs/OPERATING.md#nearcastnodirector

      - alert: NearcastFailOpen
        expr: max by (job, service) (nearcast_service_fail_open) == 1
        for: 20s
        labels: {severity: critical}
        annotations:
          summary: "Some or all clients of {{ $labels.service }} have no working region"
          description: "These users can get errors. Run 'nearcast status' to see what fails. Repair a region, or the health check if it is wrong."
          runbook_url: https://github.com/nearcast/nearcast/blob/main/docs/OPERATING.md#nearcastfailopen

      - alert: NearcastRegionOut
        expr: |
          max by (job, region) (nearcast:service_region_out)
          and on (job, region) nearcast_region_state{state=~"down|unknown"} == 1
        for: 20s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.region }} fails for all of its services"
          description: "Its users get another region if one works. It may be farther away. Run 'nearcast status' to see the cause, and repair the region before the next one fails."
          runbook_url: https://github.com/nearcast/nearcast/blob/main/docs/OPERATING.md#nearcastregionout

      - alert: NearcastRegionKept
        expr: max by (job, region) (nearcast_guard_held) == 1
        for: 20s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.region }} fails, but still gets clients"
          description: "Its users can get errors. Run 'nearcast status' to see why the region stays in the answers."
          runbook_url: https://github.com/nearcast/nearcast/blob/main/docs/OPERATING.md#nearcastregionkept

      - alert: NearcastRegionWaits
        expr: |
          max by (job, region) (nearcast_service_region_state{state="waiting"}) == 1
          unless on (job, region) nearcast:service_region_out
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.region }} works again, and waits for an operator"
          description: "Users get other regions. Until you return this region, it cannot help if another one fails. If its data is up to date, run 'nearcast return {{ $labels.region }}'."
          runbook_url: https://github.com/nearcast/nearcast/blob/main/docs/OPERATING.md#nearcastregionwaits

      - alert: NearcastDirectorIsolated
        expr: nearcast_isolated == 1
        for: 20s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} gets no reports, so it does not notice failures"
          description: "If a region fails now, this director still sends users there. Read its log, and stop this director if you cannot repair it soon."
          runbook_url: https://github.com/nearcast/nearcast/blob/main/docs/OPERATING.md#nearcastdirectorisolated

      - alert: NearcastZoneUnserved
        expr: nearcast_zone_unserved == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has no valid copy of the zone {{ $labels.zone }}"
          description: "Users who ask this director for names in the zone get errors. Run 'nearcast status' there to see why the transfer fails."
          runbook_url: https://github.com/nearcast/nearcast/blob/main/docs/OPERATING.md#nearcastzoneunserved

      - alert: NearcastZoneExpires
        expr: min by (job, zone) (nearcast_zone_expires_seconds)
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "No primary confirms the zone {{ $labels.zone }}, and its copy expires in {{ $value | humanizeDuration }}"
          description: "Users notice nothing yet, but get errors when the copy has expired. See if the primary server of the zone runs."
          runbook_url: https://github.com/nearcast/nearcast/blob/main/docs/OPERATING.md#nearcastzoneexpires

      - alert: NearcastSignaturesExpire
        expr: min by (job, zone) (nearcast_zone_signatures_expire_seconds) < 3 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The signatures of the zone {{ $labels.zone }} end in {{ $value | humanizeDuration }}"
          description: "Users notice nothing yet, but many get errors when the signatures have ended. See if the program that signs the zone runs."
          runbook_url: https://github.com/nearcast/nearcast/blob/main/docs/OPERATING.md#nearcastsignaturesexpire

      - alert: NearcastRegionOverloaded
        expr: |
          max by (job, region) (nearcast_region_load)
          > 1.2 * max by (job, region) (nearcast_region_live_capacity or nearcast_region_capacity)
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.region }} has more load than its capacity"
          description: "Users of this region may get slow answers or errors. Add servers, or send some of the users away with 'nearcast shed {{ $labels.region }} 30%'. If the region works well, its load may have the wrong unit."
          runbook_url: https://github.com/nearcast/nearcast/blob/main/docs/OPERATING.md#nearcastregionoverloaded

      - alert: NearcastRegionFull
        expr: max by (job, region) (nearcast_region_overflow_ratio{clients="own"}) > 0.05
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.region }} is full, so some of its clients get another region"
          description: "These users get slower answers, because the other regions are farther away. Add servers to the region, and raise its capacity."
          runbook_url: https://github.com/nearcast/nearcast/blob/main/docs/OPERATING.md#nearcastregionfull

      - alert: NearcastLoadUnknown
        expr: |
          max by (job, region) (nearcast_region_load_stale) == 1
          unless on (job, region) nearcast_region_state{state=~"drained|pinned-down"} == 1
          unless on (job, region) nearcast:service_region_out
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The agents of {{ $labels.region }} cannot read its load"
          description: "Users notice nothing yet, but the region can get more of them than it can serve. The logs of the agents say what fails."
          runbook_url: https://github.com/nearcast/nearcast/blob/main/docs/OPERATING.md#nearcastloadunknown

      - alert: NearcastServiceOut
        expr: |
          nearcast:service_region_out
          unless on (job, region) nearcast_region_state{state=~"down|unknown"} == 1
        for: 20s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.service }} fails in {{ $labels.region }}, so its clients get another region"
          description: "Users of the service get another region, which may be farther away. Run 'nearcast status' to see the cause. Often, it is a new version of the service."
          runbook_url: https://github.com/nearcast/nearcast/blob/main/docs/OPERATING.md#nearcastserviceout

      - alert: NearcastOneDirectorLeft
        expr: |
          up{job=~"nearcast.*"} == 0
          and on (job) sum by (job) (up{job=~"nearcast.*"}) == 1
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not answer Prometheus, and only one director is left"
          description: "DNS still works, with only one director. Start nearcast on the machine that does not answer. Do not restart the director that works."
          runbook_url: https://github.com/nearcast/nearcast/blob/main/docs/OPERATING.md#nearcastonedirectorleft

      - alert: NearcastDirectorDown
        expr: |
          up{job=~"nearcast.*"} == 0
          and on (job) sum by (job) (up{job=~"nearcast.*"}) > 1
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer Prometheus, but other directors do"
          description: "Users are served, because resolvers ask another director. See if nearcast runs on this machine, and start it again."
          runbook_url: https://github.com/nearcast/nearcast/blob/main/docs/OPERATING.md#nearcastdirectordown

      - alert: NearcastRegionSilent
        expr: |
          max by (job, region) (nearcast_region_capacity)
          unless on (job, region) nearcast_evidence_age_seconds < 60
          unless on (job, region) nearcast_region_state{state=~"drained|pinned-down"} == 1
          unless on (job, region) nearcast:service_region_out
          and on (job) (nearcast_mesh_members{role="director"} > 0 unless on (job, instance) nearcast_isolated == 1)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "No agent of {{ $labels.region }} reports"
          description: "Users are served, but failures in this region are noticed later. See if its agents run, and read their logs."
          runbook_url: https://github.com/nearcast/nearcast/blob/main/docs/OPERATING.md#nearcastregionsilent

      - alert: NearcastAgentLost
        expr: |
          min by (job, region) (nearcast_mesh_lost_members{role="agent"}) > 0
          and on (job, region) nearcast_evidence_age_seconds < 10
          unless on (job, region) nearcast_region_state{state=~"drained|pinned-down"} == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.region }} lost {{ $value }} of its agents"
          description: "Start the lost agent again."
          runbook_url: https://github.com/nearcast/nearcast/blob/main/docs/OPERATING.md#nearcastagentlost

      - alert: NearcastAgentsBlocked
        expr: nearcast_mesh_relayed_agents > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} agents do not reach the director {{ $labels.instance }}"
          description: "It gets their reports only from other nodes. Look at its firewall."
          runbook_url: https://github.com/nearcast/nearcast/blob/main/docs/OPERATING.md#nearcastagentsblocked

      - alert: NearcastReloadRefused
        expr: nearcast_reload_refused == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses older files than those on its disk"
          description: "Users are served, but by the old configuration. Run 'nearcast status' at this director to see what is wrong with the new files."
          runbook_url: https://github.com/nearcast/nearcast/blob/main/docs/OPERATING.md#nearcastreloadrefused

      - alert: NearcastStoreFailing
        expr: nearcast_store_failing == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot read the store of its configuration"
          description: "Users are served, but this director gets no changes. Run 'nearcast status' at this director to see why."
          runbook_url: https://github.com/nearcast/nearcast/blob/main/docs/OPERATING.md#nearcaststorefailing

      - alert: NearcastConfigurationsDiffer
        expr: |
          max by (job) (nearcast_configuration_differs) == 1
          unless on (job) nearcast_reload_refused == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "Nodes of {{ $labels.job }} have different configurations"
          description: "Users can get different answers from different directors. Run 'nearcast status' to see which nodes differ, and copy the right files to them."
          runbook_url: https://github.com/nearcast/nearcast/blob/main/docs/OPERATING.md#nearcastconfigurationsdiffer

      - alert: NearcastRemovalWaits
        expr: max by (job, region) (nearcast_announced_names{state="unconfirmed"}) > 0
        for: 20s
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.region }} removed {{ $value }} names at once, and nearcast still serves them"
          description: "Users still get the old addresses. Run 'nearcast accept' to see the names. If they are needed, repair external-dns or the file of the agent."
          runbook_url: https://github.com/nearcast/nearcast/blob/main/docs/OPERATING.md#nearcastremovalwaits

      - alert: NearcastNamesOrphaned
        expr: max by (job, region) (nearcast_announced_names{state="orphaned"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} names will disappear within a day, because {{ $labels.region }} no longer announces them"
          description: "Users still get the last addresses. Run 'nearcast accept' to see the names. If they are needed, announce them again today."
          runbook_url: https://github.com/nearcast/nearcast/blob/main/docs/OPERATING.md#nearcastnamesorphaned

      - alert: NearcastFrozen
        expr: max by (job) (nearcast_frozen) == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "A freeze has kept the states of all regions for more than an hour"
          description: "If a region fails, its users still go there. Ask the person who gave the order, and run 'nearcast unfreeze'."
          runbook_url: https://github.com/nearcast/nearcast/blob/main/docs/OPERATING.md#nearcastfrozen

      - alert: NearcastDirectorFlooded
        expr: rate(nearcast_dns_dropped_total{cause="overload"}[2m]) > 0
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} gets more queries than it can answer"
          description: "Known resolvers still get answers. Others must ask again, or ask another director. If this is no attack, add cores or directors."
          runbook_url: https://github.com/nearcast/nearcast/blob/main/docs/OPERATING.md#nearcastdirectorflooded

      - alert: NearcastZoneOld
        expr: |
          nearcast_zone_serial < on (job, zone) group_left () max by (job, zone) (nearcast_zone_serial)
          and nearcast_zone_serial < on (job, zone) group_left () max by (job, zone) (nearcast_zone_serial offset 30m)
          unless on (job) nearcast_configuration_differs == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has an old version of the zone {{ $labels.zone }}"
          description: "Users can get old records from this director. Run 'nearcast status' there to see why the last transfer failed."
          runbook_url: https://github.com/nearcast/nearcast/blob/main/docs/OPERATING.md#nearcastzoneold
