regions:
  - {name: virginia, location: [38.95, -77.45], capacity: 100}
  - {name: ohio, location: [40.0, -83.0], capacity: 100}
  - {name: frankfurt, location: [50.11, 8.68], capacity: 100}
  - {name: amsterdam, location: [52.37, 4.9], capacity: 100}
  - {name: mumbai, location: [19.08, 72.88], capacity: 100}
  - {name: hyderabad, location: [17.39, 78.49], capacity: 100}
  - {name: tokyo, location: [35.68, 139.69], capacity: 100}
  - {name: osaka, location: [34.69, 135.5], capacity: 100}
zones:
  - name: example.com
    file: zone
    services:
      - name: answers1-band250
        regions: &all
          - {region: virginia, addresses: [192.0.2.1]}
          - {region: ohio, addresses: [192.0.2.2]}
          - {region: frankfurt, addresses: [192.0.2.3]}
          - {region: amsterdam, addresses: [192.0.2.4]}
          - {region: mumbai, addresses: [192.0.2.5]}
          - {region: hyderabad, addresses: [192.0.2.6]}
          - {region: tokyo, addresses: [192.0.2.7]}
          - {region: osaka, addresses: [192.0.2.8]}
      - {name: answers2-band250, answers: 2, band_km: 250, regions: *all}
      - {name: answers2-band500, answers: 2, band_km: 500, regions: *all}
      - {name: answers2-band1000, answers: 2, band_km: 1000, regions: *all}
      - {name: answers2-band3000, answers: 2, band_km: 3000, regions: *all}
