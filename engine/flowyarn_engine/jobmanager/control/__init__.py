"""The control plane: routes messages between the dispatcher and the other state machines."""
