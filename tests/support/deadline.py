"""Time limits for tests that must pass on a heavily loaded machine."""

#: The limit for every wait whose expiry means that the test failed.
DEADLINE_S = 120

#: A duration that outlasts every deadline. Use it for a sleep or a fallback timeout that must not
#: be the reason why a wait ends.
HOUR_S = 3600
