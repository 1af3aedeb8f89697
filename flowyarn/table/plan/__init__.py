"""Logical plans: the typed expressions and relations that the binder builds from syntax trees."""
