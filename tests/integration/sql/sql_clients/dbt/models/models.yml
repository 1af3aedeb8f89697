version: 2
sources:
  - name: shop
    tables:
      - name: orders
        config:
          type: batch
          connector_properties:
            connector: filesystem
            path: "{{ env_var('SHOP') }}/orders"
            format: csv
        columns:
          - {name: article, data_type: STRING}
          - {name: price, data_type: INT}
models:
  - name: dear
    columns:
      - name: price
        tests: [not_null]
