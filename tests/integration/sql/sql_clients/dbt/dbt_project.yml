name: shop
version: 1.0.0
config-version: 2
profile: flink
on-run-start: ["{{ create_sources() }}"]
