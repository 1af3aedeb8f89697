# Enable with: pre-commit install
default_install_hook_types: [pre-commit, pre-push]
repos:
  - repo: local
    hooks:
      - id: check
        name: scripts/check
        entry: scripts/check
        language: script
        pass_filenames: false
        files: \.(pyi?|toml|cfg)$
        stages: [pre-commit]
      - id: test
        name: scripts/test
        entry: scripts/test
        language: script
        pass_filenames: false
        always_run: true
        stages: [pre-push]
