flink:
  target: test
  outputs:
    test:
      type: flink
      host: localhost
      port: "{{ env_var('GATEWAY_PORT') | as_number }}"
      session_name: test
      database: default_catalog
      schema: default_database
      threads: 1
