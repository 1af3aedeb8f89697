"""`flow rehearse`: runs a program with its sinks disabled and compares the output."""
