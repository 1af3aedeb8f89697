"""The flowyarn runtime engine. It does not depend on the command-line interface."""
