"""Style checks that ruff and mypy do not cover. `scripts/check` runs them."""
