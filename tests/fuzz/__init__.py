"""The fuzzer of the compiled code that reads untrusted bytes. See `scripts/fuzz`."""
