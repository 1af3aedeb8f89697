# MkDocs configuration for scripts/docs. hooks.py adds the pages that are not in docs/.
site_name: flowyarn
site_description: Stateful stream processing for Python, without a JVM
docs_dir: ../../docs
site_dir: ../../build/site
hooks: [hooks.py]

theme:
  name: material
  font: false  # use system fonts, so that pages make no third-party font requests
  features:
    - content.code.copy
    - navigation.indexes
    - navigation.tabs
    - navigation.top
    - search.highlight
    - search.suggest
    - toc.follow
  palette:
    - media: "(prefers-color-scheme: light)"
      scheme: default
      primary: indigo
      toggle: {icon: material/weather-night, name: Dark}
    - media: "(prefers-color-scheme: dark)"
      scheme: slate
      primary: indigo
      toggle: {icon: material/weather-sunny, name: Light}

plugins:
  - search
  - mkdocstrings:
      handlers:
        python:
          paths: [../.., ../../engine]
          options:
            docstring_section_style: list
            docstring_style: google
            heading_level: 2
            line_length: 90
            members_order: source
            separate_signature: true
            show_bases: true
            show_root_full_path: false
            show_root_heading: true
            show_signature_annotations: true
            show_source: false
            show_symbol_type_toc: true

markdown_extensions:
  - pymdownx.highlight
  - pymdownx.superfences
  - tables
  - toc: {permalink: true}

validation:
  anchors: warn
  links: {not_found: warn}
  nav: {not_found: warn}

nav:
  - Start: index.md
  - Guides:
      - Programs:
          - guides/datastream-api.md
          - guides/event-time.md
          - guides/timers.md
          - guides/state.md
          - guides/sql.md
          - guides/notebooks.md
          - guides/testing.md
          - guides/coming-from-pyflink.md
      - Connectors:
          - guides/files.md
          - guides/kafka.md
          - guides/databases.md
          - guides/hive.md
          - guides/lake-tables.md
          - guides/database-changes.md
          - guides/search.md
          - guides/redis.md
          - guides/writing-a-connector.md
      - Operation:
          - guides/fault-tolerance.md
          - guides/savepoints.md
          - guides/repository.md
          - guides/sql-gateway.md
          - guides/scaling.md
          - guides/slow-jobs.md
          - guides/debugging.md
          - guides/rehearsing.md
          - guides/read-only-mode.md
          - guides/monitoring.md
          - guides/security.md
      - Clusters:
          - guides/yarn.md
          - guides/yarn-high-availability.md
          - guides/company-hadoop.md
          - guides/kubernetes.md
  - Reference:
      - concepts/differences.md
      - concepts/glossary.md
      - reference/configuration.md
  - API:
      - DataStream: reference/api/flowyarn.datastream.md
      - Windows: reference/api/flowyarn.datastream.window.md
      - State: reference/api/flowyarn.datastream.state.md
      - Complex event processing: reference/api/flowyarn.cep.md
      - Types and settings: reference/api/flowyarn.common.md
      - Tables: reference/api/flowyarn.table.md
      - Expressions: reference/api/flowyarn.table.expressions.md
      - Tests: reference/api/flowyarn.testing.md
      - Savepoints as tables: reference/api/flowyarn.state.md
      - Sources and sinks: reference/api/flowyarn.io.base.md
      - Source readers: reference/api/flowyarn.io.source_reader.md
  - Internals:
      - internals/first-day.md
      - source/ARCHITECTURE.md
      - internals/runtime.md
      - internals/checkpoints.md
      - internals/sql.md
      - internals/deployment.md
      - internals/tools.md
      - internals/states.md
      - decisions/libraries.md
      - source/CONTRIBUTING.md
      - source/benchmarks/RESULTS.md
      - source/CHANGELOG.md
