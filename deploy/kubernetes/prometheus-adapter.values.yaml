rules:
  external:
    - seriesQuery: nearcast_region_load
      resources: {namespaced: false}
      metricsQuery: max by (region) (<<.Series>>{<<.LabelMatchers>>})
